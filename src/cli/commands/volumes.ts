import type { Command } from 'commander';
import type { SetAsideView, VolumeView } from '../../protocol/schemas/volumes.js';
import { formatBackupStatus } from '../../protocol/volume-text.js';
import { EXIT, ExitError } from '../../terminal/exit.js';
import { formatBytes, formatTime, printList, printResult } from '../../terminal/output.js';
import { sanitize } from '../../terminal/text.js';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  forEachId,
  withClient,
} from '../lib/command.js';
import { clusterNowMs } from '../lib/date.js';
import { formatByApplication, resolveId } from '../lib/names.js';
import { parseId } from '../lib/parse.js';
import { column, formatFields, formatItems } from '../lib/table.js';
import { backupCommand, backupsCommand, restoreCommand } from './backups/volumes.js';

export const command = (): Command =>
  createListCommand(
    'volumes',
    'A volume is also created automatically for the first task or service that writes to it.',
  )
    .argument('[name]', 'show this volume, and what uses it')
    .action((name: string | undefined, flags: ClusterFlags) =>
      withClient(flags, async (client) => {
        if (name === undefined) {
          printList(flags, await client.volumes.list(), formatVolumes, 'no volumes');
          const copies = await client.volumes.listSetAside();
          if (copies.length > 0)
            printList(
              flags,
              copies.map((copy) => ({ ...copy, state: 'setAside' })),
              formatCopies,
              '',
            );
        } else
          printResult(
            flags,
            await client.volumes.get(await resolveId(client, 'volume', name)),
            formatVolume,
          );
      }),
    )
    .addCommand(place('create', 'Create an empty volume on a node of your choice.'))
    .addCommand(
      place('move', 'Switch a volume to the copy that you have put on a node.').option(
        '--allow-outdated',
        'accept a copy that may lack the latest data',
      ),
    )
    .addCommand(backupCommand())
    .addCommand(backupsCommand())
    .addCommand(restoreCommand())
    .addCommand(
      createClusterCommand('delete', 'Delete volumes with their data, unless they are in use.')
        .argument('<name...>', 'the volumes. NAME@ID means only a copy that was set aside')
        .action((names: string[], flags: ClusterFlags) => {
          const requested = names.map((each) =>
            each.replace(/^[^@]*/, (name) => parseId(name, 'volume')),
          );
          return withClient(flags, (client) =>
            forEachId(requested, async (name) => {
              const [volume = '', copy] = name.split('@');
              const { data, detail } =
                copy === undefined
                  ? await client.volumes.delete(await resolveId(client, 'volume', name, true))
                  : await client.volumes.deleteCopy(volume, copy);

              const text = {
                removed: `${name} is deleted`,
                pending: `${name} is being deleted: ${detail}`,
                left: `${name} is no longer a volume, but ${detail}`,
              }[data];
              printResult(flags, { name, data, detail }, sanitize(text));
              if (data === 'left') throw new ExitError(EXIT.failed);
            }),
          );
        }),
    );

const place = (verb: 'create' | 'move', description: string): Command =>
  createClusterCommand(verb, description)
    .argument('<name>', 'the volume')
    .argument('<node>', 'the node')
    .action((name: string, node: string, flags: ClusterFlags & { allowOutdated?: true }) => {
      const { allowOutdated = false } = flags;
      const [given, nodeId] = [parseId(name, 'volume'), parseId(node, 'node')];
      return withClient(flags, async (client) => {
        const id = verb === 'move' ? await resolveId(client, 'volume', given) : given;
        printResult(flags, await client.volumes[verb](id, nodeId, { allowOutdated }), formatVolume);
      });
    });

const formatVolumes = (volumes: readonly VolumeView[]): string =>
  formatByApplication(volumes, [
    column('NAME', ({ name }) => name),
    column('NODE', ({ nodeId }) => nodeId),
    column('STATE', ({ state }) => state),
    column('LAST BACKUP', ({ backup }) => formatBackupStatus(backup, clusterNowMs())),
  ]);

const formatCopies = (copies: readonly SetAsideView[]): string =>
  `\nThis data was replaced, and stays until you run quorate volumes delete NAME@ID:\n${formatItems(
    copies,
    [
      column('SET ASIDE', ({ name, id }) => `${name}@${id}`),
      column('NODE', ({ nodeId }) => nodeId),
      column('SIZE', ({ bytes }) => (bytes === null ? '?' : formatBytes(bytes))),
      column('SINCE', ({ setAsideAt }) => formatTime(setAsideAt)),
      column('PATH', ({ path }) => path),
    ],
  )}`;

function formatVolume(volume: VolumeView): string {
  const { name, nodeId, state, problem, createdAt, backup, usedBy = [] } = volume;
  return formatFields([
    ['volume', name],
    ['node', nodeId],
    ['state', problem === null || state === 'creating' ? state : `${state}: ${problem}`],
    ['created', formatTime(createdAt)],
    ['last backup', formatBackupStatus(backup, clusterNowMs())],
    ...(backup?.error ? [['backup error', sanitize(backup.error)] as const] : []),
    ...(backup?.taskId ? [['backup task', backup.taskId] as const] : []),
    ['used by', usedBy.join(', ') || 'nothing'],
  ]);
}

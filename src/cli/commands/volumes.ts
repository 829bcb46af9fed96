/* `quorate volumes`. The subcommands for backups and restores are in backups/volumes.ts. */
import type { Command } from 'commander';
import type { Client } from '../../client/client.ts';
import type { SetAsideView, VolumeView } from '../../protocol/schemas/volumes.ts';
import { formatBackupStatus } from '../../protocol/text/volumes.ts';
import { EXIT, ExitError } from '../../terminal/exit.ts';
import { formatBytes, formatTime, printList, printResult } from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { formatByApplication, resolveId } from '../lib/application-names.ts';
import { clusterNowMs } from '../lib/cluster-clock.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  forEachId,
  withClient,
} from '../lib/command.ts';
import { parseId } from '../lib/flags/parse.ts';
import { column, formatFields, formatItems } from '../lib/text/table.ts';
import { backupCommand, backupsCommand, restoreCommand } from './backups/volumes.ts';

export const command = (): Command =>
  createListCommand(
    'volumes',
    'A volume is also created automatically for the first task or service that writes to it.',
  )
    .argument('[name]', 'show this volume, and what uses it')
    .action((name: string | undefined, flags: ClusterFlags) =>
      withClient(flags, (client) =>
        name === undefined ? listVolumes(client, flags) : showVolume(client, name, flags),
      ),
    )
    .addCommand(createCommand())
    .addCommand(moveCommand())
    .addCommand(backupCommand())
    .addCommand(backupsCommand())
    .addCommand(restoreCommand())
    .addCommand(deleteCommand());

async function listVolumes(client: Client, flags: ClusterFlags): Promise<void> {
  printList(flags, await client.volumes.list(), formatVolumes, 'no volumes');

  // When the data of a volume is replaced, as by a restore, its node sets the old copy aside.
  const copies = await client.volumes.listSetAside();
  const rows = copies.map((copy) => ({ ...copy, state: 'setAside' }));
  if (rows.length > 0) printList(flags, rows, formatCopies, '');
}

async function showVolume(client: Client, name: string, flags: ClusterFlags): Promise<void> {
  const id = await resolveId(client, 'volume', name);
  printResult(flags, await client.volumes.get(id), formatVolume);
}

const deleteCommand = (): Command =>
  createClusterCommand('delete', 'Delete volumes with their data, unless they are in use.')
    .argument('<name...>', 'the volumes. NAME@ID means only a copy that was set aside')
    .action((names: string[], flags: ClusterFlags) => {
      // Of `NAME@ID`, only the name is checked.
      for (const name of names) parseId(name.replace(/@.*/s, ''), 'volume');
      return withClient(flags, (client) =>
        forEachId(names, (name) => deleteVolumeOrCopy(client, name, flags)),
      );
    });

async function deleteVolumeOrCopy(
  client: Client,
  name: string,
  flags: ClusterFlags,
): Promise<void> {
  const [volume = '', copyId] = name.split('@');
  const { data, detail } =
    copyId === undefined
      ? await client.volumes.delete(
          await resolveId(client, 'volume', name, { requiresFullId: true }),
        )
      : await client.volumes.deleteCopy(volume, copyId);

  // `data` says what has happened to the files on the node.
  const messages = {
    removed: `${name} is deleted`,
    pending: `${name} is being deleted: ${detail}`,
    left: `${name} is no longer a volume, but ${detail}`,
  };
  printResult(flags, { name, data, detail }, sanitize(messages[data]));
  if (data === 'left') throw new ExitError(EXIT.failed);
}

const createCommand = (): Command =>
  createClusterCommand('create', 'Create an empty volume on a node of your choice.')
    .argument('<name>', 'the volume')
    .argument('<node>', 'the node')
    .action((name: string, node: string, flags: ClusterFlags) => {
      const id = parseId(name, 'volume');
      const nodeId = parseId(node, 'node');
      return withClient(flags, async (client) => {
        printResult(flags, await client.volumes.create(id, nodeId), formatVolume);
      });
    });

const moveCommand = (): Command =>
  createClusterCommand('move', 'Switch a volume to the copy that you have put on a node.')
    .argument('<name>', 'the volume')
    .argument('<node>', 'the node')
    .option('--allow-outdated', 'accept a copy that may lack the latest data')
    .action((name: string, node: string, flags: ClusterFlags & { allowOutdated?: true }) => {
      const { allowOutdated = false } = flags;
      const given = parseId(name, 'volume');
      const nodeId = parseId(node, 'node');
      return withClient(flags, async (client) => {
        const id = await resolveId(client, 'volume', given);
        printResult(flags, await client.volumes.move(id, nodeId, { allowOutdated }), formatVolume);
      });
    });

const formatVolumes = (volumes: readonly VolumeView[]): string =>
  formatByApplication(volumes, [
    column('NAME', ({ name }) => name),
    column('NODE', ({ nodeId }) => nodeId),
    column('STATE', ({ state }) => state),
    column('LAST BACKUP', ({ backup }) => formatBackupStatus(backup, clusterNowMs())),
  ]);

function formatCopies(copies: readonly SetAsideView[]): string {
  const table = formatItems(copies, [
    column('SET ASIDE', ({ name, id }) => `${name}@${id}`),
    column('NODE', ({ nodeId }) => nodeId),
    column('SIZE', ({ bytes }) => (bytes === null ? '?' : formatBytes(bytes))),
    column('SINCE', ({ setAsideAt }) => formatTime(setAsideAt)),
    column('PATH', ({ path }) => path),
  ]);
  return `\nThis data was replaced, and stays until you run quorate volumes delete NAME@ID:\n${table}`;
}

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

import type { Command } from 'commander';
import type { VolumeView } from '../../../protocol/schemas/volumes.js';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  forEachId,
  mergeFlags,
  withClient,
} from '../../lib/command.js';
import { formatTime, print, printJson, printStderr } from '../../lib/output.js';
import { parseId } from '../../lib/parse.js';
import { formatFields, formatTable } from '../../lib/table.js';

export const command = (): Command =>
  createListCommand('volumes', 'List volumes, or show one. Its first writer creates a volume.')
    .argument('[name]', 'show this one, and what uses it')
    .action((name: string | undefined, flags: ClusterFlags) =>
      withClient(flags, async (client) => {
        if (name !== undefined) return show(await client.getVolume(parseId(name, 'volume')), flags);
        const volumes = await client.listVolumes();
        const rows = volumes.map((each) => [each.name, each.nodeId, each.state]);
        if (flags.json === true) for (const volume of volumes) printJson(volume);
        else if (rows.length === 0) printStderr('no volumes');
        else print(formatTable([{ title: 'NAME' }, { title: 'NODE' }, { title: 'STATE' }], rows));
      }),
    )
    .addCommand(place('create', 'Create an empty volume on a node of your choice.'))
    .addCommand(place('move', 'Use the copy of a volume that you have put on a node.'))
    .addCommand(
      createClusterCommand('delete', 'Delete volumes with their data, unless they are in use.')
        .argument('<name...>', 'the volumes')
        .action((names: string[], _: unknown, self: Command) => {
          const flags = mergeFlags(self);
          const requested = names.map((each) => parseId(each, 'volume'));
          return withClient(flags, (client) =>
            forEachId(requested, async (name) => {
              await client.deleteVolume(name);
              if (flags.json === true) printJson({ name });
              else print(`${name} is deleted`);
            }),
          );
        }),
    );

const place = (verb: 'create' | 'move', description: string): Command =>
  createClusterCommand(verb, description)
    .argument('<name>', 'the volume')
    .argument('<node>', 'the node')
    .action((name: string, node: string, _: unknown, self: Command) => {
      const flags = mergeFlags(self);
      const names = [parseId(name, 'volume'), parseId(node, 'node')] as const;
      return withClient(flags, async (client) =>
        show(await client[`${verb}Volume`](...names), flags),
      );
    });

function show(volume: VolumeView, { json }: ClusterFlags): void {
  const { name, nodeId, state, problem, createdAt, usedBy = [] } = volume;
  const fields: [string, string][] = [
    ['volume', name],
    ['node', nodeId],
    ['state', problem === null || state === 'creating' ? state : `${state}: ${problem}`],
    ['created', formatTime(createdAt)],
    ['used by', usedBy.join(', ') || 'nothing'],
  ];
  if (json === true) printJson(volume);
  else print(formatFields(fields));
}

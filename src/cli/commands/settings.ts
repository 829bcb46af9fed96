import { type Command, Option } from 'commander';
import { formatMemory, print, printJson } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { omitUndefined, parseOptional, parseSizeBytes } from '../lib/flags/parse.ts';

const MIB = 1 << 20;
const formatSize = (bytes: number): string => formatMemory(Math.round(bytes / MIB));

type Flags = ClusterFlags & {
  readonly name?: string;
  readonly maxStateSize?: string;
  readonly maxPayloadStorage?: string;
  readonly autoCreateVolumes?: string;
};

export const command = (): Command =>
  createClusterCommand('settings', 'All managers share these settings.')
    .option('--name <name>', 'the display name of the cluster')
    .option(
      '--max-state-size <size>',
      'the size limit for all unfinished tasks, schedules and unique keys together, such as 512MiB. Above this limit, submits are rejected',
    )
    .option(
      '--max-payload-storage <size>',
      'the limit for the inputs and steps that unfinished tasks keep on disk, such as 64GiB',
    )
    .addOption(
      new Option(
        '--auto-create-volumes <boolean>',
        'whether a volume is created automatically for the first task or service that writes to it. A restore or recovery turns this off',
      ).choices(['true', 'false']),
    )
    .action(async (flags: Flags) => {
      const { name, maxStateSize, maxPayloadStorage, autoCreateVolumes } = flags;
      const changes = omitUndefined({
        name,
        autoCreateVolumes: parseOptional((text) => text === 'true', autoCreateVolumes),
        maxStateBytes: parseOptional(parseSizeBytes, maxStateSize, '--max-state-size'),
        maxPayloadStorageBytes: parseOptional(
          parseSizeBytes,
          maxPayloadStorage,
          '--max-payload-storage',
        ),
      });

      await withClient(flags, async (client) => {
        const view = await (Object.keys(changes).length === 0
          ? client.cluster.getSettings()
          : client.cluster.updateSettings(changes));
        if (flags.json === true) return printJson(view);

        if (view.name) print(`name            ${view.name}`);
        print(`max-state-size  ${formatSize(view.maxStateBytes)}`);
        if (view.stateLimitBytes < view.maxStateBytes)
          print(
            `in effect       ${formatSize(view.stateLimitBytes)}, which the smallest heap of the managers holds: raise --max-old-space-size in their NODE_OPTIONS, to at most half of their memory`,
          );
        print(`used            ${formatSize(view.stateBytes)}`);
        print(`\nmax-payload-storage  ${formatSize(view.maxPayloadStorageBytes)}`);
        print(`used                 ${formatSize(view.payloadStorageBytes)}`);
        print(`\nauto-create-volumes  ${view.autoCreateVolumes}`);
      });
    });

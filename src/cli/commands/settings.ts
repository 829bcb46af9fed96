import type { Command } from 'commander';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.js';
import { formatMemory, print, printJson } from '../lib/output.js';
import { parseMemoryMiB } from '../lib/parse.js';

const MIB = 1 << 20;
const size = (bytes: number): string => formatMemory(Math.round(bytes / MIB));

export const command = (): Command =>
  createClusterCommand('settings', 'Show or change the settings that all managers share.')
    .option(
      '--max-state-size <size>',
      'the limit for all unfinished tasks, schedules and unique keys, such as 512MiB; beyond it submits are rejected',
    )
    .action(async (flags: ClusterFlags & { readonly maxStateSize?: string }) => {
      const maxStateBytes =
        flags.maxStateSize === undefined
          ? null
          : parseMemoryMiB(flags.maxStateSize, '--max-state-size') * MIB;
      await withClient(flags, async (client) => {
        const view = await (maxStateBytes === null
          ? client.getSettings()
          : client.updateSettings({ maxStateBytes }));
        if (flags.json === true) return printJson(view);
        print(`max-state-size  ${size(view.maxStateBytes)}`);
        if (view.stateLimitBytes < view.maxStateBytes)
          print(
            `in effect       ${size(view.stateLimitBytes)}, which the smallest heap of the managers holds: raise --max-old-space-size in their NODE_OPTIONS`,
          );
        print(`used            ${size(view.stateBytes)}`);
      });
    });

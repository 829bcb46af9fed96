import type { Command } from 'commander';
import { type ClusterFlags, clusterVerb, withClient } from '../lib/command.js';
import { memory, print, printJson } from '../lib/output.js';
import { memoryMiB } from '../lib/parse.js';

const MEBI = 1 << 20;
const size = (bytes: number): string => memory(Math.round(bytes / MEBI));

export const command = (): Command =>
  clusterVerb('settings', 'Show or change the settings that all managers share.')
    .option(
      '--max-state-size <size>',
      'the limit for all unfinished tasks, schedules and unique keys, such as 512MiB; beyond it submits are rejected',
    )
    .action(async (flags: ClusterFlags & { readonly maxStateSize?: string }) => {
      const maxStateBytes =
        flags.maxStateSize === undefined
          ? null
          : memoryMiB(flags.maxStateSize, '--max-state-size') * MEBI;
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

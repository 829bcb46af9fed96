import type { Command } from 'commander';
import type { PausesResponse } from '../../../protocol/schemas/cluster.js';
import { type ClusterFlags, createClusterCommand, withClient } from '../../lib/command.js';
import { print, printJson, formatTime } from '../../lib/output.js';
import { parseId } from '../../lib/parse.js';

interface Flags extends ClusterFlags {
  queue?: string;
}

/** Creates the commands `pause` and `resume`. */
export const createPauseCommand = (name: 'pause' | 'resume', description: string): Command =>
  createClusterCommand(name, description)
    .option('--queue <name>', 'only tasks of this queue')
    .action(async (flags: Flags) => {
      const queue = flags.queue === undefined ? undefined : parseId(flags.queue, '--queue');
      await withClient(flags, async (client) => {
        const response = await client[name](queue);
        if (flags.json === true) printJson(response);
        else print(formatPauses(response));
      });
    });

export const command = (): Command =>
  createPauseCommand('pause', 'Stop starting tasks. Running tasks continue, and new ones wait.');

function formatPauses({ paused }: PausesResponse): string {
  if (paused.length === 0) return 'nothing is paused';
  return paused
    .map(
      ({ queue, pausedAt }) =>
        `${queue === null ? 'everything' : `queue ${queue}`} is paused since ${formatTime(pausedAt)}`,
    )
    .join('\n');
}

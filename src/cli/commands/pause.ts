import type { Command } from 'commander';
import type { PausesResponse } from '../../protocol/schemas/cluster.js';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.js';
import { formatTime, printResult } from '../lib/output.js';
import { parseId, parseOptional } from '../lib/parse.js';

interface Flags extends ClusterFlags {
  queue?: string;
}

/** Creates the commands `pause` and `resume`. */
export const createPauseCommand = (name: 'pause' | 'resume', description: string): Command =>
  createClusterCommand(name, description)
    .option('--queue <name>', 'only tasks of this queue')
    .action(async (flags: Flags) => {
      const queue = parseOptional(parseId, flags.queue, '--queue');
      printResult(
        flags,
        await withClient(flags, (client) =>
          queue === undefined ? client.cluster[name]() : client.queues[name](queue),
        ),
        formatPauses,
      );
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

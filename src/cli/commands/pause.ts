import type { Command } from 'commander';
import type { PausesResponse } from '../../protocol/schemas/cluster.js';
import { formatTime, printResult } from '../../terminal/output.js';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.js';

/** Creates the commands `pause` and `resume`. */
export const createPauseCommand = (name: 'pause' | 'resume', description: string): Command =>
  createClusterCommand(name, description).action(async (flags: ClusterFlags) => {
    printResult(flags, await withClient(flags, (client) => client.cluster[name]()), formatPauses);
  });

export const command = (): Command =>
  createPauseCommand(
    'pause',
    'Running tasks continue, and new tasks wait. Services are not affected. To pause a single queue, use quorate queues pause.',
  );

function formatPauses({ paused }: PausesResponse): string {
  if (paused.length === 0) return 'nothing is paused';
  return paused
    .map(
      ({ queue, pausedAt }) =>
        `${queue === null ? 'everything' : `queue ${queue}`} is paused since ${formatTime(pausedAt)}`,
    )
    .join('\n');
}

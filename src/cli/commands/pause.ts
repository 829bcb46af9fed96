import type { Command } from 'commander';
import type { PausesResponse } from '../../protocol/schemas/cluster.ts';
import { formatTime, print, printJson } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';

/** Creates the commands `pause` and `resume`. */
export const createPauseCommand = (name: 'pause' | 'resume', description: string): Command =>
  createClusterCommand(name, description).action(async (flags: ClusterFlags) => {
    await withClient(flags, async ({ cluster }) => {
      if (flags.json === true) return printJson(await cluster[name]());

      // `get` does not wait until a manager that has just started has applied its log, so it could
      // miss the pause of a restore. A read of the settings does wait.
      await cluster.getSettings();

      // A pause without a queue is a pause of the whole cluster.
      const wasPaused = (await cluster.get()).paused.some(({ queue }) => queue === null);
      const { paused } = await cluster[name]();
      print([describeChange(name, wasPaused), ...paused.map(formatPause)].join('\n'));
    });
  });

export const command = (): Command =>
  createPauseCommand(
    'pause',
    'Running tasks continue, and new tasks wait. Services are not affected. To pause a single queue, use quorate queues pause.',
  );

function describeChange(name: 'pause' | 'resume', wasPaused: boolean): string {
  if (name === 'pause') return wasPaused ? 'the cluster was already paused' : 'paused the cluster';
  return wasPaused ? 'resumed the cluster' : 'the cluster was not paused';
}

const formatPause = ({ queue, pausedAt }: PausesResponse['paused'][number]): string =>
  `${queue === null ? 'everything' : `queue ${queue}`} is paused since ${formatTime(pausedAt)}`;

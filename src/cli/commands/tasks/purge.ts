import type { Command } from 'commander';
import { type ClusterFlags, clusterVerb, withClient } from '../../lib/command.js';
import { count, print, printJson } from '../../lib/output.js';
import { durationMs } from '../../lib/parse.js';
import { ProgressBar } from '../../lib/progress.js';

interface Flags extends ClusterFlags {
  readonly older: string;
}

export const command = (): Command =>
  clusterVerb(
    'forget',
    'Delete finished tasks with their results now, before their retention ends. This frees space on the disks of the managers.',
  )
    .requiredOption(
      '--older <duration>',
      'only tasks that finished at least this long ago: 2d, 12h; 0 for all',
    )
    .action(async (flags: Flags) => {
      const olderThan = durationMs(flags.older, '--older');
      await withClient(flags, async (client) => {
        let purged = 0;
        const bar = new ProgressBar('deleting', () => ({
          done: purged,
          total: null,
          note: 'tasks',
        }));
        try {
          for (let more = true; more; ) {
            const answer = await client.forgetTasks(olderThan);
            purged += answer.purged;
            more = answer.more;
          }
        } finally {
          bar.stop();
        }
        if (flags.json === true) printJson({ purged });
        else
          print(
            purged === 0
              ? 'no task finished that long ago'
              : `${count(purged)} finished ${purged === 1 ? 'task' : 'tasks'} deleted`,
          );
      });
    });

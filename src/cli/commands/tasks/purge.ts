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
      const olderMs = durationMs(flags.older, '--older');
      await withClient(flags, async (client) => {
        let forgotten = 0;
        const bar = new ProgressBar('deleting', () => ({
          done: forgotten,
          total: null,
          note: 'tasks',
        }));
        try {
          for (let more = true; more; ) {
            const answer = await client.forgetTasks(olderMs);
            forgotten += answer.forgotten;
            more = answer.more;
          }
        } finally {
          bar.stop();
        }
        if (flags.json === true) printJson({ forgotten });
        else
          print(
            forgotten === 0
              ? 'no task finished that long ago'
              : `${count(forgotten)} finished ${forgotten === 1 ? 'task' : 'tasks'} deleted`,
          );
      });
    });

import { type Command, Option } from 'commander';
import { FINISHED_STATES } from '../../model/task.ts';
import { pluralize } from '../../model/text/counts.ts';
import type { PurgeFilter } from '../../protocol/schemas/task-changes.ts';
import { printResult } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { omitUndefined, parseDurationFlag, parseId, parseOptional } from '../lib/flags/parse.ts';
import { refuseRepeats } from '../lib/flags/unused-flags.ts';
import { createKindOption } from '../lib/tasks/filter.ts';
import { ProgressBar } from '../lib/text/progress-bar.ts';

interface Flags extends ClusterFlags, PurgeFilter {
  readonly olderThan: string;
}

export function command(): Command {
  const purge = createClusterCommand(
    'purge',
    'The tasks and their results are deleted now instead of at the end of their retention, which frees space on the disks of the managers. A task whose undoing is outstanding is kept.',
  )
    .requiredOption(
      '--older-than <duration>',
      'only tasks that finished at least this long ago: 2d, 12h; 0 for all',
    )
    .addOption(createKindOption())
    .option('--queue <name>', 'only tasks of this queue')
    .addOption(new Option('--state <state>', 'only tasks in this state').choices(FINISHED_STATES));

  return refuseRepeats(purge).action(async (flags: Flags) => {
    const olderThan = parseDurationFlag(flags.olderThan, '--older-than');
    const filter = omitUndefined({
      kind: flags.kind,
      queue: parseOptional(parseId, flags.queue, '--queue'),
      state: flags.state,
    });

    await withClient(flags, async (client) => {
      let purged = 0;
      const bar = new ProgressBar('deleting', () => ({ done: purged, note: 'tasks' }));
      try {
        for (let more = true; more;) {
          const response = await client.purgeTasks(olderThan, filter);
          purged += response.purged;
          more = response.more;
        }
      } finally {
        bar.stop();
      }

      const deleted = `${pluralize(purged, 'finished task')} deleted`;
      printResult(flags, { purged }, purged === 0 ? 'no task finished that long ago' : deleted);
    });
  });
}

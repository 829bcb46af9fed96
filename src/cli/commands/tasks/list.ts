import { type Command, Option } from 'commander';
import type { TaskView } from '../../../protocol/schemas.js';
import { dateMs } from '../../lib/date.js';
import { type ClusterFlags, clusterVerb, withClient } from '../../lib/command.js';
import { taskDetail, taskTable } from '../../lib/describe.js';
import { id, integer } from '../../lib/parse.js';
import { note, print, printJson } from '../../lib/output.js';
import { addFilterOptions, type FilterFlags, filterOf, search } from '../../lib/task-filter.js';

interface Flags extends ClusterFlags, FilterFlags {
  order?: 'newest' | 'oldest';
  limit: string;
}

export const command = (): Command =>
  addFilterOptions(
    clusterVerb(
      'tasks',
      'List tasks, unfinished ones first, then newest first. Or show one task with its attempts and output.',
    ),
    ['pending', 'assigned', 'running', 'succeeded', 'failed', 'cancelled'],
  )
    .argument('[id]', 'show this task with all details')
    .addOption(
      new Option('--order <order>', 'the order within unfinished and finished tasks').choices([
        'newest',
        'oldest',
      ]),
    )
    .option('--limit <n>', 'the maximum number of tasks; 0 for all', '50')
    .action(async (taskId: string | undefined, flags: Flags) => {
      await withClient(flags, async (client) => {
        if (taskId !== undefined) {
          const task = await client.getTask(id(taskId, 'task'));
          if (flags.json === true) printJson(task);
          else print(taskDetail(task, dateMs()));
          return;
        }
        const most = integer(flags.limit, '--limit', 0, 1_000_000_000);
        const filter = filterOf(flags, dateMs());
        const order = flags.order === undefined ? {} : { order: flags.order };
        const found: TaskView[] = [];
        let shown = 0;
        let more = false;
        for await (const task of search(client, {
          ...filter,
          ...order,
          limit: most === 0 ? 1000 : Math.min(most + 1, 1000),
        })) {
          if (most !== 0 && shown === most) {
            more = true;
            break;
          }
          shown += 1;
          if (flags.json === true) printJson(task);
          else found.push(task);
        }
        if (flags.json === true) return;
        if (found.length === 0)
          note(Object.keys(filter).length === 0 ? 'no tasks yet' : 'no such tasks');
        else print(taskTable(found, dateMs()));
        if (more) note(`the first ${most}; --limit 0 for all`);
      });
    });

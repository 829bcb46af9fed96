import { type Command, Option } from 'commander';
import type { TaskView } from '../../../protocol/schemas/tasks.js';
import { clusterNowMs } from '../../lib/date.js';
import { type ClusterFlags, createListCommand, withClient } from '../../lib/command.js';
import { formatTaskDetail, formatTaskTable } from '../../lib/describe.js';
import { parseId, parseInteger } from '../../lib/parse.js';
import { printStderr, print, printJson } from '../../lib/output.js';
import { addFilterOptions, type FilterFlags, parseFilter, search } from '../../lib/task-filter.js';

interface Flags extends ClusterFlags, FilterFlags {
  order?: 'newest' | 'oldest';
  limit: string;
}

export const command = (): Command =>
  addFilterOptions(
    createListCommand(
      'tasks',
      'List jobs, or with --kind other tasks: unfinished ones first, then newest first. Or show one task with its attempts and output.',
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
          const task = await client.getTask(parseId(taskId, 'task'));
          if (flags.json === true) printJson(task);
          else print(formatTaskDetail(task, clusterNowMs()));
          return;
        }
        const max = parseInteger(flags.limit, '--limit', 0, 1_000_000_000);
        const filter = parseFilter(flags, clusterNowMs());
        const order = flags.order === undefined ? {} : { order: flags.order };
        const found: TaskView[] = [];
        let shown = 0;
        let more = false;
        for await (const task of search(client, {
          ...filter,
          ...order,
          limit: max === 0 ? 1000 : Math.min(max + 1, 1000),
        })) {
          if (max !== 0 && shown === max) {
            more = true;
            break;
          }
          shown += 1;
          if (flags.json === true) printJson(task);
          else found.push(task);
        }
        if (flags.json === true) return;
        if (found.length === 0)
          printStderr(Object.keys(filter).length === 0 ? 'no tasks yet' : 'no such tasks');
        else print(formatTaskTable(found, clusterNowMs()));
        if (more) printStderr(`the first ${max}; --limit 0 for all`);
      });
    });

import { type Command, Option } from 'commander';
import type { Client } from '../../client/client.ts';
import type { TaskCounts, TaskView } from '../../protocol/schemas/tasks.ts';
import { formatElementInput } from '../../protocol/text/members.ts';
import { formatCount, printResult, printStderr } from '../../terminal/output.ts';
import { sanitize } from '../../terminal/text.ts';
import { clusterNowMs } from '../lib/cluster-clock.ts';
import { type ClusterFlags, createListCommand, tryRead, withClient } from '../lib/command.ts';
import { parseId, parseLimit } from '../lib/flags/parse.ts';
import { listOwnFlags, refuseFlags } from '../lib/flags/unused-flags.ts';
import { printFirst, toListLimit } from '../lib/list-command.ts';
import { addFilterOptions, type FilterFlags, resolveFilter, search } from '../lib/tasks/filter.ts';
import { formatTaskDetail, formatTaskTable } from '../lib/text/describe.ts';
import { describeUsage } from '../lib/text/resource-usage.ts';
import { formatFields } from '../lib/text/table.ts';

interface Flags extends ClusterFlags, FilterFlags {
  order?: 'newest' | 'oldest';
  limit: string;
  count?: boolean;
}

export const command = (): Command =>
  addFilterOptions(
    createListCommand(
      'tasks',
      'The list has the unfinished tasks first, and then the newest. It contains only jobs, unless you choose other tasks with --kind.',
    ),
    ['pending', 'assigned', 'running', 'succeeded', 'failed', 'cancelled'],
  )
    .argument('[id]', 'show this task with all details')
    .addOption(
      new Option(
        '--order <order>',
        'how to sort the unfinished tasks, and separately the finished tasks',
      ).choices(['newest', 'oldest']),
    )
    .option('--limit <n>', 'the maximum number of tasks; 0 for all', '50')
    .addOption(
      new Option('--count', 'count the matching tasks by state, instead of listing them').conflicts(
        ['order', 'limit'],
      ),
    )
    .action(async (taskId: string | undefined, flags: Flags, self: Command) => {
      if (taskId !== undefined)
        refuseFlags(self, listOwnFlags(self), 'is for the list of tasks: give no id');

      await withClient(flags, async (client) => {
        if (taskId !== undefined) {
          const task = await client.getTask(parseId(taskId, 'task'));
          const isMeasured = task.state === 'running' && flags.json !== true;
          const usage = isMeasured ? await tryRead(client.cluster.getUsage({ taskId })) : null;
          const element = flags.json === true ? [] : await describeElement(client, task);
          const rows = [...element, ...(usage?.tasks.flatMap(describeUsage) ?? [])];
          return printResult(flags, task, () => formatTaskDetail(task, clusterNowMs(), rows));
        }

        const max = parseLimit(flags.limit);
        const filter = await resolveFilter(client, flags);
        if (flags.count === true)
          return printResult(flags, await client.countTasks(filter), formatCounts);

        const order = flags.order === undefined ? {} : { order: flags.order };
        const tasks = search(client, { ...filter, ...order, ...toListLimit(max) });

        const format = (found: readonly TaskView[]) => formatTaskTable(found, clusterNowMs());
        const ifEmpty = Object.keys(filter).length === 0 ? 'no tasks yet' : 'no such tasks';
        const hasMore = await printFirst(flags, tasks, max, format, ifEmpty);
        if (hasMore && flags.json !== true) printStderr(`the first ${max}; --limit 0 for all`);
      });
    });

function formatCounts({ total, counts }: TaskCounts): string {
  const rows = Object.entries({ ...counts, total });
  return formatFields(rows.map(([state, tasks]) => [state, formatCount(tasks)]));
}

/** Only the array stores the line and the matrix values of an element. */
async function describeElement(client: Client, { workflowId, arrayIndex }: TaskView) {
  if (workflowId === undefined || arrayIndex === undefined) return [];
  const members = client.workflows.listTasks(workflowId, { fromIndex: arrayIndex });
  const first = await tryRead(members[Symbol.asyncIterator]().next());
  const input = first?.done === false ? formatElementInput(first.value) : '';
  return input === '' ? [] : [['array input', sanitize(input)] satisfies [string, string]];
}

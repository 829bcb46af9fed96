import { type Command, Option } from 'commander';
import { UNAVAILABLE_USAGE } from '../../model/tasks/usage.ts';
import type { TaskUsage } from '../../protocol/schemas/usage.ts';
import { formatCount, printList, printStderr } from '../../terminal/output.ts';
import { resolveId } from '../lib/application-names.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { omitUndefined, parseId, parseInteger, parseOptional } from '../lib/flags/parse.ts';
import { describeGrowth, usageColumns } from '../lib/text/resource-usage.ts';
import { column, formatItems, numberColumn } from '../lib/text/table.ts';

interface Flags extends ClusterFlags {
  readonly service?: string;
  readonly queue?: string;
  readonly node?: string;
  readonly order?: 'memory' | 'cpu';
  readonly limit: string;
}

export const command = (): Command =>
  createClusterCommand(
    'stats',
    'CPU is counted in cores, and each figure is shown next to its limit. The tasks and instances that use the most memory come first.',
  )
    .argument('[id]', 'only this task or instance')
    .option('--service <name>', 'only the instances of this service')
    .option('--queue <name>', 'only the jobs of this queue')
    .option('--node <id>', 'only what runs on this node')
    .addOption(new Option('--order <key>', 'what to sort by').choices(['memory', 'cpu']))
    .option('--limit <n>', 'the maximum number of tasks, up to 1000', '50')
    .action((id: string | undefined, flags: Flags) => {
      const query = omitUndefined({
        taskId: parseOptional(parseId, id, 'task'),
        queue: parseOptional(parseId, flags.queue, '--queue'),
        nodeId: parseOptional(parseId, flags.node, '--node'),
        order: flags.order,
        limit: parseInteger(flags.limit, '--limit', 1, 1000),
      });

      return withClient(flags, async (client) => {
        const serviceId = flags.service && (await resolveId(client, 'service', flags.service));
        const { tasks, total } = await client.cluster.getUsage({
          ...query,
          ...(serviceId && { serviceId }),
        });

        printList(
          flags,
          tasks,
          formatTasks,
          id ? `${id} is not running` : 'no running task was found',
        );
        if (total > tasks.length)
          printStderr(`the first ${tasks.length} of ${formatCount(total)}; see --limit`);
      });
    });

const formatMemoryPercent = ({ memoryMiB, memoryLimitMiB }: TaskUsage): string =>
  memoryMiB === null || memoryLimitMiB === null
    ? '-'
    : `${Math.round((100 * memoryMiB) / memoryLimitMiB)}%`;

const formatDetail = (usage: TaskUsage): string =>
  usage.unavailable === null
    ? (describeGrowth(usage) ?? '-')
    : UNAVAILABLE_USAGE[usage.unavailable].short;

const formatTasks = (tasks: readonly TaskUsage[]): string =>
  formatItems(tasks, [
    column('ID', ({ id }) => id),
    column('SERVICE/QUEUE', ({ serviceId, queue }) => serviceId ?? queue),
    column('NODE', ({ nodeId }) => nodeId),
    ...usageColumns((usage: TaskUsage) => usage),
    numberColumn('MEMORY%', formatMemoryPercent),
    column('DETAIL', formatDetail, { shrinks: true }),
  ]);

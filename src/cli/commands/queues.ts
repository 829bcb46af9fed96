/*
 * `quorate queues` shows and changes queues. A *group* consists of the tasks of a queue that were
 * submitted with the same group name, such as a customer's id, and can have limits of its own. The
 * flags for the settings are generated from the table `QUEUE_ROWS`.
 */

import { type Command, Option } from 'commander';
import type { Client } from '../../client/client.ts';
import { formatOptions } from '../../model/options/option.ts';
import { QUEUE_ROWS } from '../../model/options/queue.ts';
import { SPENT_QUOTA_ADVICE } from '../../model/queues/rate-limit.ts';
import { formatExactDuration } from '../../model/text/durations.ts';
import { shell } from '../../model/text/shell.ts';
import { THROUGHPUT_RANGES, type ThroughputRange } from '../../protocol/schemas/overview.ts';
import {
  GROUP_ORDERS,
  type GroupOrder,
  type QueueOptions,
  type QueueView,
} from '../../protocol/schemas/queues.ts';
import { formatSharedUse, formatStarvation } from '../../protocol/text/queues.ts';
import { UsageError } from '../../terminal/exit.ts';
import {
  formatCount,
  formatDuration,
  formatTime,
  print,
  printJson,
  printList,
  printResult,
  printStderr,
} from '../../terminal/output.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  withClient,
} from '../lib/command.ts';
import { addFlags, type FlagValues, listFlags, parseFlags } from '../lib/flags/from-options.ts';
import { parseId } from '../lib/flags/parse.ts';
import { refuseRepeats } from '../lib/flags/unused-flags.ts';
import { formatGroup, formatGroups } from '../lib/queues/group-table.ts';
import {
  formatOldest,
  formatPercent,
  formatQueues,
  formatSharers,
  formatState,
} from '../lib/queues/table.ts';
import { formatPercentiles, formatSlowest } from '../lib/queues/task-times.ts';
import { type FieldRow, formatFields, formatTable } from '../lib/text/table.ts';
import {
  type GroupAction,
  LIMIT_GROUP,
  PAUSE_GROUP,
  RESET_GROUP,
  RESUME_GROUP,
} from './queue-groups.ts';

interface Flags extends ClusterFlags {
  readonly history?: ThroughputRange;
  readonly groups?: GroupOrder;
  readonly group?: string;
}

/** `queues set` changes only the given settings, and takes `none` to remove a setting. */
const AS_PATCH = true;

function parseSettings(flags: FlagValues): QueueOptions {
  const settings = parseFlags(QUEUE_ROWS, flags, AS_PATCH);
  if (Object.keys(settings).length === 0)
    throw new UsageError('no setting to change: give one, such as --concurrency 10');
  return settings;
}

export function command(): Command {
  const set = subcommand(
    'set',
    'Change the given settings of a queue. The value "none" removes a setting.',
    (client, name, flags) => client.queues.update(name, parseSettings(flags)),
    LIMIT_GROUP,
  );
  addFlags(set, listFlags(QUEUE_ROWS), AS_PATCH);

  const queues = createListCommand('queues', 'Name a queue to see its details.')
    .argument(
      '[name]',
      'show this queue, with its settings and the reasons why its tasks are pending',
    )
    .addOption(
      new Option(
        '--history <range>',
        'show how many tasks finished, and how many attempts failed, during this period',
      ).choices(THROUGHPUT_RANGES),
    )
    .addOption(
      new Option(
        '--groups [order]',
        "list the queue's 100 groups with the longest wait, or the largest backlog",
      )
        .choices(GROUP_ORDERS)
        .preset('wait')
        .conflicts(['history', 'group']),
    )
    .addOption(
      new Option(
        '--group <name>',
        'show the counts of one group of the queue, and what holds it back',
      ).conflicts('history'),
    )
    .action((name: string | undefined, flags: Flags) =>
      withClient(flags, async (client) => {
        if (flags.history !== undefined) return showHistory(client, name, flags.history, flags);
        if (name !== undefined) return showQueue(client, parseId(name, 'queue'), flags);
        if (flags.groups !== undefined || flags.group !== undefined)
          throw new UsageError(
            'groups belong to a queue: name it first, as in quorate queues mail --groups',
          );
        const ifEmpty = 'no queues yet; a submit creates its queue';
        printList(flags, await client.queues.list(), formatQueues, ifEmpty);
      }),
    )
    .addCommand(set)
    .addCommand(
      subcommand(
        'reset',
        'Remove all settings of a queue. The tasks of the queue are kept, and a paused queue stays paused.',
        (client, name) => client.queues.reset(name),
        RESET_GROUP,
      ),
    )
    .addCommand(
      subcommand(
        'pause',
        'Stop starting the tasks of a queue. Running tasks continue.',
        pause,
        PAUSE_GROUP,
      ),
    )
    .addCommand(
      subcommand(
        'resume',
        'Start the tasks of a paused or postponed queue again. Postponed groups of the queue continue too, but paused groups stay paused.',
        resume,
        RESUME_GROUP,
      ).addOption(
        new Option(
          '--after <task>',
          'only let the group that this failed task has halted continue, skipping this task and the failed tasks before it',
        ).conflicts('group'),
      ),
    );
  // This command parses --group for its subcommands too.
  return refuseRepeats(queues);
}

async function pause(client: Client, name: string): Promise<QueueView> {
  const warning = await findTypoWarning(client, name);
  await client.queues.pause(name);
  if (warning !== null) printStderr(warning);
  return client.queues.get(name);
}

async function resume(client: Client, name: string, { after }: FlagValues): Promise<QueueView> {
  await client.queues.resume(name, typeof after === 'string' ? { after } : {});
  return client.queues.get(name);
}

/**
 * Returns a warning if the name of the queue looks like a typo. It is not an error, because a queue
 * can be paused before its first task.
 */
async function findTypoWarning(client: Client, name: string): Promise<string | null> {
  const queues = await client.queues.list();
  // An earlier pause with the same typo has put the name on the list, but without any task.
  const used = queues.filter(({ counts }) => Object.values(counts).some(Boolean));
  if (used.some((queue) => queue.name === name)) return null;
  if (queues.some(({ settings }) => settings.limitedBy === name)) return null;

  const others = queues.map((queue) => queue.name).filter((other) => other !== name);
  const { didYouMean } = await import('../../protocol/did-you-mean.ts');
  return `warning: the queue ${name} has no tasks${didYouMean(name, others) || '.'} This pause affects only tasks that are submitted later. To undo it, run ${shell`quorate queues resume ${name}`}`;
}

/** With --group, the subcommand runs `forGroup` instead of `act`, which changes the whole queue. */
const subcommand = (
  verb: string,
  description: string,
  act: (client: Client, name: string, flags: FlagValues) => Promise<QueueView>,
  forGroup: GroupAction,
): Command =>
  createClusterCommand(verb, description)
    .argument('<name>', 'the queue')
    .option('--group <name>', forGroup.help)
    .action((name: string, flags: Flags & FlagValues, self: Command) => {
      const { group } = flags;
      const queue = parseId(name, 'queue');
      // This happens if a script passes a variable that is not set.
      if (group === '') throw new UsageError('--group is empty: give the name of a group');

      return withClient(flags, async (client) => {
        const changed = await (group === undefined
          ? act(client, queue, flags)
          : forGroup.act(client, queue, group, self));
        if ('settings' in changed) printResult(flags, changed, formatQueue);
        else printResult(flags, changed, formatGroup);
      });
    });

/** For example `pending 1, running 2`. */
const formatCounts = (counts: Record<string, number>): string =>
  Object.entries(counts)
    .filter(([, count]) => count !== 0)
    .map(([name, count]) => `${name} ${formatCount(count)}`)
    .join(', ') || '-';

const formatRetention = (retention: Record<string, number | null>): string =>
  Object.entries(retention)
    .flatMap(([state, ms]) => (ms === null ? [] : [`${state} ${formatExactDuration(ms)}`]))
    .join(', ') || '-';

const formatLimits = ({
  concurrency,
  rateLimit: rate,
}: QueueView['settings']['perGroup']): string =>
  [
    concurrency && `concurrency ${concurrency}`,
    rate && QUEUE_ROWS.rateLimit.format(rate, formatTime),
  ]
    .filter(Boolean)
    .join('; ') || '-';

function formatRecent({ recent }: QueueView): [string, string][] {
  if (recent === undefined) return [];
  const { windowMs, perMinute, failureRate, meanWaitMs, maxWaitMs } = recent;
  const { failedAttempts = 0, attemptFailureRate = null } = recent;
  const window = `in the last ${formatDuration(windowMs)}`;
  const waits = `mean ${formatDuration(meanWaitMs ?? 0)}, longest ${formatDuration(maxWaitMs ?? 0)}`;
  return [
    ['throughput', `${formatCount(perMinute)} a minute ${window}`],
    ['failure rate', failureRate === null ? '-' : `${formatPercent(failureRate)} ${window}`],
    [
      'failed attempts',
      attemptFailureRate === null
        ? '-'
        : `${formatCount(failedAttempts)} (${formatPercent(attemptFailureRate)}) ${window}`,
    ],
    ['wait', meanWaitMs === null ? '-' : `${waits} ${window}`],
  ];
}

const MAX_LISTED_GROUPS = 100;
/** How many groups are listed below the details of a queue. */
const FIRST_GROUPS = 5;

async function showQueue(client: Client, name: string, flags: Flags): Promise<void> {
  const { group, groups: order } = flags;
  if (group !== undefined)
    return printResult(flags, await client.queues.getGroup(name, group), formatGroup);
  if (order === undefined) return showDetails(client, name, flags);

  const { groups, total } = await client.queues.getGroups(name, {
    order,
    limit: MAX_LISTED_GROUPS,
  });
  printList(flags, groups, formatGroups, `no group of queue ${name} has unfinished tasks`);
  if (total > groups.length)
    printStderr(`the first ${groups.length} of ${formatCount(total)} groups`);
}

async function showDetails(client: Client, name: string, flags: Flags): Promise<void> {
  const queue = await client.queues.get(name);
  printResult(flags, queue, formatQueue);
  if (flags.json !== true && queue.sharerFigures) print(`\n${formatSharers(queue.sharerFigures)}`);
  if (flags.json !== true && queue.slowest?.length) print(`\n${formatSlowest(queue.slowest)}`);

  const hasWaitingGroups = queue.groups !== 0 && (queue.sharedLimit ?? queue).backlog !== 0;
  if (flags.json === true || !hasWaitingGroups) return;

  const { groups } = await client.queues.getGroups(name, { limit: FIRST_GROUPS });
  if (groups.length > 0) print(`\n${formatGroups(groups)}`);
}

async function showHistory(
  client: Client,
  name: string | undefined,
  range: ThroughputRange,
  { json }: ClusterFlags,
): Promise<void> {
  const query = { range, ...(name !== undefined && { queue: parseId(name, 'queue') }) };
  const history = await client.cluster.getThroughput(query);
  if (json === true) return printJson(history);

  const { startAt, intervalMs, completeSince, succeeded, failed, cancelled } = history;
  const series = [succeeded, failed, cancelled, history.attempts?.failed ?? []];
  const rows: string[][] = [];
  for (const interval of succeeded.keys()) {
    const counts = series.map((values) => values[interval] ?? 0);
    if (counts.every((count) => count === 0)) continue;
    rows.push([formatTime(startAt + interval * intervalMs), ...counts.map(formatCount)]);
  }

  const columns = ['SUCCEEDED', 'FAILED', 'CANCELLED', 'FAILED ATTEMPTS'].map(
    (title) => ({ title, align: 'right' }) as const,
  );

  if (rows.length === 0) printStderr(`no task finished in the last ${range}`);
  else
    print(
      formatTable([{ title: `FROM (${formatExactDuration(intervalMs)} EACH)` }, ...columns], rows),
    );
  if (completeSince > startAt)
    printStderr(`the record is incomplete before ${formatTime(completeSince)}`);
}

function formatQueue(queue: QueueView): string {
  const {
    concurrency,
    rateLimit,
    perGroup,
    ordered,
    maxPending,
    weight,
    retention,
    defaults,
    ...others
  } = queue.settings;
  const { failingSince, times, estimate } = queue;
  const { starvedBy, quotaSpentUntil } = queue.bottleneck ?? {};
  return formatFields([
    ['queue', queue.name],
    ['state', formatState(queue)],
    ['tasks', formatCounts(queue.counts)],
    ['pending', formatCounts(queue.pendingReasons)],
    ['retrying', formatCount(queue.retrying ?? 0)],
    failingSince !== undefined && [
      'failing',
      `since ${formatTime(failingSince)}. See the errors with: ${shell`quorate failures --queue ${queue.name}`}`,
    ],
    ['oldest due', formatOldest(queue)],
    ['held back by', queue.bottleneck?.detail ?? '-'],
    starvedBy !== undefined && ['starved', formatStarvation(starvedBy)],
    quotaSpentUntil !== undefined && [
      'quota',
      `spent until ${formatTime(quotaSpentUntil)}. ${SPENT_QUOTA_ADVICE}`,
    ],
    estimate !== undefined && [
      'backlog ends',
      `in about ${formatDuration(estimate.remainingMs)}, at ${formatCount(estimate.perMinute)} a minute`,
    ],
    ...formatRecent(queue),
    times !== undefined && ['wait time', formatPercentiles(times.wait)],
    times !== undefined && ['run time', formatPercentiles(times.run)],
    ['groups', formatCount(queue.groups)],
    ...(queue.halted?.listed ?? []).map(
      ({ group, taskId, failed }): FieldRow => [
        'halted',
        `${JSON.stringify(group)} at ${taskId} (${formatCount(failed)} failed)`,
      ],
    ),
    ...(queue.pausedGroups ?? []).map((group): FieldRow => ['paused group', JSON.stringify(group)]),
    ['limits', formatLimits({ concurrency, rateLimit })],
    queue.sharedLimit !== undefined && [
      'in use',
      `${formatSharedUse(queue.sharedLimit, queue.settings)}, with the tasks of its sharers`,
    ],
    queue.sharers !== undefined && ['shared by', queue.sharers.join(', ')],
    ['per group', formatLimits(perGroup)],
    ['ordered', ordered ? 'yes' : 'no'],
    ['max pending', String(maxPending ?? '-')],
    ['weight', String(weight)],
    ['retention', formatRetention(retention)],
    ['defaults', JSON.stringify(defaults)],
    ...formatOptions(QUEUE_ROWS, others, formatTime),
  ]);
}

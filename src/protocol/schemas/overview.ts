import { type Static, Type } from 'typebox';
import { AlertsSchema } from './alerts.js';
import { ClusterViewSchema } from './cluster.js';
import { Nullable } from './common.js';
import { ManagerViewSchema } from './managers.js';
import { QueueViewSchema } from './queues.js';
import { ErrorChainSchema } from './tasks.js';

const Counts = Type.Array(Type.Integer());

export const THROUGHPUT_RANGES = ['15m', '1h', '6h', '24h'] as const;
export type ThroughputRange = (typeof THROUGHPUT_RANGES)[number];

export const ThroughputSchema = Type.Object(
  {
    intervalMs: Type.Integer(),
    startAt: Type.Number({ description: 'The beginning of the first interval' }),
    completeSince: Type.Number({
      description:
        'Earlier counts may be too low: the manager had not started, or over 250 queues were active and some were left out',
    }),
    succeeded: Counts,
    failed: Counts,
    cancelled: Counts,
    attempts: Type.Optional(
      Type.Object(
        { succeeded: Counts, failed: Counts },
        {
          description:
            'How many attempts ended, including failed tries and successful retries of steps. Managers before 0.7.0 omit this',
        },
      ),
    ),
  },
  { description: 'How many tasks finished in each interval, whatever the retention' },
);
/**
 * How many tasks finished in each interval of `intervalMs`, from `startAt` (milliseconds since 1970) on.
 */
export type Throughput = Static<typeof ThroughputSchema>;

const Samples = (description: string) => Type.Array(Nullable(Type.Integer()), { description });

export const QueueHistorySchema = Type.Object({
  intervalMs: Type.Integer(),
  startAt: Type.Number({ description: 'The beginning of the first interval' }),
  recordedSince: Type.Number({
    description: 'When the leader began to record: at its last start or snapshot, not its election',
  }),
  backlog: Samples(
    'The highest of the samples, which are 10 s apart. Null if the interval was not recorded: it ended before `recordedSince`, or over 250 queues were active and this one was left out',
  ),
  meanWaitMs: Samples('Of the attempts that were assigned. Null if none was, or not recorded'),
  meanRunMs: Samples('Of the attempts that finished their task. Null if none did, or not recorded'),
});
/**
 * The backlog, wait and run time of a queue in each interval of `intervalMs`, from `startAt` (milliseconds
 * since 1970) on. `backlog` is null for an interval that was not recorded.
 */
export type QueueHistory = Static<typeof QueueHistorySchema>;

const QueueSummarySchema = Type.Object({
  total: Type.Integer(),
  late: Type.Integer({
    description: 'Queues in which a due task has waited for 30 s, or will because of a rate limit',
  }),
  pending: Type.Object(
    {
      backlog: Type.Integer({ description: 'Due, in queues that are not paused' }),
      paused: Type.Integer({ description: 'Due, in paused queues' }),
      delayed: Type.Integer({ description: 'Before their start time, in backoff, or suspended' }),
      blocked: Type.Integer({ description: 'Waiting for other tasks' }),
    },
    { description: 'The pending tasks of all queues. Each counts once' },
  ),
  delayed: Type.Object(
    { scheduled: Type.Integer(), backoff: Type.Integer(), suspended: Type.Integer() },
    { description: 'The tasks of `pending.delayed`, by their pending reason' },
  ),
  retrying: Type.Optional(
    Type.Object(
      {
        total: Type.Integer(),
        backoff: Type.Integer({ description: 'Those that are part of `delayed.backoff`' }),
      },
      { description: 'The tasks that wait for the next try after a failed attempt or step' },
    ),
  ),
  listed: Type.Array(QueueViewSchema, {
    description: 'The ten most urgent, the most urgent first',
  }),
});
export type QueueSummary = Static<typeof QueueSummarySchema>;

/**
 * The first page of the dashboard. The size of this response depends only on the number of nodes.
 * Times are milliseconds since 1970.
 */
export const OverviewSchema = Type.Object({
  at: Type.Number(),
  alerts: AlertsSchema,
  cluster: ClusterViewSchema,
  managers: Type.Union([Type.Array(ManagerViewSchema), Type.Null()], {
    description: 'As the leader knows them, or null if another manager responds',
  }),
  nodes: Type.Object(
    {
      ids: Type.Array(Type.String()),
      states: Type.String({
        description: 'One letter for each node: r for ready, d for draining, l for lost',
      }),
      tasks: Counts,
      utilization: Type.Array(Type.Integer(), {
        description: 'The highest usage of its cores, memory and slots, in per cent',
      }),
      degraded: Type.Optional(
        Type.Array(Type.String(), { description: 'Not a column: the ids of the degraded nodes' }),
      ),
    },
    { description: 'Columns, in the order of the ids' },
  ),
  finished: ThroughputSchema,
  queues: QueueSummarySchema,
});
export type Overview = Static<typeof OverviewSchema>;

const FailureCounts = Type.Array(Type.Object({ name: Type.String(), count: Type.Integer() }), {
  description: 'Most failures first',
});

/** Failed or retrying tasks with the same error, from one page. */
export const ErrorGroupViewSchema = Type.Object({
  fingerprint: Type.String({ description: 'Identifies the group, in every page' }),
  what: Type.String({ description: 'The handler, or the name of the program or image' }),
  kind: Type.Enum(['handler', 'exec', 'container', 'instance'], {
    description: 'What the newest task ran, or `instance` if it belongs to a service',
  }),
  error: Type.String({ description: '`sample`, with … for numbers, ids and quoted values' }),
  sample: Type.String({ description: 'The newest error on one line' }),
  stack: Type.String({ description: 'The newest error with its causes and stacks' }),
  errors: ErrorChainSchema,
  output: Type.String({ description: 'The last lines of the newest program' }),
  code: Type.Union([Type.String(), Type.Number(), Type.Null()], {
    description: 'The first code of the error or its causes, or a signal or exit code',
  }),
  status: Type.Union([Type.Integer(), Type.Null()], { description: 'An HTTP or SMTP status' }),
  frame: Type.Union([Type.String(), Type.Null()], {
    description: "The first frame in the user's code",
  }),
  count: Type.Integer(),
  firstSeenAt: Type.Number(),
  lastSeenAt: Type.Number(),
  queues: FailureCounts,
  nodes: FailureCounts,
  ids: Type.Array(Type.String(), { description: 'All of them, newest first' }),
  failedAt: Type.Array(Type.Number(), { description: 'When each of `ids` failed' }),
});

export const FailuresResponseSchema = Type.Object({
  groups: Type.Array(ErrorGroupViewSchema),
  cursor: Type.Union([Type.String(), Type.Null()]),
  lastScannedAt: Type.Union([Type.Number(), Type.Null()], {
    description: 'The end of the last task that was checked for this page',
  }),
});

/** The schemas for the dashboard's summaries: charts, the first page, and error groups. */

import { type Static, Type } from 'typebox';
import { AlertsSchema } from './alerts.ts';
import { ErrorChainSchema } from './attempts.ts';
import { ClusterViewSchema } from './cluster.ts';
import { Nullable } from './common.ts';
import { ManagerViewSchema } from './managers.ts';
import { QueueViewSchema } from './queues.ts';

const Counts = Type.Array(Type.Integer());

export const THROUGHPUT_RANGES = ['15m', '1h', '6h', '24h'] as const;
export type ThroughputRange = (typeof THROUGHPUT_RANGES)[number];

export const ThroughputSchema = Type.Object(
  {
    intervalMs: Type.Integer(),
    startAt: Type.Number({ description: 'The beginning of the first interval' }),
    completeSince: Type.Number({
      description:
        'The counts before this time may be too low. Either the manager was not running yet, or more than 250 queues were active and some of them were left out',
    }),
    succeeded: Counts,
    failed: Counts,
    cancelled: Counts,
    attempts: Type.Optional(
      Type.Object(
        { succeeded: Counts, failed: Counts },
        {
          description:
            'How many attempts ended, including failed tries and successful retries of steps',
        },
      ),
    ),
  },
  {
    description:
      'How many tasks finished in each interval, including tasks that have since been deleted',
  },
);
/**
 * How many tasks finished in each interval of `intervalMs`, from `startAt` (milliseconds since
 * 1970) on.
 */
export type Throughput = Static<typeof ThroughputSchema>;

const Samples = (description: string) => Type.Array(Nullable(Type.Integer()), { description });

export const QueueHistorySchema = Type.Object({
  intervalMs: Type.Integer(),
  startAt: Type.Number({ description: 'The beginning of the first interval' }),
  recordedSince: Type.Number({
    description:
      'When the leader began to record these figures. That is when it last started or installed a snapshot, which may be before it was elected',
  }),
  backlog: Samples(
    'The largest backlog in the interval, from samples that are taken every 10 seconds. It is null if the interval was not recorded, because it ended before `recordedSince`, or because more than 250 queues were active and this queue was left out',
  ),
  meanWaitMs: Samples(
    'The average wait of the attempts that were assigned in the interval. It is null if there were none, or if the interval was not recorded',
  ),
  meanRunMs: Samples(
    'The average run time of the attempts that finished their task in the interval. It is null if there were none, or if the interval was not recorded',
  ),
});
/**
 * The backlog, wait and run time of a queue in each interval of `intervalMs`, from `startAt`
 * (milliseconds since 1970) on. `backlog` is null for an interval that was not recorded.
 */
export type QueueHistory = Static<typeof QueueHistorySchema>;

const QueueSummarySchema = Type.Object({
  total: Type.Integer(),
  late: Type.Integer({
    description:
      'The queues in which a due task has waited for 30 seconds, or will wait that long because of a rate limit',
  }),
  pending: Type.Object(
    {
      backlog: Type.Integer({ description: 'Tasks that are due, in queues that are not paused' }),
      paused: Type.Integer({ description: 'Tasks that are due, but whose queue is paused' }),
      delayed: Type.Integer({
        description:
          'Tasks that are waiting for their start time, are in a backoff, or are suspended',
      }),
      blocked: Type.Integer({ description: 'Tasks that are waiting for other tasks' }),
    },
    {
      description:
        'The pending tasks of all queues. Each task is counted in exactly one of these fields',
    },
  ),
  delayed: Type.Object(
    { scheduled: Type.Integer(), backoff: Type.Integer(), suspended: Type.Integer() },
    { description: 'The tasks of `pending.delayed`, by their pending reason' },
  ),
  retrying: Type.Optional(
    Type.Object(
      {
        total: Type.Integer(),
        backoff: Type.Integer({
          description: 'How many of the retrying tasks are also counted in `delayed.backoff`',
        }),
      },
      { description: 'The tasks that wait for the next try after a failed attempt or step' },
    ),
  ),
  listed: Type.Array(QueueViewSchema, {
    description: 'The ten most urgent queues, in order of urgency',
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
  managers: Nullable(Type.Array(ManagerViewSchema), {
    description:
      'The managers as the leader knows them, or null if the response comes from another manager',
  }),
  nodes: Type.Object(
    {
      ids: Type.Array(Type.String()),
      states: Type.String({
        description: 'One letter for each node: r for ready, d for draining, l for lost',
      }),
      tasks: Counts,
      utilization: Type.Array(Type.Integer(), {
        description:
          'For each node, the usage of its cores, memory or slots in per cent, whichever is highest',
      }),
      degraded: Type.Optional(
        Type.Array(Type.String(), {
          description:
            'The ids of the degraded nodes. Unlike the other fields, this list does not have an entry for every node',
        }),
      ),
      crashing: Type.Optional(
        Type.Array(Type.String(), {
          description: 'The ids of the nodes whose workers keep crashing',
        }),
      ),
    },
    { description: 'The nodes as parallel lists, which all have the same order as `ids`' },
  ),
  finished: ThroughputSchema,
  queues: QueueSummarySchema,
});
export type Overview = Static<typeof OverviewSchema>;

const FailureCounts = Type.Array(Type.Object({ name: Type.String(), count: Type.Integer() }), {
  description: 'The counts are sorted so that the most failures come first',
});

/** Failed or retrying tasks with the same error, from one page. */
export const ErrorGroupViewSchema = Type.Object({
  fingerprint: Type.String({
    description: 'Identifies the error group. A group has the same fingerprint on every page',
  }),
  what: Type.String({ description: 'The handler, or the name of the program or image' }),
  kind: Type.Enum(['handler', 'exec', 'container', 'instance'], {
    description:
      'What the newest task of the group ran, or `instance` if that task belongs to a service',
  }),
  error: Type.String({
    description: 'The text of `sample`, with numbers, ids and quoted values replaced by …',
  }),
  sample: Type.String({ description: 'The newest error on one line' }),
  samples: Type.Array(Type.String(), {
    description: 'Up to three different errors of the group, beginning with `sample`',
  }),
  stack: Type.String({ description: 'The newest error with its causes and stacks' }),
  errors: ErrorChainSchema,
  output: Type.String({
    description: 'The last lines of output of the newest task, if it ran a program',
  }),
  code: Type.Union([Type.String(), Type.Number(), Type.Null()], {
    description:
      'The first code that the error or one of its causes has, or else the signal or exit code',
  }),
  status: Nullable(Type.Integer(), {
    description: 'The HTTP or SMTP status of the error',
  }),
  frame: Nullable(Type.String(), {
    description: 'The first stack frame that is in your own code',
  }),
  count: Type.Integer(),
  firstSeenAt: Type.Number(),
  lastSeenAt: Type.Number(),
  queues: FailureCounts,
  nodes: FailureCounts,
  ids: Type.Array(Type.String(), {
    description: 'The ids of all these failed tasks, newest first',
  }),
  failedAt: Type.Array(Type.Number(), { description: 'When each task in `ids` failed' }),
});

export const FailuresResponseSchema = Type.Object({
  groups: Type.Array(ErrorGroupViewSchema),
  cursor: Nullable(Type.String()),
  lastScannedAt: Nullable(Type.Number(), {
    description: 'The time at which the last task that was checked for this page ended',
  }),
});

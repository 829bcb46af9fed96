import { type Static, Type } from 'typebox';
import { FINISHED_STATES } from '../../model/model.js';
import { type Patch, QUEUE_PATCH, type QUEUE_ROWS } from '../../model/options/queue.js';
import { PENDING_REASONS, type QueueSettings } from '../../model/queue.js';
import { ClusterViewSchema } from './cluster.js';
import { Nullable } from './common.js';

const byName = <Name extends string, Value>(names: readonly Name[], get: (name: Name) => Value) =>
  Object.fromEntries(names.map((name) => [name, get(name)])) as Record<Name, Value>;

/** The settings of a queue in a request (docs/guides/queues.md). null means the default. */
export type QueueOptions = Patch<typeof QUEUE_ROWS>;
export const QueueOptionsSchema = Type.Unsafe<QueueOptions>(QUEUE_PATCH.schema);

const BottleneckSchema = Type.Object(
  {
    code: Type.Enum([
      'clusterPaused',
      'paused',
      'postponed',
      'concurrency',
      'rateLimit',
      'halted',
      'ordered',
      'perGroup',
      'capacity',
      'nodeSlowed',
      'noSuchNode',
    ]),
    detail: Type.String({ description: 'For people, such as "rate limit: 2 a second"' }),
    quotaSpentUntil: Type.Optional(
      Type.Number({
        description: 'With `rateLimit`: all starts of a long period are used until then',
      }),
    ),
  },
  {
    description:
      'Its pause, postponement or halted groups, or else what holds back most of its backlog',
  },
);
export type Bottleneck = Static<typeof BottleneckSchema>;

const QueueActivitySchema = Type.Object(
  {
    windowMs: Type.Integer({
      description: 'How far back it counts: four to five minutes, or less if the record is shorter',
    }),
    started: Type.Integer({ description: 'Attempts that were assigned' }),
    ...byName(FINISHED_STATES, () => Type.Integer()),
    perMinute: Type.Number({ description: 'Tasks that succeeded or failed, per minute' }),
    failureRate: Nullable(
      Type.Number({ description: 'failed / (succeeded + failed). Retried attempts do not count' }),
    ),
    failedAttempts: Type.Optional(
      Type.Integer({
        description:
          'Attempts that failed, timed out, were lost or were rejected, and failed tries of steps. Postponed ones do not count',
      }),
    ),
    attemptFailureRate: Type.Optional(
      Nullable(
        Type.Number({
          description:
            'failedAttempts as a share of themselves, the attempts that succeeded, and the retries of steps that succeeded',
        }),
      ),
    ),
    meanWaitMs: Nullable(Type.Integer({ description: 'From being due to being assigned' })),
    maxWaitMs: Nullable(Type.Integer()),
  },
  { description: 'What happened in the last minutes, whatever the retention' },
);
export type QueueActivityView = Static<typeof QueueActivitySchema>;

export const QueueViewSchema = Type.Object({
  name: Type.String(),
  settings: Type.Unsafe<QueueSettings>(QUEUE_PATCH.viewSchema),
  paused: Type.Boolean({ description: 'This queue or the whole cluster is paused' }),
  postponedUntil: Nullable(Type.Number({ description: 'A handler has postponed it until then' })),
  counts: ClusterViewSchema.properties.tasks,
  pendingReasons: Type.Object(
    byName(PENDING_REASONS, () => Type.Integer()),
    { description: 'They add up to counts.pending' },
  ),
  backlog: Type.Integer({
    description: 'Pending tasks that are due: paused + limit + capacity + nodeSlowed + noSuchNode',
  }),
  retrying: Type.Optional(
    Type.Integer({
      description:
        'Tasks that wait for the next try after a failed attempt or step. Each is also counted under its pending reason, or as running. Managers before 0.7.0 omit this',
    }),
  ),
  delayed: Type.Optional(
    Type.Integer({
      description: 'Tasks that wait for their start time or were postponed, without retrying ones',
    }),
  ),
  failingSince: Type.Optional(
    Type.Number({
      description: 'Only while nearly all of its attempts fail: when those failures began',
    }),
  ),
  oldestDueAgeMs: Type.Integer({
    description: 'The longest wait in the backlog, up to a second too high; 0 without a backlog',
  }),
  groups: Type.Integer({
    description: 'Groups with unfinished tasks, a postponement or a partly used rate limit',
  }),
  halted: Type.Optional(
    Type.Object(
      {
        groups: Type.Integer(),
        listed: Type.Array(
          Type.Object({ group: Type.String(), taskId: Type.String(), failed: Type.Integer() }),
          {
            description:
              'Up to 20 of them, each with the first of its failed tasks, and their number',
          },
        ),
      },
      { description: 'The groups that are halted at a failed task. Missing if there are none' },
    ),
  ),
  bottleneck: Type.Optional(Nullable(BottleneckSchema)),
  /** Only the leader counts it. */
  recent: Type.Optional(QueueActivitySchema),
});
/**
 * The settings, counts and recent activity of a queue. Durations are milliseconds, and times are
 * milliseconds since 1970.
 */
export type QueueView = Static<typeof QueueViewSchema>;

export const QueuesResponseSchema = Type.Object({
  queues: Type.Array(QueueViewSchema),
  cursor: Nullable(Type.String()),
  revision: Type.Integer(),
});

export const GROUP_ORDERS = ['wait', 'backlog'] as const;
export type GroupOrder = (typeof GROUP_ORDERS)[number];

const GroupViewSchema = Type.Object({
  name: Type.String({ description: 'Empty for the tasks of an ordered queue that have no group' }),
  running: Type.Integer({ description: 'Its tasks that are running or assigned to a node' }),
  pending: Type.Integer({ description: 'Its pending tasks, for any reason' }),
  backlog: Type.Integer({ description: 'Its pending tasks that are due' }),
  retrying: Type.Integer({ description: 'Its tasks that wait for a retry, as for a queue' }),
  oldestDueAgeMs: Type.Integer({
    description:
      'The longest wait among up to 1000 tasks from the front of its backlog; 0 without a backlog',
  }),
  bottleneck: Nullable(
    Type.Object(
      {
        code: Type.Enum(
          [
            'concurrency',
            'rateLimit',
            'postponed',
            'ordered',
            'halted',
            'noSuchNode',
            'queue',
            'turn',
          ],
          {
            description:
              'queue: a pause or limit of the whole queue. turn: only a free slot is missing. The others concern this group alone',
          },
        ),
        detail: Type.String({
          description: 'For people, such as "concurrency limit: 2 at a time"',
        }),
        taskId: Type.Optional(
          Type.String({
            description: 'With `ordered` and `halted`: the task that the others wait for',
          }),
        ),
      },
      { description: 'What holds back its backlog. Null if it has no backlog and is not halted' },
    ),
  ),
  runningTasks: Type.Array(Type.Object({ id: Type.String(), since: Type.Number() }), {
    description: 'Up to five of the tasks that occupy its limit, the longest running first',
  }),
});
/**
 * The unfinished tasks of one group in one queue, and what holds them back. Durations are
 * milliseconds, and times are milliseconds since 1970.
 */
export type GroupView = Static<typeof GroupViewSchema>;

export const GroupsResponseSchema = Type.Object({
  groups: Type.Array(GroupViewSchema),
  total: Type.Integer({ description: 'The number of all groups of the queue, as in its `groups`' }),
});

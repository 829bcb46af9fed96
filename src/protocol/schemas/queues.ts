/** The schemas for queues, and for the groups of tasks within a queue. */

import { type Static, Type } from 'typebox';
import { type Patch, QUEUE_PATCH, type QUEUE_ROWS } from '../../model/options/queue.ts';
import { PENDING_REASONS, type QueueSettings } from '../../model/queue.ts';
import { FINISHED_STATES } from '../../model/task.ts';
import { ClusterViewSchema } from './cluster.ts';
import { Closed, Nullable } from './common.ts';
import { QueueTimesSchema, SlowTaskSchema } from './task-times.ts';

const byName = <Name extends string, Value>(names: readonly Name[], get: (name: Name) => Value) =>
  Object.fromEntries(names.map((name) => [name, get(name)])) as Record<Name, Value>;

/** The settings of a queue in a request (docs/guides/queues.md). null means the default. */
export type QueueOptions = Patch<typeof QUEUE_ROWS>;
export const QueueOptionsSchema = Type.Unsafe<QueueOptions>(QUEUE_PATCH.schema);

/** The limits of one group in a request. null removes a limit, so that `perGroup` applies again. */
export type GroupLimitOptions = NonNullable<QueueOptions['perGroup']>;

const StarvedBySchema = Type.Object(
  {
    queue: Type.String(),
    running: Type.Integer({ description: 'How many tasks of that queue are in the way' }),
    runningElsewhere: Type.Optional(
      Type.Integer({
        description:
          'How many further tasks that queue runs, for example on other nodes. A limit would count those too. Missing if there are none',
      }),
    ),
    advisedConcurrency: Nullable(
      Type.Integer({
        description:
          'A concurrency limit for that queue that would leave room. It is null if that queue runs only one task, or has already been paused or limited to fewer tasks',
      }),
    ),
  },
  {
    description:
      'Another queue that uses far more than its share of the slots or other resources which the waiting tasks need. Only set with the code `capacity`, only when you get a single queue, and never for a queue outside your scope',
  },
);
export type StarvedBy = Static<typeof StarvedBySchema>;

const BottleneckSchema = Type.Object(
  {
    code: Type.Enum([
      'clusterPaused',
      'paused',
      'postponed',
      'concurrency',
      'rateLimit',
      'halted',
      'groupPaused',
      'ordered',
      'perGroup',
      'groupLimits',
      'groupPostponed',
      'handlerConcurrency',
      'capacity',
      'nodeSlowed',
      'noSuchNode',
    ]),
    detail: Type.String({
      description: 'A readable description, such as "rate limit: 2 a second"',
    }),
    limitedBy: Type.Optional(
      Type.String({
        description:
          'The queue whose pause, postponement or limit this is, if it is the queue in `settings.limitedBy`',
      }),
    ),
    starvedBy: Type.Optional(StarvedBySchema),
    quotaSpentUntil: Type.Optional(
      Type.Number({
        description:
          'If a rate limit with a long period has been used up, no task can start until this time. Only set with the code `rateLimit`',
      }),
    ),
  },
  {
    description:
      'What is holding the queue back. That is a pause, a postponement or halted groups if there are any, and otherwise the reason that applies to most of the backlog',
  },
);
export type Bottleneck = Static<typeof BottleneckSchema>;

const QueueActivitySchema = Type.Object(
  {
    windowMs: Type.Integer({
      description:
        'How far back these figures go. That is four to five minutes, or less if recording began more recently',
    }),
    started: Type.Integer({ description: 'How many attempts were assigned' }),
    ...byName(FINISHED_STATES, () => Type.Integer()),
    perMinute: Type.Number({ description: 'How many tasks succeeded or failed per minute' }),
    failureRate: Nullable(
      Type.Number({
        description:
          'The share of tasks that failed, which is failed / (succeeded + failed). An attempt that is followed by a retry does not count',
      }),
    ),
    failedAttempts: Type.Optional(
      Type.Integer({
        description:
          'How many attempts failed, timed out, were lost or were rejected, plus the failed tries of steps. Postponed attempts do not count',
      }),
    ),
    attemptFailureRate: Type.Optional(
      Nullable(
        Type.Number({
          description:
            'The share of attempts that failed. `failedAttempts` is divided by the sum of `failedAttempts`, the successful attempts and the successful retries of steps',
        }),
      ),
    ),
    meanWaitMs: Nullable(
      Type.Integer({
        description: 'The average time from when a task became due until it was assigned',
      }),
    ),
    maxWaitMs: Nullable(Type.Integer()),
  },
  {
    description:
      'What happened in the queue in the last few minutes, including tasks that have since been deleted',
  },
);
export type QueueActivityView = Static<typeof QueueActivitySchema>;

const SharedLimitSchema = Type.Object(
  {
    running: Type.Integer({
      description: 'How many tasks count towards the concurrency, in this queue and all sharers',
    }),
    startsPerMinute: Type.Number({
      description:
        'How many attempts all those queues have started per minute, in the last minute or since they became busy',
    }),
    quotaUsed: Nullable(
      Type.Integer({
        description: 'How many starts count towards the rate limit now, if that limit is a quota',
      }),
    ),
    backlog: Type.Integer({
      description: 'How many tasks are due in this queue and in the sharers in your scope',
    }),
  },
  {
    description:
      'How much of the limits of this queue is in use. Missing unless other queues name it in `limitedBy`',
  },
);
export type SharedLimitView = Static<typeof SharedLimitSchema>;

const SharerSchema = Type.Object({
  name: Type.String(),
  running: Type.Integer({ description: 'How many of its tasks are running or assigned to a node' }),
  startsPerMinute: Type.Number(),
  backlog: Type.Integer(),
  oldestDueAgeMs: Type.Integer(),
  bottleneck: Nullable(BottleneckSchema),
});
export type SharerView = Static<typeof SharerSchema>;

export const QueueViewSchema = Type.Object({
  name: Type.String(),
  settings: Type.Unsafe<QueueSettings>(QUEUE_PATCH.viewSchema),
  paused: Type.Boolean({
    description: 'Whether this queue, the queue in its `limitedBy` or the whole cluster is paused',
  }),
  postponedUntil: Nullable(
    Type.Number({
      description:
        'If a handler has postponed this queue or the queue in its `limitedBy`, no task will start until this time',
    }),
  ),
  counts: ClusterViewSchema.properties.tasks,
  pendingReasons: Type.Object(
    byName(PENDING_REASONS, () => Type.Integer()),
    {
      description:
        'The number of pending tasks for each reason. These numbers add up to `counts.pending`',
    },
  ),
  backlog: Type.Integer({
    description:
      'How many pending tasks are due. This is the sum of the reasons paused, limit, capacity, nodeSlowed and noSuchNode',
  }),
  retrying: Type.Optional(
    Type.Integer({
      description:
        'Tasks that wait for the next try after a failed attempt or step. Each is also counted under its pending reason, or as running',
    }),
  ),
  delayed: Type.Optional(
    Type.Integer({
      description:
        'How many tasks are waiting for their start time or were postponed. Retrying tasks are not included',
    }),
  ),
  failingSince: Type.Optional(
    Type.Number({
      description:
        'If nearly all attempts in the queue are failing, this is when the failures began',
    }),
  ),
  oldestDueAgeMs: Type.Integer({
    description:
      'How long the oldest task in the backlog has been waiting, or 0 if there is no backlog. The tasks of paused groups are left out. The figure can be up to a second too high',
  }),
  groups: Type.Integer({
    description:
      'How many groups have unfinished tasks, a pause, a postponement, or a rate limit that is partly used up. The groups of sharers count too, if this queue limits or pauses them',
  }),
  halted: Type.Optional(
    Type.Object(
      {
        groups: Type.Integer(),
        listed: Type.Array(
          Type.Object({ group: Type.String(), taskId: Type.String(), failed: Type.Integer() }),
          {
            description:
              'Up to 20 of the halted groups, each with its first failed task and the number of its failed tasks',
          },
        ),
      },
      { description: 'The groups that are halted at a failed task. Missing if there are none' },
    ),
  ),
  pausedGroups: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'The names of all paused groups, sorted. A group that is paused in the queue in `limitedBy` is included if this queue has that group too. Missing if there are none',
    }),
  ),
  sharers: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'The queues in your scope that name this queue in `limitedBy`, sorted. Only the response for getting a single queue has this field, and it is missing if there are none',
    }),
  ),
  sharerFigures: Type.Optional(
    Type.Array(SharerSchema, {
      description: 'The figures of up to 100 of the `sharers`, starting with the largest backlog',
    }),
  ),
  sharedLimit: Type.Optional(SharedLimitSchema),
  bottleneck: Type.Optional(Nullable(BottleneckSchema)),
  estimate: Type.Optional(
    Type.Object(
      {
        perMinute: Type.Number({
          description:
            'How many tasks succeeded or failed per minute since the queue began to work on its backlog, but at most in the last five minutes',
        }),
        remainingMs: Type.Integer({
          description:
            'When the due and running tasks will have ended at that rate, if no other task is added',
        }),
      },
      {
        description:
          'Missing if the queue has no backlog that can start, and in the first seconds of a backlog',
      },
    ),
  ),
  /** Only the leader counts the recent activity. */
  recent: Type.Optional(QueueActivitySchema),
  times: Type.Optional(QueueTimesSchema),
  slowest: Type.Optional(
    Type.Array(SlowTaskSchema, {
      description:
        'Of the tasks that finished in the last 10 to 15 minutes, the ten that ran longest, even if they have been deleted since. Only the response for getting a single queue has this field',
    }),
  ),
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

export const GroupBodySchema = Closed({
  group: Type.String({ minLength: 1, maxLength: 128, description: 'The name of the group' }),
});

export const GroupViewSchema = Type.Object({
  name: Type.String({
    description:
      'The name of the group. It is empty for the tasks of an ordered queue that have no group',
  }),
  pausedAt: Type.Optional(
    Type.Number({ description: 'When the group was paused. Missing if the group is not paused' }),
  ),
  running: Type.Integer({
    description:
      "How many of the group's tasks are running or assigned to a node. In a shared queue, all figures include the sharers in your scope whose group it limits or pauses",
  }),
  pending: Type.Integer({
    description: "How many of the group's tasks are pending, for any reason",
  }),
  backlog: Type.Integer({ description: "How many of the group's pending tasks are due" }),
  retrying: Type.Integer({
    description:
      "How many of the group's tasks are waiting for a retry after a failed attempt or step",
  }),
  oldestDueAgeMs: Type.Integer({
    description:
      "The longest wait among the first 1000 tasks of the group's backlog, or 0 if there is no backlog",
  }),
  bottleneck: Nullable(
    Type.Object(
      {
        code: Type.Enum(
          [
            'paused',
            'concurrency',
            'rateLimit',
            'postponed',
            'ordered',
            'halted',
            'handlerConcurrency',
            'noSuchNode',
            'queue',
            'turn',
          ],
          {
            description:
              '`queue` means that the whole queue is paused or at a limit, which may be a shared limit. `handlerConcurrency` is the limit of a handler on each worker. `turn` means that the group is only waiting for a free slot. All other codes are about this group',
          },
        ),
        detail: Type.String({
          description: 'A readable description, such as "concurrency limit: 2 at a time"',
        }),
        limitedBy: Type.Optional(
          Type.String({
            description:
              'The other queue that has this pause or limit for the group: the queue in `settings.limitedBy`, or a sharer of this queue',
          }),
        ),
        taskId: Type.Optional(
          Type.String({
            description:
              'The task that the rest of the group is waiting for. Only set with the codes `ordered` and `halted`',
          }),
        ),
      },
      {
        description:
          "What is holding back the group's backlog. It is null if the group has no backlog, and is neither paused nor halted",
      },
    ),
  ),
  runningTasks: Type.Array(Type.Object({ id: Type.String(), since: Type.Number() }), {
    description:
      "Up to five of the tasks that count towards the group's limit, starting with the task that has run the longest",
  }),
});
/**
 * The unfinished tasks of one group in one queue, and what holds them back. Durations are
 * milliseconds, and times are milliseconds since 1970.
 */
export type GroupView = Static<typeof GroupViewSchema>;

export const GroupsResponseSchema = Type.Object({
  groups: Type.Array(GroupViewSchema),
  total: Type.Integer({
    description:
      "How many groups the queue has in all. This is the same number as the queue's `groups`",
  }),
});

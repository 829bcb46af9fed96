/**
 * The schemas for submitting, showing and changing tasks. The options of a task, such as `timeout`,
 * are defined as rows in model/options/, from which `requestFields` and `viewFields` derive
 * schemas.
 *
 * An *epoch* is a number that identifies one attempt in the whole cluster. A *revision* numbers the
 * changes of the cluster's state.
 */

import { type Static, Type } from 'typebox';
import { CONSTRAINT, REQUEST_ROWS, TASK_ROWS } from '../../model/options/task.ts';
import { PENDING_REASONS, type PendingReason } from '../../model/queue.ts';
import { INTERNAL, PREVIEW } from '../../model/stability.ts';
import { MAX_ERROR_DETAILS_CHARS, VIEW_KINDS } from '../../model/steps/history.ts';
import { MAX_NAME_CHARS } from '../../model/steps/names.ts';
import { UNDO_STATES } from '../../model/steps/undo.ts';
import {
  ATTEMPT_OUTCOMES,
  CONDITIONS,
  type SerializedError,
  TASK_STATES,
  type TaskStatus,
} from '../../model/task.ts';
import { KIND_FILTERS, TASK_KINDS } from '../../model/tasks/kind.ts';
import { MAX_TIME_MARKS } from '../../model/tasks/output-times.ts';
import { MAX_DEPENDENCIES } from '../../model/workflow.ts';
import { PARAMETER_PATTERN } from '../../model/workflow-parameters.ts';
import {
  Closed,
  closed,
  Duration,
  FieldProblemFields,
  Id,
  Nullable,
  ReadonlyList,
  RequestId,
  Time,
} from './common.ts';
import { requestFields, viewFields } from './options.ts';
import { BrotliPayloadSchema, PAYLOAD_FIELDS, RunSchema } from './run.ts';

/** Exported so that OpenAPI has it as a named schema. */
export const ConstraintSchema = Type.Unsafe(CONSTRAINT.schema);

const ConditionSchema = Type.Enum(CONDITIONS);
export const DependsOn = Type.Array(
  Type.Union([
    Id,
    Closed({
      id: Id,
      on: Type.Optional(ConditionSchema),
      results: Type.Optional(
        Type.Boolean({
          description: 'With false, the result of this dependency is not passed to the task',
        }),
      ),
    }),
  ]),
  {
    maxItems: MAX_DEPENDENCIES,
    description:
      'The tasks, workflows or arrays that must end before this task starts. If you give only an id, that dependency must succeed',
  },
);
export const DependencyViewSchema = Type.Object({
  id: Type.String(),
  on: ConditionSchema,
  results: Type.Optional(Type.Boolean()),
});
const ArrayIndex = Type.Integer({ minimum: 0, maximum: 2 ** 31 - 1 });
/** The names of parameters or of a matrix, with their values. */
export const ParameterMap = <Value extends Type.TSchema>(value: Value, description: string) =>
  Type.Unsafe<{ readonly [name: string]: Static<Value> }>(
    Type.Record(Type.String({ pattern: PARAMETER_PATTERN }), value, {
      ...closed,
      maxProperties: 64,
      description,
    }),
  );
export const ParameterValue = Type.String({ maxLength: 1024, pattern: '^[^\\x00]*$' });
const ArraySchema = Type.Object(
  {
    from: Type.Optional(ArrayIndex),
    to: Type.Optional(ArrayIndex),
    inputs: Type.Optional(
      ReadonlyList(Type.Unknown(), {
        description:
          'One input for each element. A handler gets it as its input, and a program gets it in QUORATE_ARRAY_INPUT',
      }),
    ),
    payloads: Type.Optional(
      Type.Array(BrotliPayloadSchema, {
        description:
          'The inputs of a handler in serialized form, which you can give instead of `inputs`',
      }),
    ),
    matrix: Type.Optional(
      ParameterMap(
        ReadonlyList(ParameterValue, { maxItems: 256 }),
        'The possible values of each parameter. The array gets one element for each combination',
      ),
    ),
    maxParallel: Type.Optional(Type.Integer({ minimum: 1, maximum: 2 ** 31 - 1 })),
  },
  {
    ...closed,
    description:
      'Runs the task many times, as an array of tasks with the ids ID:INDEX. There is one element for each index from `from` to `to` (inclusive), for each entry of `inputs`, or for each combination in `matrix`',
  },
);

/** A task to submit. Everything but `run` has a default; the default id is a new UUID v7. */
export const TaskRequestSchema = Closed({
  id: Type.Optional(Id),
  run: RunSchema,
  ...requestFields(REQUEST_ROWS),
  dependsOn: Type.Optional(DependsOn),
  array: Type.Optional(ArraySchema),
  failFast: Type.Optional(
    Type.Boolean({
      description:
        'When one task of the array or workflow fails, the remaining tasks are cancelled',
    }),
  ),
  archive: Type.Optional(
    Type.String({
      ...PREVIEW,
      description:
        'A tar.gz of at most 8 MiB, in base64. Each attempt of a program or container gets its own copy of these files as its working directory. `packFiles` in the SDK and `--send` make such an archive',
    }),
  ),
});
/**
 * A task to submit. All but `run` is optional. A duration is milliseconds, or a string like
 * `'1h30m'`.
 */
export type TaskRequest = Static<typeof TaskRequestSchema>;

export const CallerId = Type.Optional({
  ...Id,
  description:
    'A random id that stays the same when you repeat this request. Send it if you may later cancel the task with `unlessJoined`. Any submit with another `callerId`, or with none, joins the task',
} as typeof Id);
export const IsCreator = Type.Optional(
  Type.Boolean({
    description:
      "True if the task is unfinished, and was created with this request's `callerId`. Absent otherwise",
  }),
);
export const SubmitRequestSchema = Closed({ ...TaskRequestSchema.properties, callerId: CallerId });
export type SubmitRequest = Static<typeof SubmitRequestSchema>;

export const RerunBodySchema = Closed({
  id: Type.Optional({
    ...Id,
    description: 'The id of the copy. Default: a new UUID v7',
  } as typeof Id),
});

export const TaskUpdateSchema = Closed({
  priority: Type.Optional(Type.Unsafe<number>(TASK_ROWS.priority.schema)),
  runAt: Type.Optional(
    Time(
      "The new start time, or `now`. It replaces the task's `runAt`, its `delay` and any current backoff",
    ),
  ),
});
/** The changes of a pending task: its `priority`, its `runAt`, or both. */
export type TaskUpdate = Static<typeof TaskUpdateSchema>;

export const TaskStateSchema = Type.Enum(TASK_STATES);

export const TaskCountsSchema = Type.Object({
  total: Type.Integer(),
  counts: Type.Object({
    pending: Type.Integer(),
    assigned: Type.Integer(),
    running: Type.Integer(),
    succeeded: Type.Integer(),
    failed: Type.Integer(),
    cancelled: Type.Integer(),
  }),
});
/** How many tasks match a filter, in all and in each state. */
export type TaskCounts = Static<typeof TaskCountsSchema>;

export const AttemptOutcomeSchema = Type.Enum(ATTEMPT_OUTCOMES);

const Position = Nullable(Type.Integer({ minimum: 0, maximum: 2 ** 31 - 1 }));
const StackFrameSchema = Type.Object({
  functionName: Type.String({
    maxLength: 2048,
    description: 'The name of the function, or empty for an anonymous function',
  }),
  file: Type.String({ maxLength: 2048 }),
  line: Position,
  column: Position,
  isUser: Type.Boolean({
    description: 'Whether the frame is in your own code, as opposed to the runtime or a library',
  }),
});
const ErrorFields = {
  name: Type.String({ maxLength: 1024 }),
  message: Type.String({ maxLength: 8192 }),
  code: Type.Union([Type.String({ maxLength: 1024 }), Type.Number(), Type.Null()]),
  status: Type.Optional(
    Type.Integer({
      minimum: 100,
      maximum: 599,
      description: 'The HTTP or SMTP status of the error',
    }),
  ),
  frames: Type.Optional(
    Type.Array(StackFrameSchema, {
      maxItems: 256,
      description: 'The stack trace, with the innermost call first',
    }),
  ),
};
export const ErrorChainSchema = Type.Unsafe<readonly SerializedError[]>(
  Type.Array(
    Type.Object({
      ...ErrorFields,
      details: Type.Optional(
        Type.String({
          maxLength: MAX_ERROR_DETAILS_CHARS,
          description:
            "The fields of a child task's error, in the form that the parent's worker reads",
        }),
      ),
      members: Type.Optional(
        Type.Array(Type.Object(ErrorFields), {
          maxItems: 10,
          description: 'The errors that an AggregateError contains',
        }),
      ),
    }),
    { maxItems: 10, description: 'The thrown error, followed by its chain of causes' },
  ),
);

export const AttemptSchema = Type.Object({
  attempt: Type.Integer(),
  epoch: Type.Integer(),
  nodeId: Type.String(),
  assignedAt: Type.Number(),
  startedAt: Nullable(Type.Number()),
  finishedAt: Nullable(Type.Number()),
  outcome: Nullable(AttemptOutcomeSchema),
  reason: Nullable(Type.String()),
  errors: ErrorChainSchema,
});

/** A value of 1 MiB has at most 39,000 dates, each of which takes at most two characters here. */
export const DateRunsSchema = Type.String({
  ...INTERNAL,
  maxLength: 80_000,
  pattern: '^[0-9,]+$',
  description: 'Which strings of the value were dates',
});

export const AttemptResultSchema = Type.Object({
  exitCode: Nullable(Type.Integer({ minimum: -1, maximum: 255 })),
  signal: Nullable(Type.String({ maxLength: 32 })),
  output: Type.String({ maxLength: 262_144 }),
  outputTruncated: Type.Boolean(),
  stdoutMasked: Type.Boolean({
    description:
      'Whether the worker has masked a secret in stdout, or may have done so before it was restarted',
  }),
  outputHasGap: Type.Boolean({
    description: "Whether the worker may have missed or repeated a part of a container's output",
  }),
  /** How many earlier bytes were dropped from the beginning of `output`. */
  outputOffset: Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }),
  /** The byte lengths of the alternating parts of stdout and stderr. Empty if all is stdout. */
  outputSegments: ReadonlyList(Type.Integer({ minimum: 0, maximum: 262_144 }), {
    maxItems: 10_000,
  }),
  /** The exact bytes if they are not UTF-8. The limit is the length of 262,144 bytes in base64. */
  outputBase64: Nullable(Type.String({ maxLength: 349_528 })),
  outputTimes: Type.Optional(
    ReadonlyList(Type.Integer({ minimum: -(2 ** 45), maximum: 2 ** 45 }), {
      maxItems: 2 * MAX_TIME_MARKS,
      description:
        'When the lines of the output arrived, as pairs of numbers: the bytes and the milliseconds since the pair before. The first pair counts from the beginning of the output and from 1970. Missing if no times were recorded',
    }),
  ),
  files: Type.Optional(
    Type.Object(
      {
        count: Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }),
        bytes: Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }),
        sha256: Type.String({ pattern: '^[0-9a-f]{64}$' }),
      },
      {
        ...PREVIEW,
        description:
          'The number of files that the task has collected, and the size and checksum of their tar archive',
      },
    ),
  ),
  value: Type.Unknown(),
  ...PAYLOAD_FIELDS,
  error: Nullable(Type.String({ maxLength: 65_536 })),
  errors: ErrorChainSchema,
  nonRetryable: Type.Boolean(),
});

/**
 * The result for each submitted task. `existing` means that the task was submitted before. `error`
 * is set if the task was rejected, which does not affect the other tasks.
 */
export const SubmitResultSchema = Type.Object({
  id: Type.String(),
  state: Nullable(TaskStateSchema),
  existing: Type.Boolean(),
  isCreator: IsCreator,
  revision: Type.Integer(),
  error: Nullable(
    Type.Object({
      code: Type.String(),
      detail: Type.String(),
      retryAfterMs: Type.Optional(
        Type.Integer({ description: 'After how long the same submit may succeed' }),
      ),
      ...FieldProblemFields,
    }),
  ),
  /** Only with `wait`, if the task has finished and the response is not too large yet. */
  result: Type.Optional(AttemptResultSchema),
});
/**
 * The outcome of one submitted task. `existing` means that the task was submitted before, or that
 * another task holds its unique key, in which case `id` is the id of that other task. `error` is
 * null unless the task was rejected.
 */
export type SubmitResult = Static<typeof SubmitResultSchema>;
export const SubmitTasksResponseSchema = Type.Object({
  results: Type.Array(SubmitResultSchema),
  acceptsZstd: Type.Optional(
    Type.Boolean({
      ...INTERNAL,
      description: 'True if an input used Brotli, although the cluster accepts zstd',
    }),
  ),
});

export const ProgressSchema = Type.Object({
  fraction: Nullable(Type.Number({ minimum: 0, maximum: 1 })),
  message: Nullable(Type.String({ maxLength: 1024 })),
  data: Type.Optional(Type.Unknown({ description: 'Any JSON value of at most 16 KiB' })),
});

const PendingReasonSchema = Type.Unsafe<PendingReason | null>(
  Nullable(
    Type.Enum([...PENDING_REASONS], {
      description:
        "Why a pending task has not started. The reason can change while the task's revision stays the same",
    }),
  ),
);

const TaskKindSchema = Type.Enum(TASK_KINDS, {
  description:
    "A `job` is work that was submitted. A `workflow` represents a whole workflow or array. An `instance` is a replica of a service. A `rollout` task is a service's preflight or `beforeRollout` task. A `backup` task backs up or restores a volume",
});
export const KindFilterSchema = Type.Optional(
  Type.Enum(KIND_FILTERS, { description: 'Selects the tasks of this kind. Default: job' }),
);

export const PreemptorSchema = Nullable(
  Type.Object(
    { taskId: Type.String(), queue: Type.String(), serviceId: Nullable(Type.String()) },
    {
      description: 'The task or replica that needed the room, or null if your token may not see it',
    },
  ),
);

export const TaskViewFields = {
  id: Type.String(),
  state: TaskStateSchema,
  kind: TaskKindSchema,
  pendingReason: PendingReasonSchema,
  run: Type.Unknown(),
  ...viewFields(TASK_ROWS),
  attempt: Type.Integer(),
  epoch: Type.Integer(),
  nodeId: Nullable(Type.String()),
  lostAttempts: Type.Integer({
    description: 'How many attempts were lost. They do not count towards `maxAttempts`',
  }),
  cancelRequested: Type.Boolean(),
  deadlineMissed: Type.Boolean({
    ...INTERNAL,
    description: 'Whether the task is being stopped because it has missed its deadline',
  }),
  evicted: Type.Boolean({
    ...INTERNAL,
    description:
      'Whether the task is being stopped because of a drain of its node, or because of preemption',
  }),
  revocation: Nullable(
    Type.Object(
      {
        outcome: AttemptOutcomeSchema,
        reason: Nullable(Type.String()),
        nonRetryable: Type.Boolean(),
      },
      {
        description:
          'Set while an exclusive attempt has been given up, but its lease has not run out yet. It says how the attempt will end',
      },
    ),
    INTERNAL,
  ),
  rejections: Type.Unsafe<TaskStatus['rejections']>(
    Type.Array(Type.Object({ nodeId: Type.String(), variant: Nullable(Type.String()) }), {
      ...INTERNAL,
      description: 'The nodes that were unable to run the task',
    }),
  ),
  stuckAt: Type.Number({
    ...INTERNAL,
    description:
      "If the task's code is still running after its stop timeout, this is when that was noticed. Otherwise it is 0",
  }),
  replacedBy: Nullable(
    Type.String({
      description:
        'The newer task with the same unique key that has replaced and cancelled this task',
    }),
  ),
  /** When the wait before the next attempt ends, or 0 if there is no such wait. */
  backoffUntil: Type.Number(),
  /** A task that may have killed its worker runs alone until this time. It is 0 for other tasks. */
  quarantinedUntil: Type.Number(INTERNAL),
  submittedAt: Type.Number(),
  retriedAt: Type.Number({
    description:
      'When the task was last retried after it had finished, or 0 if it never was. Only the attempts since then count',
  }),
  finishedAt: Nullable(Type.Number()),
  revision: Type.Integer(),
  submittedRevision: Type.Integer(INTERNAL),
  progress: Nullable(ProgressSchema),
  attempts: Type.Array(AttemptSchema),
  result: Nullable(AttemptResultSchema),
};
/**
 * The fields that a task's view only has if they apply to that task. The export lets the build find
 * their descriptions.
 */
export const OptionalViewFieldsSchema = Type.Partial(
  Type.Object({
    retrying: Type.Object(
      {
        step: Nullable(
          Type.String({
            description: 'The name of the step that has failed, if the failure was in a step',
          }),
        ),
        error: Type.String(),
        failedAt: Type.Number(),
      },
      {
        description: "The task's latest failure. Only set while the task is waiting for a retry",
      },
    ),
    undo: Type.Enum(UNDO_STATES, {
      ...PREVIEW,
      description:
        "Only set if the task's steps have an `undo`, and the task has failed or was cancelled. `running` means that the task is being undone, and `done` that it has been undone. `outstanding` means that the task has ended, although an `undo` has not run or has failed",
    }),
    undoHeldBy: Type.String({
      ...PREVIEW,
      description:
        'Only set if the undoing is outstanding because this descendant has passed an irreversible step, or has not been undone itself. A cancel begins the undoing all the same',
    }),
    dependsOn: Type.Array(DependencyViewSchema),
    workflowId: Type.String({ description: 'The workflow or array that the task belongs to' }),
    parentId: Type.String({
      description:
        'For a child, and for the workflow that holds the children of one call: the task whose handler has started them',
    }),
    subtasks: Type.Object(
      {
        total: Type.Integer(),
        ended: Type.Integer(),
        failed: Type.Integer({ description: 'How many of the ended tasks have failed' }),
      },
      {
        description:
          "How far a workflow, array or parent has come. For a parent, it counts the children of the `runChildren` calls that have not ended. An array inside a workflow counts as one task. The counts can change while the task's revision stays the same",
      },
    ),
    serviceId: Type.String({
      ...PREVIEW,
      description:
        'The service that the task belongs to, if the task is an instance or a `beforeRollout` task',
    }),
    scheduleId: Type.String({ description: 'The schedule that has submitted the task' }),
    startedBy: Type.String({
      description:
        "The name of the token that has started this run of a schedule by hand. `submittedBy` stays the schedule's token, whose rights the run has",
    }),
    canChange: Type.Boolean({
      ...INTERNAL,
      description: 'Whether the caller may cancel and retry this workflow or array',
    }),
    preemption: Type.Object(
      {
        by: PreemptorSchema,
        epoch: Type.Integer({ description: 'The attempt that was told to stop' }),
        count: Type.Integer({
          description:
            'How often the task has been preempted. After 3 times, it will not be preempted again',
        }),
      },
      {
        description:
          'The last time that the task was stopped to make room for other work, if that has ever happened',
      },
    ),
    causedBy: Type.String({
      description:
        'If the task has ended because of another task, this is the task that was the root cause',
    }),
    joined: Type.String({
      description:
        "The task that held this task's unique key. This task ends in the same way as that task",
    }),
  }),
);
/**
 * A task with all its options, its last attempts and its result. Durations are milliseconds, and
 * times are milliseconds since 1970.
 */
export type TaskView = {
  // Spelled out, because TypeBox's own type for this many fields is too deep for the compiler.
  [Name in keyof typeof TaskViewFields]: Static<(typeof TaskViewFields)[Name]>;
} & Static<typeof OptionalViewFieldsSchema>;
const ALL_VIEW_FIELDS: Type.TProperties = {
  ...TaskViewFields,
  ...OptionalViewFieldsSchema.properties,
};
export const TaskViewSchema = Type.Unsafe<TaskView>(Type.Object(ALL_VIEW_FIELDS));

const TaskRejectionSchema = Type.Object({
  id: Type.String(),
  code: Type.String(),
  detail: Type.String(),
});
export type TaskRejection = Static<typeof TaskRejectionSchema>;

/**
 * A task after its retry. `dependents` has the ids of up to 1000 tasks that had ended because of
 * it. If those tasks were to be retried too, `rejectedDependents` has the first 100 that were not.
 */
export type RetriedTask = TaskView & {
  dependents?: string[];
  rejectedDependents?: TaskRejection[];
};
export const RetriedTaskSchema = Type.Unsafe<RetriedTask>(
  Type.Object({
    ...ALL_VIEW_FIELDS,
    dependents: Type.Optional(
      Type.Array(Type.String(), {
        description:
          'Up to 1000 tasks that had ended because of this task, or because of the same root cause',
      }),
    ),
    rejectedDependents: Type.Optional(
      Type.Array(TaskRejectionSchema, {
        description: 'With `dependents=retry`: the first 100 dependents that could not be retried',
      }),
    ),
  }),
);

export const CheckpointName = Type.String({ minLength: 1, maxLength: MAX_NAME_CHARS });
const CheckpointViewSchema = Type.Object({
  kind: Type.Enum(VIEW_KINDS, {
    description:
      'The kind of entry. A `failure` is a step that has failed for good. A `backoff` is a failed try of a step, with the wait for the next try. A `wait` waits for the signal with this name. A `value` was set with `setCheckpoint`. A `signal` has arrived, but no wait has taken it yet',
  }),
  name: Type.String(),
  createdAt: Type.Number(),
  until: Nullable(Type.Number({ description: 'When a sleep or wait ends at the latest' })),
  endedAt: Nullable(
    Type.Number({
      description: 'When the entry ended, or null while the handler is still waiting for it',
    }),
  ),
  workflowId: Nullable(Type.String({ description: 'The workflow that holds the children' })),
  tries: Nullable(Type.Integer({ description: 'How often a step has been tried so far' })),
  elapsedMs: Type.Integer({
    description: 'For a step, how long its body ran before `createdAt`. For other kinds, this is 0',
  }),
  wasAborted: Type.Optional(
    Type.Boolean({
      description:
        'True for a step that returned after a cancel had aborted its signal, so that its value may be incomplete',
    }),
  ),
  error: Nullable(Type.String({ description: 'Why a step, a wait or the children have failed' })),
  value: Type.Unknown(),
  ...PAYLOAD_FIELDS,
});
/** A step, wait, signal or value of a handler's task. Times are milliseconds since 1970. */
export type CheckpointView = Static<typeof CheckpointViewSchema>;
export const CheckpointsSchema = Type.Object({
  checkpoints: Type.Array(CheckpointViewSchema),
  open: Type.Array(CheckpointViewSchema, {
    description: 'The newest 100 waits that have not ended',
  }),
  steps: Type.Integer({ description: 'How many steps have finished' }),
  cursor: Nullable(Type.String({ description: 'The cursor for the page before this page' })),
});
export const SignalBodySchema = Closed({
  name: CheckpointName,
  requestId: RequestId,
  value: Type.Optional(Type.Unknown()),
  ...PAYLOAD_FIELDS,
  payload: Type.Optional(BrotliPayloadSchema),
});

export const BulkProgressSchema = Type.Object({
  isSearching: Type.Boolean({
    description: 'Whether the search is still going on, in which case `total` may still grow',
  }),
  found: Type.Record(Type.String(), Type.Integer(), {
    description:
      'What the latest search has found. Jobs are counted by state, and other tasks by kind',
  }),
  total: Type.Integer({ description: 'How many tasks are selected' }),
  changed: Type.Integer({
    description: 'How many tasks have been changed in all calls so far',
  }),
  descendants: Type.Optional(
    Type.Integer({
      description:
        'Only in a delete, once the search has ended: how many members, children and further descendants go with the selected tasks. Workflows, and tasks that are selected themselves, are not counted',
    }),
  ),
  rejectedCount: Type.Integer(),
  rejected: Type.Array(TaskRejectionSchema, {
    description: 'The first 100 tasks that could not be changed',
  }),
  leftOut: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'Only in a dry run of a retry or a delete: the ids of all tasks that will be left out, such as a task that has undone its work, or a child for which an ancestor no longer waits. These tasks also count as rejected',
    }),
  ),
  cursor: Nullable(
    Type.String({
      description:
        'Repeat the request with this cursor to continue. It is null when nothing is left to do',
    }),
  ),
});
/** How far a change by filter has come. */
export type BulkProgress = Static<typeof BulkProgressSchema>;

export const DeleteTaskResponseSchema = Type.Object({
  revision: Type.Integer(),
  descendants: Type.Optional(
    Type.Integer({
      description:
        'How many members, children and further descendants this request has deleted, without workflows. To count them beforehand, send the id to `POST /v1/tasks/delete` with `dryRun`',
    }),
  ),
});

export const NamedRetrySchema = Type.Union([
  Type.Object({ state: TaskStateSchema, dependents: Type.Array(Type.String()) }),
  Type.Object({ code: Type.String(), detail: Type.String() }),
]);
/** The state of a task after its retry and the tasks that had ended because of it, or an error. */
export type NamedRetry = Static<typeof NamedRetrySchema>;

export const PurgeBodySchema = Closed({
  olderThan: Duration('olderThan', 'Deletes only the tasks that finished at least this long ago'),
  kind: KindFilterSchema,
  queue: Type.Optional(Id),
  state: Type.Optional(Type.Enum(['succeeded', 'failed', 'cancelled'])),
});
/** Limits a purge to one queue, or to tasks that ended in one state. */
export type PurgeFilter = Omit<Static<typeof PurgeBodySchema>, 'olderThan'>;
export const PurgeResponseSchema = Type.Object({ purged: Type.Integer(), more: Type.Boolean() });

export const ExplanationSchema = Type.Object({
  id: Type.String(),
  state: TaskStateSchema,
  /** A sentence for people. */
  summary: Type.String(),
  /** What would unblock the task, one sentence each. */
  unblock: Type.Array(Type.String()),
  pendingReason: PendingReasonSchema,
  waitsFor: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'The chain of tasks that this task is waiting for. Of a long chain, you get the first nine tasks and the last task',
    }),
  ),
  facts: Type.Array(Type.String(), {
    description:
      'The information in `position`, `competing`, `reservation` and `recentWaits`, written as sentences',
  }),
  position: Nullable(
    Type.Integer({
      description:
        "The task's position, starting at 1, among the due tasks of its queue that could use the same nodes. If several groups take turns, this is an estimate. It is null if the task is not due, or if no node could run it",
    }),
  ),
  competing: Type.Array(
    Type.Object({
      queue: Nullable(
        Type.String({
          description:
            'The name of the queue. After the first ten queues, one entry with null sums up all the others',
        }),
      ),
      running: Type.Integer(),
      pending: Type.Integer(),
      maxPriority: Nullable(
        Type.Integer({ description: 'The highest priority among the pending tasks' }),
      ),
    }),
    {
      description:
        'The other tasks that are using, or waiting for, the nodes that could run this task',
    },
  ),
  reservation: Nullable(
    Type.Object(
      {
        nodeId: Type.String(),
        taskId: Nullable(
          Type.String({
            description:
              'The task for which the node is reserved, or null if the caller may not see that task',
          }),
        ),
        kind: TaskKindSchema,
        priority: Type.Integer(),
      },
      {
        description:
          "The task's own reservation of a node. If it has none, this is another task's reservation that keeps this task off a node",
      },
    ),
  ),
  recentWaits: Nullable(
    Type.Object(
      { count: Type.Integer(), meanMs: Type.Number(), maxMs: Type.Number() },
      {
        description:
          "How long attempts in the task's queue have waited during the last five minutes",
      },
    ),
  ),
  nodes: Type.Array(
    Type.Object({
      nodeId: Type.String(),
      fits: Type.Boolean(),
      reasons: Type.Array(Type.Object({ code: Type.String(), detail: Type.String() })),
    }),
  ),
});
/** Why a task does or does not run, as sentences for people and as fields for programs. */
export type Explanation = Static<typeof ExplanationSchema>;

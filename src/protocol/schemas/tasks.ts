import { type Static, Type } from 'typebox';
import {
  MAX_CHECKPOINT_NAME_CHARS,
  MAX_ERROR_DETAILS_CHARS,
  VIEW_KINDS,
} from '../../model/history.js';
import { KIND_FILTERS, TASK_KINDS } from '../../model/kind.js';
import {
  ATTEMPT_OUTCOMES,
  CONDITIONS,
  type SerializedError,
  TASK_STATES,
  type TaskStatus,
} from '../../model/model.js';
import { CONSTRAINT, REQUEST_ROWS, TASK_ROWS } from '../../model/options/task.js';
import { MAX_TIME_MARKS } from '../../model/output-times.js';
import { PARAMETER_PATTERN } from '../../model/parameters.js';
import { PENDING_REASONS, type PendingReason } from '../../model/queue.js';
import { MAX_DEPENDENCIES } from '../../model/workflow.js';
import {
  Closed,
  closed,
  Duration,
  FieldProblemFields,
  Id,
  Nullable,
  RequestId,
  Time,
} from './common.js';
import { requestFields, viewFields } from './options.js';
import { PAYLOAD_FIELDS, PayloadSchema, RunSchema } from './run.js';

/** Exported so that OpenAPI has it as a named schema. */
export const ConstraintSchema = Type.Unsafe(CONSTRAINT.schema);

const ConditionSchema = Type.Enum(CONDITIONS);
export const DependsOn = Type.Array(
  Type.Union([
    Id,
    Closed({
      id: Id,
      on: Type.Optional(ConditionSchema),
      results: Type.Optional(Type.Boolean({ description: 'false: its result is not passed on' })),
    }),
  ]),
  {
    maxItems: MAX_DEPENDENCIES,
    description: 'Tasks, workflows or arrays that must end first. An id alone must succeed',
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
      Type.Unsafe<readonly unknown[]>(
        Type.Array(Type.Unknown(), {
          description: "One for each element: a handler's input, or QUORATE_ARRAY_INPUT",
        }),
      ),
    ),
    payloads: Type.Optional(
      Type.Array(PayloadSchema, { description: "In place of a handler's inputs, serialized" }),
    ),
    matrix: Type.Optional(
      ParameterMap(
        Type.Unsafe<readonly string[]>(Type.Array(ParameterValue, { maxItems: 256 })),
        'Each combination of these values gives one element its parameters',
      ),
    ),
    maxParallel: Type.Optional(Type.Integer({ minimum: 1, maximum: 2 ** 31 - 1 })),
  },
  {
    ...closed,
    description:
      'Runs it as tasks ID:INDEX: for each index of from and to (both included), or of inputs, or of matrix',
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
    Type.Boolean({ description: 'For an array or workflow: its first failure cancels the rest' }),
  ),
});
/**
 * A task to submit. All but `run` is optional. A duration is milliseconds, or a string like
 * `'1h30m'`.
 */
export type TaskRequest = Static<typeof TaskRequestSchema>;

export const TaskUpdateSchema = Closed({
  priority: Type.Optional(Type.Unsafe<number>(TASK_ROWS.priority.schema)),
  runAt: Type.Optional(Time('Replaces runAt, delay and the current backoff. `now`, or a time')),
});
/** The changes of a pending task: its `priority`, its `runAt`, or both. */
export type TaskUpdate = Static<typeof TaskUpdateSchema>;

export const TaskStateSchema = Type.Enum(TASK_STATES);

export const AttemptOutcomeSchema = Type.Enum(ATTEMPT_OUTCOMES);

const Position = Nullable(Type.Integer({ minimum: 0, maximum: 2 ** 31 - 1 }));
const StackFrameSchema = Type.Object({
  functionName: Type.String({ maxLength: 2048, description: 'Empty if it is anonymous' }),
  file: Type.String({ maxLength: 2048 }),
  line: Position,
  column: Position,
  isUser: Type.Boolean({ description: 'false for the runtime and for libraries' }),
});
const ErrorFields = {
  name: Type.String({ maxLength: 1024 }),
  message: Type.String({ maxLength: 8192 }),
  code: Type.Union([Type.String({ maxLength: 1024 }), Type.Number(), Type.Null()]),
  status: Type.Optional(
    Type.Integer({ minimum: 100, maximum: 599, description: 'An HTTP or SMTP status' }),
  ),
  frames: Type.Optional(
    Type.Array(StackFrameSchema, { maxItems: 256, description: 'Innermost first' }),
  ),
};
export const ErrorChainSchema = Type.Unsafe<readonly SerializedError[]>(
  Type.Array(
    Type.Object({
      ...ErrorFields,
      details: Type.Optional(
        Type.String({
          maxLength: MAX_ERROR_DETAILS_CHARS,
          description: "For a child's error: its fields, as its parent's worker reads them",
        }),
      ),
      members: Type.Optional(
        Type.Array(Type.Object(ErrorFields), { maxItems: 10, description: 'Of an AggregateError' }),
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

export const AttemptResultSchema = Type.Object({
  exitCode: Nullable(Type.Integer({ minimum: -1, maximum: 255 })),
  signal: Nullable(Type.String({ maxLength: 32 })),
  output: Type.String({ maxLength: 262_144 }),
  outputTruncated: Type.Boolean(),
  outputOffset: Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }),
  outputSegments: Type.Unsafe<readonly number[]>(
    Type.Array(Type.Integer({ minimum: 0, maximum: 262_144 }), { maxItems: 10_000 }),
  ),
  outputBase64: Nullable(Type.String({ maxLength: 349_528 })),
  outputTimes: Type.Optional(
    Type.Unsafe<readonly number[]>(
      Type.Array(Type.Integer({ minimum: -(2 ** 45), maximum: 2 ** 45 }), {
        maxItems: 2 * MAX_TIME_MARKS,
        description:
          'When the lines of the output arrived, as pairs of numbers: the bytes and the milliseconds since the pair before. The first pair counts from the beginning of the output and from 1970. Missing if no times were recorded',
      }),
    ),
  ),
  value: Type.Unknown(),
  ...PAYLOAD_FIELDS,
  error: Nullable(Type.String({ maxLength: 65_536 })),
  errors: ErrorChainSchema,
  nonRetryable: Type.Boolean(),
});

/**
 * The result for each submitted task. `existing` means that it was submitted before. `error` is set
 * if it was rejected, which does not affect the others.
 */
export const SubmitResultSchema = Type.Object({
  id: Type.String(),
  state: Type.Union([TaskStateSchema, Type.Null()]),
  existing: Type.Boolean(),
  revision: Type.Integer(),
  error: Nullable(
    Type.Object({ code: Type.String(), detail: Type.String(), ...FieldProblemFields }),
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

export const ProgressSchema = Type.Object({
  fraction: Nullable(Type.Number({ minimum: 0, maximum: 1 })),
  message: Nullable(Type.String({ maxLength: 1024 })),
  data: Type.Optional(Type.Unknown({ description: 'Any JSON value of at most 16 KiB' })),
});

const PendingReasonSchema = Type.Unsafe<PendingReason | null>(
  Nullable(
    Type.Enum([...PENDING_REASONS], {
      description: 'Why a pending task has not started. It changes without a new revision',
    }),
  ),
);

const TaskKindSchema = Type.Enum(TASK_KINDS, {
  description:
    'job: submitted work. workflow: a workflow or array as a whole. instance: a replica of a service. rollout: a preflight or the beforeRollout of a service',
});
export const KindFilterSchema = Type.Optional(
  Type.Enum(KIND_FILTERS, { description: 'Only tasks of this kind. Default: job' }),
);

export const PreemptorSchema = Nullable(
  Type.Object(
    { taskId: Type.String(), queue: Type.String(), serviceId: Nullable(Type.String()) },
    { description: 'The task or replica that needed the room. null if the token may not see it' },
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
  lostAttempts: Type.Integer({ description: 'Lost attempts that do not count for maxAttempts' }),
  cancelRequested: Type.Boolean(),
  deadlineMissed: Type.Boolean({ description: 'It is being stopped because of its deadline' }),
  evicted: Type.Boolean({
    description: 'It is being stopped because its node is drained, or it is preempted',
  }),
  revocation: Nullable(
    Type.Object(
      {
        outcome: AttemptOutcomeSchema,
        reason: Nullable(Type.String()),
        nonRetryable: Type.Boolean(),
      },
      { description: 'How its exclusive attempt will end, once its lease has run out' },
    ),
  ),
  rejections: Type.Unsafe<TaskStatus['rejections']>(
    Type.Array(Type.Object({ nodeId: Type.String(), variant: Nullable(Type.String()) }), {
      description: 'The nodes that could not run it',
    }),
  ),
  stuckAt: Type.Number({ description: 'Since when its code runs beyond its stop timeout, or 0' }),
  replacedBy: Nullable(
    Type.String({ description: 'The task with the same unique key that cancelled it' }),
  ),
  backoffUntil: Type.Number(),
  quarantinedUntil: Type.Number(),
  submittedAt: Type.Number(),
  retriedAt: Type.Number({
    description:
      'When the finished task was retried. Its attempts are counted from then on. 0 if never',
  }),
  finishedAt: Nullable(Type.Number()),
  revision: Type.Integer(),
  submittedRevision: Type.Integer(),
  progress: Nullable(ProgressSchema),
  attempts: Type.Array(AttemptSchema),
  result: Nullable(AttemptResultSchema),
};
/** Present only where they apply. */
const TaskLinksSchema = Type.Partial(
  Type.Object({
    retrying: Type.Optional(
      Type.Object(
        {
          step: Nullable(Type.String({ description: 'The step that has failed, if it was one' })),
          error: Type.String(),
          failedAt: Type.Number(),
        },
        { description: 'Only while the task waits for a retry: its latest failure' },
      ),
    ),
    dependsOn: Type.Array(DependencyViewSchema),
    workflowId: Type.String({ description: 'The workflow or array to which it belongs' }),
    parentId: Type.String({ description: 'For a workflow of children: the task that runs them' }),
    serviceId: Type.String({
      description: 'The service of which it is an instance, or the beforeRollout task',
    }),
    scheduleId: Type.String({ description: 'The schedule of which it is a run' }),
    canChange: Type.Boolean({
      description: 'For a workflow or array: whether the caller may cancel and retry it',
    }),
    preemption: Type.Object(
      {
        by: PreemptorSchema,
        epoch: Type.Integer({ description: 'The attempt that was told to stop' }),
        count: Type.Integer({
          description: 'How often it was preempted. After 3 times it is safe',
        }),
      },
      { description: 'The last time that it was stopped to make room, if it ever was' },
    ),
    causedBy: Type.String({ description: 'The root cause, if it ended because of another task' }),
    joined: Type.String({ description: 'The holder of its unique key, whose end it shares' }),
  }),
);
/**
 * A task with all its options, its last attempts and its result. Durations are milliseconds, and
 * times are milliseconds since 1970.
 */
export type TaskView = {
  // Spelled out, because TypeBox's own type for this many fields is too deep for the compiler.
  [Name in keyof typeof TaskViewFields]: Static<(typeof TaskViewFields)[Name]>;
} & Static<typeof TaskLinksSchema>;
const ALL_VIEW_FIELDS: Type.TProperties = { ...TaskViewFields, ...TaskLinksSchema.properties };
export const TaskViewSchema = Type.Unsafe<TaskView>(Type.Object(ALL_VIEW_FIELDS));

/**
 * A task after its retry. `dependents` has the ids of up to 1000 tasks that had ended because of
 * it.
 */
export type RetriedTask = TaskView & { dependents?: string[] };
export const RetriedTaskSchema = Type.Unsafe<RetriedTask>(
  Type.Object({
    ...ALL_VIEW_FIELDS,
    dependents: Type.Optional(
      Type.Array(Type.String(), {
        description: 'Up to 1000 tasks that had ended because of it, or of its root cause',
      }),
    ),
  }),
);

export const CheckpointName = Type.String({ minLength: 1, maxLength: MAX_CHECKPOINT_NAME_CHARS });
const CheckpointViewSchema = Type.Object({
  kind: Type.Enum(VIEW_KINDS, {
    description:
      'failure: a step that has failed for good. backoff: a failed try of a step, and the wait for the next. wait: for the signal with this name. value: set by `setCheckpoint`. signal: one that no wait has taken',
  }),
  name: Type.String(),
  createdAt: Type.Number(),
  until: Nullable(Type.Number({ description: 'When a sleep or wait ends at the latest' })),
  endedAt: Nullable(Type.Number({ description: 'null while it is awaited' })),
  workflowId: Nullable(Type.String({ description: 'The workflow that holds the children' })),
  tries: Nullable(Type.Integer({ description: 'How often a step has been tried so far' })),
  elapsedMs: Type.Integer({
    description: 'How long the body of a step ran before `createdAt`. Otherwise 0',
  }),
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
  cursor: Nullable(Type.String({ description: 'For the page before this one' })),
});
export const SignalBodySchema = Closed({
  name: CheckpointName,
  requestId: RequestId,
  value: Type.Optional(Type.Unknown()),
  ...PAYLOAD_FIELDS,
});

export const BulkProgressSchema = Type.Object({
  isSearching: Type.Boolean({ description: 'The search has not ended, so `total` may still grow' }),
  found: Type.Record(Type.String(), Type.Integer(), {
    description: 'What the latest search has found: jobs by state, and other tasks by kind',
  }),
  total: Type.Integer({ description: 'How many tasks are selected' }),
  changed: Type.Integer({ description: 'How many were cancelled or retried, in all calls so far' }),
  rejectedCount: Type.Integer(),
  rejected: Type.Array(
    Type.Object({ id: Type.String(), code: Type.String(), detail: Type.String() }),
    { description: 'The first 100 tasks that could not be changed' },
  ),
  cursor: Nullable(
    Type.String({ description: 'Repeat the request with it. null when nothing is left' }),
  ),
});
/** How far a cancel or retry by filter has come. */
export type BulkProgress = Static<typeof BulkProgressSchema>;

export const PurgeBodySchema = Closed({
  olderThan: Duration('olderThan', 'The minimum time since the tasks finished'),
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
      description: 'The chain of tasks for which it waits: the first nine, and the last',
    }),
  ),
  facts: Type.Array(Type.String(), {
    description: 'position, competing, reservation and recentWaits as sentences',
  }),
  position: Nullable(
    Type.Integer({
      description:
        'From 1, among the due tasks of its queue that could use the same nodes. If several groups take turns, it is an estimate. null unless it is due and has such nodes',
    }),
  ),
  competing: Type.Array(
    Type.Object({
      queue: Nullable(Type.String({ description: 'null for the sum of all beyond the first ten' })),
      running: Type.Integer(),
      pending: Type.Integer(),
      maxPriority: Nullable(Type.Integer({ description: 'The highest among the pending tasks' })),
    }),
    { description: 'The other tasks that use, or wait for, the nodes that could run it' },
  ),
  reservation: Nullable(
    Type.Object(
      {
        nodeId: Type.String(),
        taskId: Nullable(Type.String({ description: 'null if the caller may not see the task' })),
        kind: TaskKindSchema,
        priority: Type.Integer(),
      },
      { description: 'Its own reservation, or else one that keeps it off a node' },
    ),
  ),
  recentWaits: Nullable(
    Type.Object(
      { count: Type.Integer(), meanMs: Type.Number(), maxMs: Type.Number() },
      { description: 'How long the attempts of its queue waited in the last five minutes' },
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

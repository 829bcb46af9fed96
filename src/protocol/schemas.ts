import { type Static, Type } from 'typebox';
import { PENDING_REASONS, type PendingReason } from '../model/queue.js';
import {
  DEVICE_ID_PATTERN,
  DEVICE_KIND_PATTERN,
  ID_PATTERN,
  SECRET_NAME_PATTERN,
} from '../model/ids.js';
import type {
  Constraint,
  ContainerOptions,
  Task,
  TaskSpecOptions,
  SerializedError,
} from '../model/model.js';
import { MAX_IMAGE_CHARS } from './image-name.js';
import { type DurationField, MAX_DURATIONS, toMilliseconds } from './durations.js';
import { MAX_SCOPE_PATTERNS, SCOPE_PATTERN } from '../model/scope.js';
import { MAX_DEPENDENCIES } from '../model/workflow.js';

const closed = { additionalProperties: false } as const;
export const Id = Type.String({ pattern: ID_PATTERN, maxLength: 128 });
export const QueuePatterns = Type.Unsafe<readonly string[]>(
  Type.Array(Type.String({ pattern: SCOPE_PATTERN }), {
    minItems: 1,
    maxItems: MAX_SCOPE_PATTERNS,
    description:
      'The queues and handlers to which it is limited: names, or prefixes like billing-*',
  }),
);
export const Label = Type.String({
  minLength: 1,
  maxLength: 128,
  pattern: '^[A-Za-z0-9][A-Za-z0-9._/-]{0,127}$',
});
const LabelValue = Type.String({ maxLength: 256 });
export const Labels = Type.Record(Label, LabelValue, { maxProperties: 64, ...closed });
/** 9999-12-31T23:59:59.999Z */
const YEAR_9999_MS = 253_402_300_799_999;
/** The schema checks a number; the handler checks a string (handlers/task-options.ts). */
export const Duration = (field: DurationField, description: string) =>
  Type.Union(
    [
      Type.Number({
        // A delay is often computed from a date, which may have passed.
        ...(field === 'delay' ? {} : { minimum: 0 }),
        maximum: toMilliseconds(MAX_DURATIONS[field]),
      }),
      Type.String({ maxLength: 64 }),
    ],
    {
      description: `${description}: milliseconds, or a string like 30s or 1h30m. At most ${MAX_DURATIONS[field]}`,
    },
  );
export { MAX_JSON_DEPTH } from '../model/model.js';

export const ResourcesSchema = Type.Object(
  {
    cpuMillis: Type.Integer({ minimum: 0, maximum: 10_000_000 }),
    memoryMiB: Type.Integer({ minimum: 0, maximum: 100_000_000 }),
    slots: Type.Integer({ minimum: 0, maximum: 100_000 }),
  },
  closed,
);

const Devices = Type.Record(
  Type.String({ pattern: DEVICE_KIND_PATTERN }),
  Type.Integer({ minimum: 1, maximum: 10_000 }),
  {
    maxProperties: 64,
    ...closed,
    description: 'How many devices of each kind the task needs for itself: { "gpu": 2 }',
  },
);
export const SecretName = Type.String({ pattern: SECRET_NAME_PATTERN });
export const DeviceIds = Type.Record(
  Type.String({ pattern: DEVICE_KIND_PATTERN }),
  Type.Unsafe<readonly string[]>(
    Type.Array(Type.String({ pattern: DEVICE_ID_PATTERN }), { maxItems: 10_000 }),
  ),
  { maxProperties: 64, ...closed },
);

/** Signals that a program can catch or that end it, by name (signal(7)). */
const STOP_SIGNAL_PATTERN =
  '^SIG(HUP|INT|QUIT|ABRT|KILL|USR1|USR2|ALRM|TERM|CONT|PWR|WINCH|IO|RTMIN(\\+[0-9]{1,2})?|RTMAX(-[0-9]{1,2})?)$';

/** The names that a process can have. Some shells drop names such as `a.b`. */
const ENVIRONMENT_NAME_PATTERN = '^[^=\\x00-\\x1f\\x7f]{1,256}$';

type SchemasOf<Table> = { readonly [Name in keyof Table]: Type.TSchema };

const Environment = Type.Record(
  Type.String({ pattern: ENVIRONMENT_NAME_PATTERN }),
  Type.String({ maxLength: 131_072 }),
  { maxProperties: 1024, ...closed },
);

const AbsolutePath = Type.String({ pattern: '^/', maxLength: 4096 });

/** The schemas of the options of a container (CONTAINER_OPTIONS in model/model.ts). */
export const ContainerSchemas = {
  command: Type.Array(Type.String({ maxLength: 131_072 }), {
    maxItems: 4096,
    description: 'Replaces the command of the image, but not its entry point',
  }),
  entrypoint: Type.Array(Type.String({ maxLength: 131_072 }), {
    maxItems: 4096,
    description: 'Replaces the entry point of the image, and drops its command. Empty for none',
  }),
  env: Environment,
  cwd: AbsolutePath,
  mounts: Type.Array(
    Type.Object(
      {
        source: AbsolutePath,
        target: AbsolutePath,
        readOnly: Type.Optional(Type.Boolean()),
        shared: Type.Optional(
          Type.Boolean({ description: 'For a service: several instances may write to it at once' }),
        ),
      },
      {
        ...closed,
        description: "A file or folder of the worker's machine, and its path in the container",
      },
    ),
    { maxItems: 64 },
  ),
  user: Type.String({
    pattern: '^[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,63})?$',
    description: 'USER, UID, USER:GROUP or UID:GID',
  }),
  network: Type.String({
    pattern: '^[A-Za-z0-9][A-Za-z0-9_.-]{0,127}$',
    description: 'none, host, or a network that the engine has',
  }),
  pull: Type.Enum(['missing', 'always', 'never'], { description: 'When the image is pulled' }),
  pullTimeout: Duration('run.pullTimeout', 'How long a pull may take; 0 for no limit'),
  shmSizeMiB: Type.Integer({ minimum: 1, maximum: 2 ** 30, description: 'The size of /dev/shm' }),
  stopSignal: Type.String({ pattern: STOP_SIGNAL_PATTERN }),
} satisfies SchemasOf<ContainerOptions>;

export const RunSchema = Type.Union([
  Type.Object(
    {
      type: Type.Literal('exec'),
      argv: Type.Array(Type.String({ maxLength: 131_072 }), { minItems: 1, maxItems: 4096 }),
      env: Type.Optional(Environment),
      cwd: Type.Optional(Type.String({ minLength: 1, maxLength: 4096 })),
      stopSignal: Type.Optional(Type.String({ pattern: STOP_SIGNAL_PATTERN })),
      mergeOutput: Type.Optional(Type.Boolean()),
      childTimeout: Type.Optional(
        Duration('run.childTimeout', 'How long child processes may outlive the program'),
      ),
    },
    closed,
  ),
  Type.Object(
    {
      type: Type.Literal('container'),
      image: Type.String({ minLength: 1, maxLength: MAX_IMAGE_CHARS }),
      ...Type.Partial(Type.Object(ContainerSchemas)).properties,
    },
    closed,
  ),
  Type.Object(
    { type: Type.Literal('handler'), name: Id, input: Type.Optional(Type.Unknown()) },
    closed,
  ),
]);

export const ConstraintSchema = Type.Object(
  {
    label: Label,
    operator: Type.Enum(['in', 'notIn', 'exists', 'notExists']),
    values: Type.Optional(Type.Array(LabelValue, { maxItems: 64 })),
  },
  closed,
);

export const Time = (description: string) =>
  Type.Union([Type.Number({ minimum: 0, maximum: YEAR_9999_MS }), Type.String({ maxLength: 64 })], {
    description: `${description}: milliseconds since 1970, or an ISO 8601 time with its offset, like 2026-12-24T18:00:00+01:00`,
  });

const UniqueKey = Type.String({ minLength: 1, maxLength: 256 });
const OnConflict = Type.Enum(['reject', 'ignore', 'replace', 'coalesce'], {
  description:
    'reject: this one is rejected. ignore: the response names the one that has the key. replace: that one is cancelled, and this one runs when it has finished. coalesce: this one replaces a pending task, and waits for a running one',
});

/** The schemas of the options of a task (TASK_OPTIONS in model/model.ts). */
export const OptionSchemas = {
  queue: Type.String({
    pattern: ID_PATTERN,
    maxLength: 128,
    description: 'Default: the name of the handler, or `default` for programs and containers',
  }),
  group: Type.String({
    maxLength: 128,
    description: 'A tenant or key. The groups of a queue take turns, and can have limits',
  }),
  priority: Type.Integer({ minimum: -1000, maximum: 1000, description: 'Higher first' }),
  resources: Type.Partial(ResourcesSchema, closed),
  constraints: Type.Array(ConstraintSchema, {
    maxItems: 32,
    description: 'On which nodes the task may run. All must match',
  }),
  placement: Type.Enum(['auto', 'pack', 'spread'], {
    description:
      'pack prefers the fullest node, spread the emptiest. auto packs a task that declares CPU, memory or devices',
  }),
  maxAttempts: Type.Integer({
    minimum: 1,
    maximum: 1000,
    description: 'How many attempts may fail or time out. With 1, a lost attempt is final too',
  }),
  maxLostAttempts: Type.Integer({
    minimum: 0,
    maximum: 1000,
    description: 'How often the task runs again after its worker died or was unreachable',
  }),
  backoff: Type.Partial(
    Type.Object({
      delay: Duration('backoff.delay', 'The wait before the second attempt. Doubles with each'),
      maxDelay: Duration(
        'backoff.maxDelay',
        'The longest wait (default: 60 times delay, and at least 1m)',
      ),
      jitter: Type.Number({ minimum: 0, maximum: 1, description: 'The random share of each wait' }),
    }),
    closed,
  ),
  nonRetryableExitCodes: Type.Unsafe<readonly number[]>(
    Type.Array(Type.Integer({ minimum: 1, maximum: 255 }), {
      maxItems: 255,
      description: 'A program that ends with one of these is not tried again',
    }),
  ),
  runAt: Time('The earliest start'),
  delay: Duration('delay', 'The time between the submit and the earliest start'),
  startDeadline: Time('The task fails if it has not started by then'),
  deadline: Time('The task is stopped and fails if it has not finished by then'),
  unique: Type.Union(
    [
      UniqueKey,
      Type.Object(
        {
          key: UniqueKey,
          ttl: Type.Optional(
            Duration('unique.ttl', 'The minimum time for which the key is held after the submit'),
          ),
          onConflict: Type.Optional(OnConflict),
        },
        closed,
      ),
      Type.Null(),
    ],
    { description: 'At most one task of the queue with this key runs at a time' },
  ),
  exclusive: Type.Boolean({
    description: 'Its attempts never overlap, even in a partition. For programs and containers',
  }),
  leaseDuration: Duration(
    'leaseDuration',
    'How long an exclusive attempt may run without reaching a quorum (at least 1s)',
  ),
  labels: Labels,
  headers: Type.Record(Label, Type.String({ maxLength: 8192, pattern: '^[^\\x00]*$' }), {
    maxProperties: 32,
    ...closed,
    description: 'Context for the handler and its middleware, such as traceparent',
  }),
  devices: Devices,
  secrets: Type.Unsafe<readonly string[]>(
    Type.Array(SecretName, {
      maxItems: 256,
      description:
        'Names of secrets of the worker. A program gets them as variables, a handler as context.secrets',
    }),
  ),
  timeout: Duration('timeout', 'The longest run of one attempt, or 0 for no limit'),
  stopTimeout: Duration('stopTimeout', 'The time between the request to stop and SIGKILL'),
  logRetention: Duration(
    'logRetention',
    'How long the whole log of each attempt stays on its node after its end, if there is enough space',
  ),
} satisfies SchemasOf<Omit<TaskSpecOptions, 'submittedBy' | 'tokenId'>>;

/** The same options in a view, where all defaults are filled in. */
const OptionViewSchemas = {
  ...OptionSchemas,
  priority: Type.Integer({ description: 'Higher first. 1001 for an instance of a service' }),
  resources: ResourcesSchema,
  constraints: Type.Unsafe<readonly Constraint[]>(
    Type.Array(Type.Object({ ...ConstraintSchema.properties, label: Type.String() })),
  ),
  runAt: Type.Integer(),
  delay: Type.Integer(),
  backoff: Type.Object({ delay: Type.Integer(), maxDelay: Type.Integer(), jitter: Type.Number() }),
  timeout: Type.Integer(),
  stopTimeout: Type.Integer(),
  logRetention: Type.Integer(),
  leaseDuration: Type.Integer(),
  unique: Type.Union([
    Type.Object({ key: Type.String(), ttl: Type.Integer(), onConflict: OnConflict }),
    Type.Null(),
  ]),
  startDeadline: Type.Integer(),
  deadline: Type.Integer(),
  submittedBy: Type.String({
    description: "The name of the submitter's token, or empty if the managers require none",
  }),
  tokenId: Type.String({ description: "The id of the submitter's token, or empty" }),
};

const ConditionSchema = Type.Enum(['succeeded', 'failed', 'finished']);
export const DependsOn = Type.Array(
  Type.Union([
    Id,
    Type.Object(
      {
        id: Id,
        on: Type.Optional(ConditionSchema),
        results: Type.Optional(Type.Boolean({ description: 'false: its result is not passed on' })),
      },
      closed,
    ),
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
const ArrayRangeSchema = Type.Object(
  {
    from: ArrayIndex,
    to: ArrayIndex,
    maxParallel: Type.Optional(Type.Integer({ minimum: 1, maximum: 2 ** 31 - 1 })),
  },
  { ...closed, description: 'Runs it once for each index, both ends included, as tasks ID:INDEX' },
);

/** A task to submit. Everything but `run` has a default; the default id is a new UUID v7. */
export const TaskRequestSchema = Type.Object(
  {
    id: Type.Optional(Id),
    run: RunSchema,
    ...Type.Partial(Type.Object(OptionSchemas)).properties,
    dependsOn: Type.Optional(DependsOn),
    array: Type.Optional(ArrayRangeSchema),
  },
  closed,
);
export type TaskRequest = Static<typeof TaskRequestSchema>;

export const TaskUpdateSchema = Type.Object(
  {
    priority: Type.Optional(OptionSchemas.priority),
    runAt: Type.Optional(Time('Replaces runAt, delay and the current backoff. `now`, or a time')),
  },
  closed,
);
export type TaskUpdate = Static<typeof TaskUpdateSchema>;

export const SubmitBodySchema = Type.Union([
  TaskRequestSchema,
  Type.Array(TaskRequestSchema, { minItems: 1, maxItems: 10_000 }),
]);

export const TaskStateSchema = Type.Enum([
  'pending',
  'assigned',
  'running',
  'succeeded',
  'failed',
  'cancelled',
]);

/**
 * The result for each submitted task. `existing` means that it was submitted before. `error` is set
 * if it was rejected, which does not affect the others.
 */
export const Nullable = <T extends Type.TSchema>(schema: T) => Type.Union([schema, Type.Null()]);

const AttemptOutcomeSchema = Type.Enum([
  'succeeded',
  'failed',
  'timedOut',
  'cancelled',
  'released',
  'postponed',
  'rejected',
  'lost',
]);

export const AttemptSchema = Type.Object({
  attempt: Type.Integer(),
  epoch: Type.Integer(),
  nodeId: Type.String(),
  assignedAt: Type.Number(),
  startedAt: Nullable(Type.Number()),
  finishedAt: Nullable(Type.Number()),
  outcome: Nullable(AttemptOutcomeSchema),
  reason: Nullable(Type.String()),
});

const SerializedErrorSchema = Type.Object({
  name: Type.String({ maxLength: 1024 }),
  message: Type.String({ maxLength: 8192 }),
  code: Type.Union([Type.String({ maxLength: 1024 }), Type.Number(), Type.Null()]),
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
  value: Type.Unknown(),
  error: Nullable(Type.String({ maxLength: 65_536 })),
  errors: Type.Unsafe<readonly SerializedError[]>(
    Type.Array(SerializedErrorSchema, { maxItems: 10 }),
  ),
  nonRetryable: Type.Boolean(),
});

export const SubmitResultSchema = Type.Object({
  id: Type.String(),
  state: Type.Union([TaskStateSchema, Type.Null()]),
  existing: Type.Boolean(),
  revision: Type.Integer(),
  error: Type.Union([Type.Object({ code: Type.String(), detail: Type.String() }), Type.Null()]),
  /** Only with `wait`, if the task has finished and the response is not too large yet. */
  result: Type.Optional(AttemptResultSchema),
});
export type SubmitResult = Static<typeof SubmitResultSchema>;
export const SubmitResponseSchema = Type.Union([
  SubmitResultSchema,
  Type.Object({ results: Type.Array(SubmitResultSchema) }),
]);

export const ProgressSchema = Type.Object({
  fraction: Nullable(Type.Number({ minimum: 0, maximum: 1 })),
  message: Nullable(Type.String({ maxLength: 1024 })),
});

const PendingReasonSchema = Type.Unsafe<PendingReason | null>(
  Nullable(
    Type.Enum([...PENDING_REASONS], {
      description: 'Why a pending task has not started. It changes without a new revision',
    }),
  ),
);

export const TaskViewFields = {
  id: Type.String(),
  state: TaskStateSchema,
  pendingReason: PendingReasonSchema,
  run: Type.Unknown(),
  ...OptionViewSchemas,
  attempt: Type.Integer(),
  epoch: Type.Integer(),
  nodeId: Nullable(Type.String()),
  lostAttempts: Type.Integer({ description: 'Lost attempts that do not count for maxAttempts' }),
  cancelRequested: Type.Boolean(),
  deadlineMissed: Type.Boolean({ description: 'It is being stopped because of its deadline' }),
  evicted: Type.Boolean({ description: 'It is being stopped because its node is drained' }),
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
  rejections: Type.Unsafe<Task['rejections']>(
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
    dependsOn: Type.Array(DependencyViewSchema),
    workflowId: Type.String({ description: 'The workflow or array to which it belongs' }),
    scheduleId: Type.String({ description: 'The schedule of which it is a run' }),
    causedBy: Type.String({ description: 'The root cause, if it ended because of another task' }),
  }),
);
/** Spelled out, because TypeBox's own type for this many fields is too deep for the compiler. */
export type TaskView = {
  [Name in keyof typeof TaskViewFields]: Static<(typeof TaskViewFields)[Name]>;
} & Static<typeof TaskLinksSchema>;
const ALL_VIEW_FIELDS: Type.TProperties = { ...TaskViewFields, ...TaskLinksSchema.properties };
export const TaskViewSchema = Type.Unsafe<TaskView>(Type.Object(ALL_VIEW_FIELDS));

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

/** The types of tasks that a worker can run. */
export const CapabilitiesSchema = Type.Object({
  programs: Type.Boolean(),
  containers: Type.Optional(Type.Boolean()),
  services: Type.Optional(Type.Boolean()),
  handlers: Type.Array(Id, { maxItems: 10_000 }),
  concurrency: Type.Optional(
    Type.Record(Id, Type.Integer({ minimum: 1, maximum: 100_000 }), {
      maxProperties: 10_000,
      ...closed,
      description: 'The most attempts at once, by handler',
    }),
  ),
  variant: Type.Optional(
    Type.String({ maxLength: 64, description: 'The same for workers that accept the same tasks' }),
  ),
});

export const NodeViewSchema = Type.Object({
  id: Type.String(),
  state: Type.Enum(['ready', 'draining', 'lost']),
  labels: Type.Record(Type.String(), Type.String()),
  /** null if the worker did not report it. */
  capabilities: Nullable(CapabilitiesSchema),
  capacity: ResourcesSchema,
  used: ResourcesSchema,
  /** The ids of its devices, by kind, and how many of each are in use. */
  devices: DeviceIds,
  usedDevices: Type.Record(Type.String(), Type.Integer()),
  /** The names of its secrets. */
  secrets: Type.Unsafe<readonly string[]>(Type.Array(Type.String())),
  limits: Type.Boolean({
    description: 'Whether programs are limited to the memory and CPU time that they asked for',
  }),
  /** HOST:PORT of the metrics of its worker, or null. */
  metrics: Nullable(Type.String()),
  stuckTasks: Type.Integer({ description: 'How many of its tasks run beyond their stop timeout' }),
  degraded: Type.Array(Type.String(), {
    description: 'The kinds of work that it fails while other nodes complete them',
  }),
  streaks: Type.Optional(
    Type.Array(
      Type.Object({
        work: Type.String(),
        tasks: Type.Integer({
          description: 'How many different tasks failed since the last success',
        }),
        firstFailedAt: Type.Number(),
        lastFailedAt: Type.Number(),
        lastError: Nullable(Type.String({ description: 'If this leader has seen one' })),
      }),
      { description: 'The kinds of work of which it has failed at least three tasks in a row' },
    ),
  ),
  recentFailures: Type.Optional(
    Type.Integer({
      description:
        'Attempts that failed, timed out, were rejected or were lost here in the last 15 minutes. Only the leader knows, and a new one counts from zero',
    }),
  ),
  lastFailures: Type.Optional(
    Type.Array(
      Type.Object({
        taskId: Type.String(),
        queue: Type.String(),
        outcome: AttemptOutcomeSchema,
        error: Nullable(Type.String({ description: 'One line, without the stack' })),
        at: Type.Number(),
      }),
      { description: 'The last ten such attempts of any age, newest first. Not in lists' },
    ),
  ),
  drainDeadline: Type.Number({ description: 'When its remaining tasks will be stopped, or 0' }),
  stopping: Type.Boolean({ description: 'Whether its worker is shutting down' }),
  tasks: Type.Integer(),
  /** How long a handler has blocked the worker's main loop, or 0. Null in a follower's view. */
  busyMs: Nullable(Type.Integer()),
  /** The token that it joined with, even if expired. Null if it needed none, or it was revoked. */
  joinToken: Nullable(Type.Object({ id: Type.String(), name: Type.String() })),
  queues: Type.Optional(QueuePatterns),
  incarnation: Type.String(),
  session: Type.Integer(),
  registeredAt: Type.Number(),
  updatedAt: Type.Number(),
  revision: Type.Integer(),
});
export type NodeView = Static<typeof NodeViewSchema>;

/** The id of a cluster and its timeline (timeline.ts). */
export const ClusterRefSchema = Type.Object({
  id: Type.String({ maxLength: 128 }),
  timeline: Type.String({ maxLength: 64 }),
  proof: Type.Optional(Type.String({ maxLength: 1024 })),
});

export const LeaderResponseSchema = Type.Object({
  leader: Nullable(Type.Object({ serverId: Type.Integer(), address: Type.String() })),
  term: Type.Integer(),
  cluster: ClusterRefSchema,
});
export type LeaderResponse = Static<typeof LeaderResponseSchema>;

/** Without `queue` it applies to all tasks. */
export const PauseBodySchema = Type.Object({ queue: Type.Optional(Id) }, closed);
/** An entry with `queue` null means that all tasks are paused. */
const PausesSchema = Type.Array(
  Type.Object({ queue: Nullable(Type.String()), pausedAt: Type.Number() }),
);
export const PurgeBodySchema = Type.Object(
  {
    olderThan: Duration('olderThan', 'The minimum time since the tasks finished'),
    queue: Type.Optional(Id),
    state: Type.Optional(Type.Enum(['succeeded', 'failed', 'cancelled'])),
  },
  closed,
);
export type PurgeFilter = Omit<Static<typeof PurgeBodySchema>, 'olderThan'>;
export const PurgeResponseSchema = Type.Object({ purged: Type.Integer(), more: Type.Boolean() });

export const PausesResponseSchema = Type.Object({ paused: PausesSchema });
export type PausesResponse = Static<typeof PausesResponseSchema>;

/** The version in effect, the oldest `release` that can read the log, and the planned `next`. */
export const ClusterVersionSchema = Type.Object({
  number: Type.Integer(),
  release: Type.String(),
  next: Nullable(Type.Object({ number: Type.Integer(), at: Type.Number() })),
});
export type ClusterVersionView = Static<typeof ClusterVersionSchema>;

export const ClusterViewSchema = Type.Object({
  clusterId: Type.String(),
  clusterName: Type.Optional(Type.String({ description: 'Absent if it has none' })),
  serverId: Type.Integer(),
  role: Type.String(),
  term: Type.Integer(),
  leader: Nullable(Type.Integer()),
  commit: Type.Integer(),
  revision: Type.Integer(),
  managers: Type.Array(
    Type.Object({
      serverId: Type.Integer(),
      name: Type.String(),
      address: Type.String(),
      role: Type.String(),
      match: Nullable(Type.Integer()),
      active: Nullable(Type.Boolean()),
    }),
  ),
  tasks: Type.Object({
    pending: Type.Integer(),
    assigned: Type.Integer(),
    running: Type.Integer(),
    succeeded: Type.Integer(),
    failed: Type.Integer(),
    cancelled: Type.Integer(),
  }),
  nodes: Type.Object({ ready: Type.Integer(), draining: Type.Integer(), lost: Type.Integer() }),
  paused: PausesSchema,
  /** The disk with the data directory of the responding manager, or null if not known. */
  disk: Nullable(
    Type.Object({
      freeBytes: Type.Number(),
      sizeBytes: Type.Number(),
      compactionBytes: Type.Optional(
        Type.Number({ description: 'Free space that the database needs for its next compaction' }),
      ),
      snapshotBytes: Type.Optional(
        Type.Number({ description: 'The free space that is kept for receiving a snapshot.' }),
      ),
      releasedBytes: Type.Optional(
        Type.Number({
          description: 'The space that the reserve file has released. Not counted as free.',
        }),
      ),
      backlogBytes: Type.Optional(
        Type.Number({
          description: 'Free space that is kept for finishing or cancelling the unfinished tasks',
        }),
      ),
    }),
  ),
  /** Problems for a person, such as tasks that fit on no node. */
  warnings: Type.Array(Type.String()),
  version: Type.String(),
  /** Omitted by builds without cluster versions. */
  clusterVersion: Type.Optional(ClusterVersionSchema),
});
export type ClusterView = Static<typeof ClusterViewSchema>;

const SettingsSchema = Type.Object({
  name: Type.String({
    pattern: '^[^\\x00-\\x1f\\x7f-\\x9f]*$',
    maxLength: 64,
    description: 'The name of the cluster, for people. Empty for none',
  }),
  maxStateBytes: Type.Integer({
    minimum: 2 ** 20,
    maximum: 2 ** 40,
    description:
      'The limit for the size of all unfinished tasks, schedules and unique keys. Default: 1 GiB',
  }),
  maxPayloadStorageBytes: Type.Integer({
    minimum: 2 ** 20,
    maximum: 2 ** 40,
    description:
      'The limit for the large inputs of all unfinished tasks, which are on disk. Default: 16 GiB',
  }),
});
/** Omitted settings keep their value. */
export const SettingsBodySchema = Type.Partial(SettingsSchema, closed);
export const SettingsViewSchema = Type.Object({
  ...SettingsSchema.properties,
  stateLimitBytes: Type.Integer({
    description:
      'The limit in effect: less than maxStateBytes if the heap of a manager is too small for that',
  }),
  stateBytes: Type.Integer({ description: 'The current size' }),
  payloadStorageBytes: Type.Integer({ description: 'The current size of the large inputs' }),
});
export type SettingsView = Static<typeof SettingsViewSchema>;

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
        'From 1, among the due tasks of its queue and group that could use the same nodes. null unless it is due and has such nodes',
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
        priority: Type.Integer(),
      },
      { description: 'Its own reservation, or else one that keeps it off a node' },
    ),
  ),
  recentWaits: Nullable(
    Type.Object(
      { count: Type.Integer(), medianMs: Type.Number(), maxMs: Type.Number() },
      { description: 'How long the last tasks of its queue waited. A new leader counts from zero' },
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
export type Explanation = Static<typeof ExplanationSchema>;

export const ProblemSchema = Type.Object({
  type: Type.String(),
  title: Type.String(),
  status: Type.Integer(),
  code: Type.String(),
  detail: Type.String(),
  retryAfterMs: Type.Optional(Type.Integer()),
});

/** For http_sd_configs of Prometheus, which rejects the response if any value is not a string. */
export const TargetsResponseSchema = Type.Array(
  Type.Object({
    targets: Type.Array(Type.String()),
    labels: Type.Record(Type.String(), Type.String()),
  }),
);

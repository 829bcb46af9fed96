import { type Static, type TProperties, type TSchema, Type } from 'typebox';
import { DEFAULTABLE_OPTIONS, PENDING_REASONS } from '../../model/queue.js';
import { ClusterViewSchema } from './cluster.js';
import { Duration, Nullable, closed } from './common.js';
import { TaskRequestSchema, TaskViewFields } from './tasks.js';

const Count = (description: string, maximum = 1_000_000) =>
  Type.Integer({ minimum: 1, maximum, description });

/** An object whose fields can be left out, or be null for their default. */
const Patch = <Fields extends TProperties>(fields: Fields) =>
  Type.Unsafe<{ [Name in keyof Fields]?: Static<Fields[Name]> | null }>(
    Type.Object(
      Object.fromEntries(
        Object.entries(fields).map(([name, field]) => [name, Type.Optional(orNull(field))]),
      ),
      closed,
    ),
  );

/** Keeps unions flat, so that a validation error can name the alternative that was meant. */
const orNull = (field: TSchema): TSchema =>
  Type.IsUnion(field) ? { ...field, anyOf: [...field.anyOf, Type.Null()] } : Nullable(field);

const byName = <Name extends string, Value>(names: readonly Name[], get: (name: Name) => Value) =>
  Object.fromEntries(names.map((name) => [name, get(name)])) as Record<Name, Value>;
const pick = <Fields, Name extends keyof Fields & string>(fields: Fields, names: readonly Name[]) =>
  byName(names, (name) => fields[name]) as Pick<Fields, Name>;
const OUTCOMES = ['succeeded', 'failed', 'cancelled'] as const;

const LimitFields = {
  concurrency: Count('The most attempts at one time, in the whole cluster'),
  rateLimit: Type.Object(
    {
      max: Count('Starts in each period'),
      per: Duration('rateLimit.per', 'The period'),
      burst: Type.Optional(Count('The most starts at once. Default: max')),
    },
    closed,
  ),
};

export const QueueOptionsSchema = Patch({
  ...LimitFields,
  perGroup: Patch(LimitFields),
  ordered: Type.Boolean({
    description: 'A task starts only after all earlier tasks of its group have finished',
  }),
  maxPending: Count('Submits are rejected with queueFull while this many tasks are pending', 1e9),
  weight: Type.Number({
    minimum: 0.001,
    maximum: 1000,
    description: 'Its share of the slots, relative to other queues. Default: 1',
  }),
  retention: Patch(
    byName(OUTCOMES, (outcome) => Duration('retention', `How long ${outcome} tasks are kept`)),
  ),
  defaults: Patch(pick(TaskRequestSchema.properties, DEFAULTABLE_OPTIONS)),
});
/** The settings of a queue in a request (docs/queues.md). null means the default. */
export type QueueOptions = Static<typeof QueueOptionsSchema>;

const LimitViewFields = {
  concurrency: Nullable(Type.Integer()),
  rateLimit: Nullable(
    Type.Object({ max: Type.Integer(), per: Type.Integer(), burst: Type.Integer() }),
  ),
};

const BottleneckSchema = Type.Object(
  {
    code: Type.Enum([
      'clusterPaused',
      'paused',
      'postponed',
      'concurrency',
      'rateLimit',
      'ordered',
      'perGroup',
      'capacity',
      'noSuchNode',
    ]),
    detail: Type.String({ description: 'For people, such as "rate limit: 2 a second"' }),
  },
  { description: 'Its pause or postponement, or else what holds back most of its backlog' },
);
export type Bottleneck = Static<typeof BottleneckSchema>;

const QueueActivitySchema = Type.Object(
  {
    windowMs: Type.Integer({
      description: 'How far back it counts: about five minutes, but not before this leader began',
    }),
    started: Type.Integer({ description: 'Attempts that were assigned' }),
    ...byName(OUTCOMES, () => Type.Integer()),
    perMinute: Type.Number({ description: 'Tasks that succeeded or failed, per minute' }),
    failureRate: Nullable(
      Type.Number({ description: 'failed / (succeeded + failed). Retried attempts do not count' }),
    ),
    meanWaitMs: Nullable(Type.Integer({ description: 'From being due to being assigned' })),
    maxWaitMs: Nullable(Type.Integer()),
  },
  { description: 'What happened in the last minutes, whatever the retention' },
);
export type QueueActivityView = Static<typeof QueueActivitySchema>;

export const QueueViewSchema = Type.Object({
  name: Type.String(),
  settings: Type.Object(
    {
      ...LimitViewFields,
      perGroup: Type.Object(LimitViewFields),
      ordered: Type.Boolean(),
      maxPending: Nullable(Type.Integer()),
      weight: Type.Number(),
      retention: Type.Object(byName(OUTCOMES, () => Nullable(Type.Integer()))),
      defaults: Type.Partial(Type.Object(pick(TaskViewFields, DEFAULTABLE_OPTIONS))),
    },
    { description: 'Durations are milliseconds' },
  ),
  paused: Type.Boolean({ description: 'This queue or the whole cluster is paused' }),
  postponedUntil: Nullable(Type.Number({ description: 'A handler has postponed it until then' })),
  counts: ClusterViewSchema.properties.tasks,
  pendingReasons: Type.Object(
    byName(PENDING_REASONS, () => Type.Integer()),
    { description: 'They add up to counts.pending' },
  ),
  backlog: Type.Integer({
    description: 'Pending tasks that are due: paused + limit + capacity + noSuchNode',
  }),
  oldestDueAgeMs: Type.Integer({
    description: 'The longest wait in the backlog, up to a second too high; 0 without a backlog',
  }),
  groups: Type.Integer({ description: 'Groups with unfinished tasks or a partly used rate limit' }),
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

import { Type } from 'typebox';
import { DEVICE_KIND_PATTERN, ID_PATTERN } from '../../model/ids.js';
import type { Constraint, TaskSpecOptions } from '../../model/model.js';
import {
  Duration,
  Label,
  LabelValue,
  Labels,
  ResourcesSchema,
  type SchemasOf,
  SecretName,
  Time,
  closed,
} from './common.js';

const Devices = Type.Record(
  Type.String({ pattern: DEVICE_KIND_PATTERN }),
  Type.Integer({ minimum: 1, maximum: 10_000 }),
  {
    maxProperties: 64,
    ...closed,
    description: 'How many devices of each kind the task needs for itself: { "gpu": 2 }',
  },
);

export const ConstraintSchema = Type.Object(
  {
    label: Label,
    operator: Type.Enum(['in', 'notIn', 'exists', 'notExists']),
    values: Type.Optional(Type.Array(LabelValue, { maxItems: 64 })),
  },
  closed,
);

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
export const OptionViewSchemas = {
  ...OptionSchemas,
  priority: Type.Integer({ description: 'Higher first' }),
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

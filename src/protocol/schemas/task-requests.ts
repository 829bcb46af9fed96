/**
 * The schemas for submitting tasks. The options of a task, such as `timeout`, are defined as rows in
 * model/options/, from which `requestFields` derives schemas.
 */

import { type Static, Type } from 'typebox';
import { CONSTRAINT, REQUEST_ROWS } from '../../model/options/task.ts';
import { INTERNAL, PREVIEW } from '../../model/stability.ts';
import { MAX_DEPENDENCIES } from '../../model/workflow.ts';
import { PARAMETER_PATTERN } from '../../model/workflow-parameters.ts';
import { AttemptResultSchema } from './attempts.ts';
import { Closed, closed, FieldProblemFields, Id, Nullable, ReadonlyList } from './common.ts';
import { requestFields } from './options.ts';
import { BrotliPayloadSchema, RunSchema } from './run.ts';
import { ConditionField, TaskStateSchema } from './tasks.ts';

/** Exported so that OpenAPI has it as a named schema. */
export const ConstraintSchema = Type.Unsafe(CONSTRAINT.schema);

export const DependsOn = Type.Array(
  Type.Union([
    Id,
    Closed({
      id: Id,
      on: Type.Optional(ConditionField),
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

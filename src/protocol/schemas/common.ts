/**
 * The building blocks of the other schemas. `Type.Unsafe<T>(schema)` is validated like `schema`,
 * and only replaces the TypeScript type with `T`.
 */

import { Type } from 'typebox';
import { MAX_SCOPE_PATTERNS, SCOPE_PATTERN } from '../../model/access/scope.ts';
import {
  DEVICE_ID_PATTERN,
  DEVICE_KIND_PATTERN,
  ID_PATTERN,
  SECRET_NAME_PATTERN,
} from '../../model/ids.ts';
import { mapRows } from '../../model/options/option.ts';
import { LABEL, RESOURCES, TASK_ROWS } from '../../model/options/task.ts';
import { duration, gracePeriod, time } from '../../model/options/types.ts';
import type { Resources } from '../../model/task.ts';
import type { Duration as DurationInput } from '../../model/text/durations.ts';
import type { FieldPath } from '../errors.ts';

export const closed = { additionalProperties: false } as const;
/** An object that rejects unknown fields. */
export const Closed = <Fields extends Type.TProperties>(fields: Fields) =>
  Type.Object(fields, closed);
/** The parameters of a query. All are optional, and unknown ones are rejected. */
export const Query = <Fields extends Type.TProperties>(fields: Fields) =>
  Type.Partial(Type.Object(fields), closed);
/** An array whose TypeScript type is readonly. */
export const ReadonlyList = <Item extends Type.TSchema>(
  item: Item,
  options: Type.TArrayOptions = {},
) => Type.Unsafe<readonly Type.Static<Item>[]>(Type.Array(item, options));

export const Id = Type.String({ pattern: ID_PATTERN, maxLength: 128 });
export const QueuePatterns = ReadonlyList(Type.String({ pattern: SCOPE_PATTERN }), {
  minItems: 1,
  maxItems: MAX_SCOPE_PATTERNS,
  description:
    'The queues and handlers to which the token is limited. Each entry is a name, or a prefix such as billing-*',
});
export const Label = Type.Unsafe<string>(LABEL.schema);
export const Labels = Type.Unsafe<Record<string, string>>(TASK_ROWS.labels.schema);

/** The durations that are only arguments of requests. Stored durations are in model/options/. */
export const REQUEST_DURATIONS = {
  deadline: gracePeriod('365d'),
  every: duration({ min: '1s', max: '30d' }),
  duration: duration({ max: '30d' }),
  idleTimeout: duration({ min: '1s', max: '12h' }),
  olderThan: gracePeriod('36500d'),
  ttl: duration({ max: '36500d' }),
  wait: duration({ max: '60s' }),
};
export type DurationField = keyof typeof REQUEST_DURATIONS;
const describe = <Input>(
  { schema, hint }: Pick<typeof time, 'schema' | 'hint'>,
  description: string,
) => Type.Unsafe<Input>({ ...schema, description: `${description}. ${hint}` });
/** The schema does not check the format or range. The handler does that with `requireDuration`. */
export const Duration = (field: DurationField, description: string) =>
  describe<DurationInput>(REQUEST_DURATIONS[field], description);
export const Time = (description: string) => describe<number | string>(time, description);

export const ResourcesSchema = Type.Unsafe<Resources>({
  ...RESOURCES.schema,
  required: Object.keys(RESOURCES.fields),
  properties: mapRows(RESOURCES.fields, (row) => row.schema),
});
export const SecretName = Type.String({ pattern: SECRET_NAME_PATTERN });
export const DeviceIds = Type.Record(
  Type.String({ pattern: DEVICE_KIND_PATTERN }),
  ReadonlyList(Type.String({ pattern: DEVICE_ID_PATTERN }), { maxItems: 10_000 }),
  { maxProperties: 64, ...closed },
);

export const Nullable = <T extends Type.TSchema>(schema: T, options: Type.TSchemaOptions = {}) =>
  Type.Union([schema, Type.Null()], options);

/** Present if an error is about one field of the request. */
export const FieldProblemFields = {
  path: Type.Optional(
    Type.Unsafe<FieldPath>(
      Type.Array(Type.Union([Type.String(), Type.Integer()]), {
        description:
          'The path to the invalid field, as a list of names and array indexes, or the name of the invalid parameter',
      }),
    ),
  ),
  reason: Type.Optional(
    Type.String({
      description: 'What is wrong with that field. This text does not repeat the path',
    }),
  ),
};

export const ProblemSchema = Type.Object({
  type: Type.String(),
  title: Type.String(),
  status: Type.Integer(),
  code: Type.String(),
  detail: Type.String(),
  retryAfterMs: Type.Optional(Type.Integer()),
  term: Type.Optional(Type.Integer({ description: 'The current term, with the code wrongTerm' })),
  ...FieldProblemFields,
});

/** For http_sd_configs of Prometheus, which rejects the response if any value is not a string. */
export const TargetsResponseSchema = Type.Array(
  Type.Object({
    targets: Type.Array(Type.String()),
    labels: Type.Record(Type.String(), Type.String()),
  }),
);

export const RequestId = Type.Optional({
  ...Id,
  description:
    'An id of your choice for this request. If you repeat the request with the same id, nothing more is changed',
} as typeof Id);

export const Application = Type.Optional(
  Type.String({ description: 'The application that owns this resource, if any' }),
);

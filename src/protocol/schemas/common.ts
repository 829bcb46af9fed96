import { Type } from 'typebox';
import {
  DEVICE_ID_PATTERN,
  DEVICE_KIND_PATTERN,
  ID_PATTERN,
  SECRET_NAME_PATTERN,
} from '../../model/ids.js';
import { MAX_SCOPE_PATTERNS, SCOPE_PATTERN } from '../../model/scope.js';
import { type DurationField, MAX_DURATIONS, toMilliseconds } from '../durations.js';

export const closed = { additionalProperties: false } as const;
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
export const LabelValue = Type.String({ maxLength: 256 });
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

export const ResourcesSchema = Type.Object(
  {
    cpuMillis: Type.Integer({ minimum: 0, maximum: 10_000_000 }),
    memoryMiB: Type.Integer({ minimum: 0, maximum: 100_000_000 }),
    slots: Type.Integer({ minimum: 0, maximum: 100_000 }),
  },
  closed,
);
export const SecretName = Type.String({ pattern: SECRET_NAME_PATTERN });
export const DeviceIds = Type.Record(
  Type.String({ pattern: DEVICE_KIND_PATTERN }),
  Type.Unsafe<readonly string[]>(
    Type.Array(Type.String({ pattern: DEVICE_ID_PATTERN }), { maxItems: 10_000 }),
  ),
  { maxProperties: 64, ...closed },
);

export type SchemasOf<Table> = { readonly [Name in keyof Table]: Type.TSchema };

export const Time = (description: string) =>
  Type.Union([Type.Number({ minimum: 0, maximum: YEAR_9999_MS }), Type.String({ maxLength: 64 })], {
    description: `${description}: milliseconds since 1970, or an ISO 8601 time with its offset, like 2026-12-24T18:00:00+01:00`,
  });

export const Nullable = <T extends Type.TSchema>(schema: T) => Type.Union([schema, Type.Null()]);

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

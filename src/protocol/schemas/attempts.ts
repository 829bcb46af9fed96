/** The schemas of an attempt and its result. An *epoch* identifies one attempt in the cluster. */

import { Type } from 'typebox';
import { INTERNAL, PREVIEW } from '../../model/stability.ts';
import { MAX_ERROR_DETAILS_CHARS } from '../../model/steps/history.ts';
import { ATTEMPT_OUTCOMES, type SerializedError } from '../../model/task.ts';
import { MAX_TIME_MARKS } from '../../model/tasks/output-times.ts';
import { Nullable, ReadonlyList } from './common.ts';
import { PAYLOAD_FIELDS } from './run.ts';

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

export const ProgressSchema = Type.Object({
  fraction: Nullable(Type.Number({ minimum: 0, maximum: 1 })),
  message: Nullable(Type.String({ maxLength: 1024 })),
  data: Type.Optional(Type.Unknown({ description: 'Any JSON value of at most 16 KiB' })),
});

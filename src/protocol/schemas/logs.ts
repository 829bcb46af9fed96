/**
 * The schemas for reading the output of tasks. An attempt is identified by its epoch, a number that
 * rises with every assignment in the cluster.
 */

import { type Static, Type } from 'typebox';
import { MAX_LOGS_PER_QUESTION } from '../../model/tasks/removals.ts';
import { MAX_PAGE_BYTES, type RawOutput } from '../log-frames.ts';
import { AttemptResultSchema } from './attempts.ts';
import { Closed, Duration, Id, Nullable, Query, ReadonlyList } from './common.ts';
import { TaskStateSchema } from './tasks.ts';

const Offset = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
const { output, outputSegments, outputBase64, outputTimes } = AttemptResultSchema.properties;
/** The output in the format of a result: see NO_RESULT in model/task.ts. */
const outputFields = { output, outputSegments, outputBase64, outputTimes };
const sinceOffset = Type.Optional(
  Type.Integer({
    minimum: 0,
    description:
      'If the request has `since`, the bytes before this position were left out because they are older. You can still read them',
  }),
);

/** A position in a log: `from` bytes into the first attempt that has this epoch or a later one. */
const LogOffsetSchema = Closed({ epoch: Offset, from: Offset });
/** A position in the output of a task: `from` bytes into the attempt with this `epoch`. */
export type LogOffset = Static<typeof LogOffsetSchema>;

/** A chunk of one attempt's output. A task's log is the output of all its attempts in order. */
export const LogPageSchema = Type.Object({
  /** The state of the task, as the responding manager knows it. */
  state: TaskStateSchema,
  /** The attempt that wrote the output. The fields are 0, 0 and null before the first attempt. */
  attempt: Type.Integer(),
  epoch: Type.Integer(),
  nodeId: Nullable(Type.String()),
  continues: Type.Optional(
    Type.Literal(true, {
      description:
        'Set if this output continues an attempt that was suspended for a wait. The earlier output is under an earlier epoch',
    }),
  ),
  from: Type.Integer({
    description:
      'The position of the first byte. If this is larger than the position that you asked for, the bytes in between have been lost',
  }),
  sinceOffset,
  ...outputFields,
  missing: Nullable(Type.String(), {
    description: 'A readable explanation of why a part of the output may be missing at the moment',
  }),
  next: Nullable(LogOffsetSchema, {
    description:
      'The position of the next chunk, or null if the task has finished and there is no more output',
  }),
});
export type LogPage = Static<typeof LogPageSchema>;

/** The request of a manager to a worker. `from` can be negative, as in a query. */
export interface LogRequest extends LogOffset {
  readonly taskId: string;
  /** How long the response can wait for new output. */
  readonly waitMs: number;
  /** Leaves out the lines before this time. */
  readonly since?: number;
  /** Allows a response with up to this many raw bytes (log-frames.ts). */
  readonly maxBytes?: number;
  /** Asks for the archive of the files that the attempt has collected, instead of its log. */
  readonly isForFiles?: true;
}

/** One segment can fill a large page, which has more bytes than the output in a result. */
const PageSegments = ReadonlyList(Type.Integer({ minimum: 0, maximum: MAX_PAGE_BYTES }), {
  maxItems: 10_000,
});

/** `finished` marks the end of the output. Null if the worker has no output of the attempt. */
export const LogResponseSchema = Type.Union([
  Closed({
    from: Offset,
    to: Offset,
    sinceOffset,
    ...outputFields,
    outputSegments: PageSegments,
    finished: Type.Boolean(),
  }),
  Type.Null(),
]);
export type LogResponse = (Static<typeof LogResponseSchema> & RawOutput) | null;

export const LogQuerySchema = Query({
  epoch: Type.Integer({
    minimum: 0,
    maximum: Number.MAX_SAFE_INTEGER,
    description:
      'The epoch of the attempt to read, or 0 to begin with the first attempt. By default you get the latest attempt, or the first attempt if the handler uses steps',
  }),
  from: Type.Integer({
    minimum: -Number.MAX_SAFE_INTEGER,
    maximum: Number.MAX_SAFE_INTEGER,
    description:
      "How many bytes of the attempt's output to skip. A negative number counts back from the current end. Default: 0",
  }),
  since: Type.Integer({
    minimum: 0,
    maximum: Number.MAX_SAFE_INTEGER,
    description:
      'Leaves out the lines that arrived before this time, in milliseconds since 1970. Without `epoch` and `from`, all attempts are searched',
  }),
  wait: Duration('wait', 'How long to wait for new output'),
  consistency: Type.Enum(['linearizable', 'stale']),
});

const StoredLogRefSchema = Closed({
  taskId: Id,
  epoch: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
  isRetained: Type.Boolean({ description: 'Whether the task has asked for a `logRetention`' }),
});
export type StoredLogRef = Static<typeof StoredLogRefSchema>;

export const DeletedLogsBodySchema = Closed({
  logs: ReadonlyList(StoredLogRefSchema, { maxItems: MAX_LOGS_PER_QUESTION }),
});

export const DeletedLogsSchema = Type.Object({
  deletedRevision: Type.Integer({ description: 'Changes whenever a user deletes tasks' }),
  epochs: ReadonlyList(Type.Integer(), { description: 'The logs that the worker must delete' }),
});

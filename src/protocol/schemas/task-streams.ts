import { type Static, Type } from 'typebox';
import { TaskViewSchema } from './tasks.ts';

/**
 * STREAM-PART-POSITION: the stream's id, the index of a stored part, and a position in the stream.
 */
export const StreamCursor = Type.String({
  maxLength: 128,
  pattern: '^[a-z0-9.]+-\\d{1,15}-\\d{1,15}$',
  description: "Where to continue in a task's stream: the `cursor` of the previous page",
});

const StreamItemSchema = Type.Object({
  type: Type.Enum(['chunks', 'reset'], {
    description:
      'With `chunks`, the step has emitted `values`. With `reset`, the step has begun a new try or was replaced by a later step, so discard its earlier chunks',
  }),
  step: Type.String({
    description: 'The name of the step, or `(handler)` in a handler without steps',
  }),
  values: Type.Array(Type.Unknown()),
  json: Type.Optional(
    Type.String({
      description:
        'The JSON text of `values` as they were emitted. It is set only if `values` differs from it, as with a 64-bit integer or a float such as 1.0',
    }),
  ),
});

export const StreamPageSchema = Type.Object({
  isRestarted: Type.Boolean({
    description:
      'Whether the stream has begun anew since the given cursor, for example after `continueAsNew`. If so, discard the chunks of all earlier pages',
  }),
  items: Type.Array(StreamItemSchema),
  cursor: StreamCursor,
  hasMore: Type.Boolean({ description: 'Whether the next page can be read without waiting' }),
  /** Only the last page of a finished task has the task. */
  task: Type.Optional(TaskViewSchema),
});
/** A page of the chunks that the steps of a task have emitted. */
export type StreamPage = Static<typeof StreamPageSchema>;

/**
 * The schemas of `pollWaits`, with which a client waits for many tasks in one request. The client
 * keeps a set of waits on the leader, and each request sends only the changes to that set.
 */

import { type Static, Type } from 'typebox';
import { MAX_ADDED_WAITS, MAX_REMOVED_WAITS } from '../routes/tasks.ts';
import { Closed } from './common.ts';
import { StreamCursor, StreamPageSchema } from './task-streams.ts';
import { TaskViewSchema } from './tasks.ts';

const Key = Type.Integer({
  minimum: 0,
  maximum: Number.MAX_SAFE_INTEGER,
  description:
    'Identifies a wait. The caller chooses the key, and must never reuse it for another wait',
});

const WaitRequestSchema = Closed({
  key: Key,
  // This is not `Id`, so that a malformed id fails only its own wait, and not the whole request.
  taskId: Type.String({ maxLength: 1024 }),
  progressAfter: Type.Optional(
    Type.Integer({
      minimum: 0,
      description:
        'A revision of the task. The wait also becomes ready if the task reports progress after this revision',
    }),
  ),
  /**
   * The wait also becomes ready if the stream continues. Its result has `stream`, and no `task`.
   */
  streamCursor: Type.Optional(StreamCursor),
  immediate: Type.Optional(
    Type.Boolean({
      description: 'Makes the wait ready immediately, whatever state the task is in',
    }),
  ),
});
/** A wait for one task. It is ready when the task is finished or missing. */
export type WaitRequest = Static<typeof WaitRequestSchema>;

export const WaitsBodySchema = Closed({
  set: Type.Optional(
    Type.String({
      maxLength: 64,
      description:
        'The id of the set, from an earlier response. If you leave it out, a new set is created and returned immediately',
    }),
  ),
  add: Type.Optional(Type.Array(WaitRequestSchema, { maxItems: MAX_ADDED_WAITS })),
  remove: Type.Optional(Type.Array(Key, { maxItems: MAX_REMOVED_WAITS })),
});

const WaitResultSchema = Type.Object({
  key: Key,
  task: Type.Optional(TaskViewSchema),
  stream: Type.Optional(StreamPageSchema),
  error: Type.Optional(Type.Object({ code: Type.String(), detail: Type.String() })),
});
/** A wait that is ready, or was refused. It has one of `task`, `stream` and `error`. */
export type WaitResult = Static<typeof WaitResultSchema>;

export const WaitsResponseSchema = Type.Object({
  set: Type.String(),
  results: Type.Array(WaitResultSchema, {
    description:
      'The waits in `add` that were refused. If the request has `wait`, this also has a page of the waits that are ready. A ready wait is returned again and again until you remove it',
  }),
});

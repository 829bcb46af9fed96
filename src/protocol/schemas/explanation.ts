import { type Static, Type } from 'typebox';
import { INTERNAL } from '../../model/stability.ts';
import { Nullable } from './common.ts';
import { PendingReasonField, TaskKindField, TaskStateSchema } from './tasks.ts';

export const ExplanationSchema = Type.Object({
  id: Type.String(),
  state: TaskStateSchema,
  /** A sentence for people. */
  summary: Type.String(),
  /** What would unblock the task, one sentence each. */
  unblock: Type.Array(Type.String()),
  pendingReason: PendingReasonField,
  limitedBy: Type.Optional(
    Type.String({ ...INTERNAL, description: 'The shared queue that holds the task back' }),
  ),
  waitsFor: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'The chain of tasks that this task is waiting for. Of a long chain, you get the first nine tasks and the last task',
    }),
  ),
  facts: Type.Array(Type.String(), {
    description:
      'The information in `position`, `competing`, `reservation` and `recentWaits`, written as sentences',
  }),
  position: Nullable(
    Type.Integer({
      description:
        "The task's position, starting at 1, among the due tasks of its queue that could use the same nodes. If several groups take turns, this is an estimate. It is null if the task is not due, or if no node could run it",
    }),
  ),
  competing: Type.Array(
    Type.Object({
      queue: Nullable(
        Type.String({
          description:
            'The name of the queue. After the first ten queues, one entry with null sums up all the others',
        }),
      ),
      running: Type.Integer(),
      pending: Type.Integer(),
      maxPriority: Nullable(
        Type.Integer({ description: 'The highest priority among the pending tasks' }),
      ),
    }),
    {
      description:
        'The other tasks that are using, or waiting for, the nodes that could run this task',
    },
  ),
  reservation: Nullable(
    Type.Object(
      {
        nodeId: Type.String(),
        taskId: Nullable(
          Type.String({
            description:
              'The task for which the node is reserved, or null if the caller may not see that task',
          }),
        ),
        kind: TaskKindField,
        priority: Type.Integer(),
      },
      {
        description:
          "The task's own reservation of a node. If it has none, this is another task's reservation that keeps this task off a node",
      },
    ),
  ),
  recentWaits: Nullable(
    Type.Object(
      { count: Type.Integer(), meanMs: Type.Number(), maxMs: Type.Number() },
      {
        description:
          "How long attempts in the task's queue have waited during the last five minutes",
      },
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
/** Why a task does or does not run, as sentences for people and as fields for programs. */
export type Explanation = Static<typeof ExplanationSchema>;

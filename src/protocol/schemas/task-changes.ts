/** The schemas for retrying, updating and deleting tasks, singly or by filter. */

import { type Static, Type } from 'typebox';
import { TASK_ROWS } from '../../model/options/task.ts';
import { Closed, Duration, Id, Nullable, Time } from './common.ts';
import { TaskRequestSchema } from './task-requests.ts';
import { ALL_VIEW_FIELDS, KindFilterSchema, TaskStateSchema, type TaskView } from './tasks.ts';

export const RerunBodySchema = Closed({
  id: Type.Optional({
    ...Id,
    description: 'The id of the copy. Default: a new UUID v7',
  } as typeof Id),
  afterRollback: Type.Optional(
    Type.Boolean({ description: 'Submit the copy although a rollback has followed the failure' }),
  ),
  // A manager of 0.15.0 rejects unknown fields, so it cannot run the unedited task by mistake.
  edit: Type.Optional(TaskRequestSchema),
});

export const TaskUpdateSchema = Closed({
  priority: Type.Optional(Type.Unsafe<number>(TASK_ROWS.priority.schema)),
  runAt: Type.Optional(
    Time(
      "The new start time, or `now`. It replaces the task's `runAt`, its `delay` and any current backoff",
    ),
  ),
});
/** The changes of a pending task: its `priority`, its `runAt`, or both. */
export type TaskUpdate = Static<typeof TaskUpdateSchema>;

const TaskRejectionSchema = Type.Object({
  id: Type.String(),
  code: Type.String(),
  detail: Type.String(),
});
export type TaskRejection = Static<typeof TaskRejectionSchema>;

/**
 * A task after its retry. `dependents` has the ids of up to 1000 tasks that had ended because of
 * it. If those tasks were to be retried too, `rejectedDependents` has the first 100 that were not.
 */
export type RetriedTask = TaskView & {
  dependents?: string[];
  rejectedDependents?: TaskRejection[];
};
export const RetriedTaskSchema = Type.Unsafe<RetriedTask>(
  Type.Object({
    ...ALL_VIEW_FIELDS,
    dependents: Type.Optional(
      Type.Array(Type.String(), {
        description:
          'Up to 1000 tasks that had ended because of this task, or because of the same root cause',
      }),
    ),
    rejectedDependents: Type.Optional(
      Type.Array(TaskRejectionSchema, {
        description: 'With `dependents=retry`: the first 100 dependents that could not be retried',
      }),
    ),
  }),
);

export const BulkProgressSchema = Type.Object({
  isSearching: Type.Boolean({
    description: 'Whether the search is still going on, in which case `total` may still grow',
  }),
  found: Type.Record(Type.String(), Type.Integer(), {
    description:
      'What the latest search has found. Jobs are counted by state, and other tasks by kind',
  }),
  total: Type.Integer({ description: 'How many tasks are selected' }),
  changed: Type.Integer({
    description: 'How many tasks have been changed in all calls so far',
  }),
  descendants: Type.Optional(
    Type.Integer({
      description:
        'Only in a delete, once the search has ended: how many members, children and further descendants go with the selected tasks. Workflows, and tasks that are selected themselves, are not counted',
    }),
  ),
  rejectedCount: Type.Integer(),
  rejected: Type.Array(TaskRejectionSchema, {
    description: 'The first 100 tasks that could not be changed',
  }),
  leftOut: Type.Optional(
    Type.Array(Type.String(), {
      description:
        'Only in a dry run of a retry or a delete: the ids of all tasks that will be left out, such as a task that has undone its work, or a child for which an ancestor no longer waits. These tasks also count as rejected',
    }),
  ),
  cursor: Nullable(
    Type.String({
      description:
        'Repeat the request with this cursor to continue. It is null when nothing is left to do',
    }),
  ),
});
/** How far a change by filter has come. */
export type BulkProgress = Static<typeof BulkProgressSchema>;

export const DeleteTaskResponseSchema = Type.Object({
  revision: Type.Integer(),
  descendants: Type.Optional(
    Type.Integer({
      description:
        'How many members, children and further descendants this request has deleted, without workflows. To count them beforehand, send the id to `POST /v1/tasks/delete` with `dryRun`',
    }),
  ),
});

export const NamedRetrySchema = Type.Union([
  Type.Object({ state: TaskStateSchema, dependents: Type.Array(Type.String()) }),
  Type.Object({ code: Type.String(), detail: Type.String() }),
]);
/** The state of a task after its retry and the tasks that had ended because of it, or an error. */
export type NamedRetry = Static<typeof NamedRetrySchema>;

export const PurgeBodySchema = Closed({
  olderThan: Duration('olderThan', 'Deletes only the tasks that finished at least this long ago'),
  kind: KindFilterSchema,
  queue: Type.Optional(Id),
  state: Type.Optional(Type.Enum(['succeeded', 'failed', 'cancelled'])),
});
/** Limits a purge to one queue, or to tasks that ended in one state. */
export type PurgeFilter = Omit<Static<typeof PurgeBodySchema>, 'olderThan'>;
export const PurgeResponseSchema = Type.Object({ purged: Type.Integer(), more: Type.Boolean() });

/** The schemas for showing tasks. A *revision* numbers the changes of the cluster's state. */

import { type Static, Type } from 'typebox';
import { TASK_ROWS } from '../../model/options/task.ts';
import { PENDING_REASONS, type PendingReason } from '../../model/queue.ts';
import { INTERNAL, PREVIEW } from '../../model/stability.ts';
import { UNDO_STATES } from '../../model/steps/undo.ts';
import { CONDITIONS, TASK_STATES, type TaskStatus } from '../../model/task.ts';
import { KIND_FILTERS, TASK_KINDS } from '../../model/tasks/kind.ts';
import {
  AttemptOutcomeSchema,
  AttemptResultSchema,
  AttemptSchema,
  ProgressSchema,
} from './attempts.ts';
import { Nullable } from './common.ts';
import { viewFields } from './options.ts';

export const ConditionField = Type.Enum(CONDITIONS);
export const DependencyViewSchema = Type.Object({
  id: Type.String(),
  on: ConditionField,
  results: Type.Optional(Type.Boolean()),
});

export const TaskStateSchema = Type.Enum(TASK_STATES);

export const TaskCountsSchema = Type.Object({
  total: Type.Integer(),
  counts: Type.Object({
    pending: Type.Integer(),
    assigned: Type.Integer(),
    running: Type.Integer(),
    succeeded: Type.Integer(),
    failed: Type.Integer(),
    cancelled: Type.Integer(),
  }),
});
/** How many tasks match a filter, in all and in each state. */
export type TaskCounts = Static<typeof TaskCountsSchema>;

export const PendingReasonField = Type.Unsafe<PendingReason | null>(
  Nullable(
    Type.Enum([...PENDING_REASONS], {
      description:
        "Why a pending task has not started. The reason can change while the task's revision stays the same",
    }),
  ),
);

export const TaskKindField = Type.Enum(TASK_KINDS, {
  description:
    "A `job` is work that was submitted. A `workflow` represents a whole workflow or array. An `instance` is a replica of a service. A `rollout` task is a service's preflight or `beforeRollout` task. A `backup` task backs up or restores a volume",
});
export const KindFilterSchema = Type.Optional(
  Type.Enum(KIND_FILTERS, { description: 'Selects the tasks of this kind. Default: job' }),
);

export const PreemptorSchema = Nullable(
  Type.Object(
    { taskId: Type.String(), queue: Type.String(), serviceId: Nullable(Type.String()) },
    {
      description: 'The task or replica that needed the room, or null if your token may not see it',
    },
  ),
);

export const TaskViewFields = {
  id: Type.String(),
  state: TaskStateSchema,
  kind: TaskKindField,
  pendingReason: PendingReasonField,
  run: Type.Unknown(),
  ...viewFields(TASK_ROWS),
  attempt: Type.Integer(),
  epoch: Type.Integer(),
  nodeId: Nullable(Type.String()),
  lostAttempts: Type.Integer({
    description: 'How many attempts were lost. They do not count towards `maxAttempts`',
  }),
  cancelRequested: Type.Boolean(),
  deadlineMissed: Type.Boolean({
    ...INTERNAL,
    description: 'Whether the task is being stopped because it has missed its deadline',
  }),
  evicted: Type.Boolean({
    ...INTERNAL,
    description:
      'Whether the task is being stopped because of a drain of its node, or because of preemption',
  }),
  revocation: Nullable(
    Type.Object(
      {
        outcome: AttemptOutcomeSchema,
        reason: Nullable(Type.String()),
        nonRetryable: Type.Boolean(),
      },
      {
        description:
          'Set while an exclusive attempt has been given up, but its lease has not run out yet. It says how the attempt will end',
      },
    ),
    INTERNAL,
  ),
  rejections: Type.Unsafe<TaskStatus['rejections']>(
    Type.Array(Type.Object({ nodeId: Type.String(), variant: Nullable(Type.String()) }), {
      ...INTERNAL,
      description: 'The nodes that were unable to run the task',
    }),
  ),
  stuckAt: Type.Number({
    ...INTERNAL,
    description:
      "If the task's code is still running after its stop timeout, this is when that was noticed. Otherwise it is 0",
  }),
  replacedBy: Nullable(
    Type.String({
      description:
        'The newer task with the same unique key that has replaced and cancelled this task',
    }),
  ),
  /** When the wait before the next attempt ends, or 0 if there is no such wait. */
  backoffUntil: Type.Number(),
  /** A task that may have killed its worker runs alone until this time. It is 0 for other tasks. */
  quarantinedUntil: Type.Number(INTERNAL),
  submittedAt: Type.Number(),
  retriedAt: Type.Number({
    description:
      'When the task was last retried after it had finished, or 0 if it never was. Only the attempts since then count',
  }),
  finishedAt: Nullable(Type.Number()),
  revision: Type.Integer(),
  submittedRevision: Type.Integer(INTERNAL),
  progress: Nullable(ProgressSchema),
  attempts: Type.Array(AttemptSchema),
  result: Nullable(AttemptResultSchema),
};
/**
 * The fields that a task's view only has if they apply to that task. The export lets the build find
 * their descriptions.
 */
export const OptionalViewFieldsSchema = Type.Partial(
  Type.Object({
    retrying: Type.Object(
      {
        step: Nullable(
          Type.String({
            description: 'The name of the step that has failed, if the failure was in a step',
          }),
        ),
        error: Type.String(),
        failedAt: Type.Number(),
      },
      {
        description: "The task's latest failure. Only set while the task is waiting for a retry",
      },
    ),
    undo: Type.Enum(UNDO_STATES, {
      ...PREVIEW,
      description:
        "Only set if the task's steps have an `undo`, and the task has failed or was cancelled. `running` means that the task is being undone, and `done` that it has been undone. `outstanding` means that the task has ended, although an `undo` has not run or has failed",
    }),
    undoHeldBy: Type.String({
      ...PREVIEW,
      description:
        'Only set if the undoing is outstanding because this descendant has passed an irreversible step, or has not been undone itself. A cancel begins the undoing all the same',
    }),
    dependsOn: Type.Array(DependencyViewSchema),
    workflowId: Type.String({ description: 'The workflow or array that the task belongs to' }),
    parentId: Type.String({
      description:
        'For a child, and for the workflow that holds the children of one call: the task whose handler has started them',
    }),
    subtasks: Type.Object(
      {
        total: Type.Integer(),
        ended: Type.Integer(),
        failed: Type.Integer({ description: 'How many of the ended tasks have failed' }),
      },
      {
        description:
          "How far a workflow, array or parent has come. For a parent, it counts the children of the `runChildren` calls that have not ended. An array inside a workflow counts as one task. The counts can change while the task's revision stays the same",
      },
    ),
    serviceId: Type.String({
      ...PREVIEW,
      description:
        'The service that the task belongs to, if the task is an instance or a `beforeRollout` task',
    }),
    arrayIndex: Type.Integer({ ...INTERNAL, description: 'The index of an element of an array' }),
    scheduleId: Type.String({ description: 'The schedule that has submitted the task' }),
    startedBy: Type.String({
      description:
        "The name of the token that has started this run of a schedule by hand. `submittedBy` stays the schedule's token, whose rights the run has",
    }),
    canChange: Type.Boolean({
      ...INTERNAL,
      description: 'Whether the caller may cancel and retry this workflow or array',
    }),
    preemption: Type.Object(
      {
        by: PreemptorSchema,
        epoch: Type.Integer({ description: 'The attempt that was told to stop' }),
        count: Type.Integer({
          description:
            'How often the task has been preempted. After 3 times, it will not be preempted again',
        }),
      },
      {
        description:
          'The last time that the task was stopped to make room for other work, if that has ever happened',
      },
    ),
    causedBy: Type.String({
      description:
        'If the task has ended because of another task, this is the task that was the root cause',
    }),
    joined: Type.String({
      description:
        "The task that held this task's unique key. This task ends in the same way as that task",
    }),
  }),
);
/**
 * A task with all its options, its last attempts and its result. Durations are milliseconds, and
 * times are milliseconds since 1970.
 */
export type TaskView = {
  // Spelled out, because TypeBox's own type for this many fields is too deep for the compiler.
  [Name in keyof typeof TaskViewFields]: Static<(typeof TaskViewFields)[Name]>;
} & Static<typeof OptionalViewFieldsSchema>;
export const ALL_VIEW_FIELDS: Type.TProperties = {
  ...TaskViewFields,
  ...OptionalViewFieldsSchema.properties,
};
export const TaskViewSchema = Type.Unsafe<TaskView>(Type.Object(ALL_VIEW_FIELDS));

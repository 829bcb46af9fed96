import { Type } from 'typebox';
import { PENDING_REASONS } from '../../model/queue.ts';
import { INTERNAL, PREVIEW } from '../../model/stability.ts';
import { ABORTED_STEPS_CHOICES } from '../../model/steps/history.ts';
import { UNDO_STATES } from '../../model/steps/undo.ts';
import { CONDITIONS } from '../../model/tasks/condition.ts';
import { FINGERPRINT_PATTERN } from '../../model/tasks/error-groups.ts';
import { MAX_BULK_IDS, MAX_NAMED_RETRIES } from '../routes/tasks.ts';
import * as checkpoints from '../schemas/checkpoints.ts';
import { Closed, Duration, Id, Nullable, Query } from '../schemas/common.ts';
import * as explanation from '../schemas/explanation.ts';
import * as files from '../schemas/files.ts';
import * as logs from '../schemas/logs.ts';
import * as overview from '../schemas/overview.ts';
import * as changes from '../schemas/task-changes.ts';
import * as requests from '../schemas/task-requests.ts';
import * as taskStreams from '../schemas/task-streams.ts';
import * as tasks from '../schemas/tasks.ts';
import * as waits from '../schemas/waits.ts';
import * as workflows from '../schemas/workflows.ts';
import {
  Consistency,
  ConsistencyQuery,
  Cursor,
  Limit,
  PageFields,
  RevisionSchema,
  type SomeRows,
} from './common.ts';

const Fingerprint = Type.String({
  pattern: FINGERPRINT_PATTERN,
  description:
    'Selects the failed tasks of this error group. With the state `retrying`, it selects the retrying tasks of the group instead',
});
const TimeBound = Type.Union([Type.Integer({ minimum: 0 }), Type.String({ maxLength: 64 })]);
const TaskFilterFields = {
  kind: tasks.KindFilterSchema,
  serviceId: Type.String({
    ...PREVIEW,
    maxLength: 63,
    description: 'Selects the instances of this service. This implies the kind `instance`',
  }),
  state: Type.Enum([...tasks.TaskStateSchema.enum, 'unfinished', ...CONDITIONS], {
    description:
      'Selects tasks by state. `unfinished` means pending, assigned or running. `retrying` selects the tasks that wait for another try after a failed attempt or step. `backlog`, `delayed`, `suspended` and `blocked` select the pending tasks that the dashboard lists under those names, so `delayed` does not include retrying tasks',
  }),
  pendingReason: Type.Enum([...PENDING_REASONS], {
    description:
      'Selects the tasks that are pending for this reason. For a group of reasons, such as `backlog`, use `state`',
  }),
  nodeId: Id,
  handler: Id,
  queue: Id,
  group: Type.String({ minLength: 1, maxLength: 128 }),
  hasGroup: Type.Boolean({
    description: 'With `false`, selects the tasks without a group. With `true`, selects the others',
  }),
  key: Type.String({
    minLength: 1,
    maxLength: 256,
    description: 'Selects the tasks with this unique key',
  }),
  label: Type.String({
    maxLength: 512,
    description: 'Selects the tasks with this label, written as NAME=VALUE',
  }),
  atMostOnce: Type.Boolean({
    description:
      'With `true`, selects the jobs that run at most once, because they have `maxAttempts: 1` and allow no lost attempts. With `false`, selects the other tasks',
  }),
  undo: Type.Enum(UNDO_STATES, {
    ...PREVIEW,
    description:
      'Selects the tasks with this state of their undoing. `outstanding` selects the ended tasks with an `undo` that has not run or has failed',
  }),
  /** Compared with the time at which a task finished, or was submitted if it is not finished. */
  since: TimeBound,
  until: TimeBound,
  text: Type.String({
    minLength: 1,
    maxLength: 256,
    description:
      'Selects the tasks that contain this text in their id, command, handler input, output, value or error. The lines and matrix values of an array are not searched',
  }),
  ignoreCase: Type.Boolean({
    description: 'With `true`, `text` also matches where upper and lower case differ',
  }),
  fingerprint: Fingerprint,
};
const TaskQuerySchema = Query({
  ...TaskFilterFields,
  order: Type.Enum(['newest', 'oldest']),
  ...PageFields,
});
const AfterRollback = Type.Boolean({
  description:
    'Retries although a task with `ranAndFailed` or `always` has run after the failure, and may have undone earlier work. A retry by id then also runs a child on which its parent has given up, or an outdated member or child',
});

/** The fields with which a bulk change selects its tasks. */
const BulkFields = {
  filter: Query({
    ...TaskFilterFields,
    schedule: Type.String({
      maxLength: 128,
      description: 'Selects the tasks whose label `schedule` has this value',
    }),
    ids: Type.Array(Id, {
      maxItems: MAX_BULK_IDS,
      description:
        'Selects exactly these tasks, which may be of any kind. The filter must then have no other field',
    }),
  }),
  dryRun: Type.Optional(
    Type.Boolean({
      description:
        'Makes this call search without changing any task. If your calls may be repeated, begin with a dry run, because the cursor that it returns fixes which tasks are selected',
    }),
  ),
  cursor: Cursor,
};
const AbortedSteps = Type.Enum(ABORTED_STEPS_CHOICES, {
  description:
    'Whether to repeat or to keep the steps that returned after a cancel had aborted their signal. Without this choice, a task with such a step is not retried',
});
const RetryChoices = {
  abortedSteps: AbortedSteps,
  afterRollback: AfterRollback,
  checkpoints: Type.Enum(['keep', 'drop'], {
    description:
      'With `drop`, a handler starts from the beginning, so its side effects will happen again. Default: keep',
  }),
};
const CancelFields = {
  force: Type.Optional(Type.Boolean()),
  reason: Type.Optional(Type.String({ description: 'A longer reason is cut to 1,024 characters' })),
};

export const TASK_CONTRACTS = {
  submitTask: {
    query: Query({ wait: Duration('wait', 'How long to wait for the result') }),
    body: requests.SubmitRequestSchema,
    response: requests.SubmitResultSchema,
  },
  submitTasks: {
    query: Query({
      wait: Duration(
        'wait',
        'How long to wait for the results. As soon as one task has ended, the response waits at most 20 ms more for the other tasks',
      ),
    }),
    body: Type.Array(requests.SubmitRequestSchema, { minItems: 1, maxItems: 10_000 }),
    response: requests.SubmitTasksResponseSchema,
  },
  listTasks: {
    query: TaskQuerySchema,
    response: Type.Object({
      tasks: Type.Array(tasks.TaskViewSchema),
      cursor: Nullable(Type.String()),
      lastScannedAt: Nullable(Type.Number(), {
        description:
          'The time of the last task that was checked for this page, which shows how far the search has come',
      }),
      revision: Type.Integer(),
    }),
  },
  countTasks: {
    query: Query({ ...TaskFilterFields, consistency: Consistency }),
    response: tasks.TaskCountsSchema,
  },
  getTask: {
    query: Query({
      wait: Duration('wait', 'How long to wait for the task to finish'),
      progressAfter: Type.Integer({
        minimum: 0,
        description:
          'A revision of the task. The wait also ends if the task reports progress after this revision',
      }),
      consistency: Consistency,
    }),
    response: tasks.TaskViewSchema,
  },
  pollWaits: {
    query: Query({ wait: Duration('wait', 'How long to wait for a result') }),
    body: waits.WaitsBodySchema,
    response: waits.WaitsResponseSchema,
  },
  cancelTask: {
    body: Closed({
      ...CancelFields,
      unlessJoined: Type.Optional(
        Type.Boolean({
          description:
            'Leaves the task unchanged if it was submitted with a `callerId`, and another caller has since submitted the same id or unique key',
        }),
      ),
    }),
    response: tasks.TaskViewSchema,
  },
  cancelTasks: {
    body: Closed({ ...BulkFields, ...CancelFields }),
    response: changes.BulkProgressSchema,
  },
  retryTasks: {
    body: Closed({
      ...BulkFields,
      dependents: Type.Optional(
        Type.Boolean({
          description:
            'Also retries the tasks that ended because of the selected tasks, such as their parents',
        }),
      ),
      abortedSteps: Type.Optional(AbortedSteps),
      afterRollback: Type.Optional(AfterRollback),
      fresh: Type.Optional(
        Type.Boolean({
          description:
            'Makes handlers start from the beginning, so their side effects will happen again',
        }),
      ),
    }),
    response: changes.BulkProgressSchema,
  },
  updateTasks: {
    body: Closed({ ...BulkFields, ...changes.TaskUpdateSchema.properties }),
    response: changes.BulkProgressSchema,
  },
  deleteTasks: { body: Closed(BulkFields), response: changes.BulkProgressSchema },
  retryTask: {
    query: Query({
      dependents: Type.Enum(['report', 'retry'], {
        description:
          'Whether the tasks that ended because of this task are only reported, or are retried too. Default: report',
      }),
      ...RetryChoices,
    }),
    response: changes.RetriedTaskSchema,
  },
  retryNamedTasks: {
    body: Closed({
      ids: Type.Array(Id, { maxItems: MAX_NAMED_RETRIES }),
      ...Query(RetryChoices).properties,
      dryRun: Type.Optional(Type.Boolean({ description: 'Only predicts the refusals' })),
    }),
    response: Type.Object({ results: Type.Array(changes.NamedRetrySchema) }),
  },
  updateTask: { body: changes.TaskUpdateSchema, response: tasks.TaskViewSchema },
  deleteTask: { response: changes.DeleteTaskResponseSchema },
  getLog: { query: logs.LogQuerySchema, response: logs.LogPageSchema },
  getFiles: { query: files.FilesQuerySchema, response: files.FilesPageSchema },
  getStream: {
    query: Query({
      cursor: taskStreams.StreamCursor,
      wait: Duration('wait', 'How long to wait for new chunks'),
    }),
    response: taskStreams.StreamPageSchema,
  },
  rerunTask: { body: changes.RerunBodySchema, response: requests.SubmitResultSchema },
  signalTask: { body: checkpoints.SignalBodySchema, response: RevisionSchema },
  wakeTask: { body: Closed({ name: checkpoints.CheckpointName }), response: RevisionSchema },
  listCheckpoints: {
    query: Query({ limit: Limit, cursor: Cursor }),
    response: checkpoints.CheckpointsSchema,
  },
  explainTask: { response: explanation.ExplanationSchema },
  purgeTasks: { body: changes.PurgeBodySchema, response: changes.PurgeResponseSchema },
  submitWorkflow: {
    body: workflows.WorkflowRequestSchema,
    response: workflows.SubmittedWorkflowSchema,
  },
  listWorkflows: {
    query: Query({
      state: workflows.StateFilter(workflows.WorkflowStateSchema.enum),
      omitChildren: Type.Boolean({
        description: 'With `true`, leaves out the workflows that hold the children of a handler',
      }),
      ...Type.Pick(TaskQuerySchema, ['queue', 'label', 'text', 'ignoreCase', 'since', 'until'])
        .properties,
      ...PageFields,
    }),
    response: workflows.WorkflowsResponseSchema,
  },
  getWorkflow: {
    query: Query({
      wait: Duration('wait', 'How long to wait for the workflow to finish'),
      consistency: Consistency,
    }),
    response: workflows.WorkflowViewSchema,
  },
  getWorkflowGraph: { query: ConsistencyQuery, response: workflows.WorkflowGraphSchema },
  listWorkflowTasks: {
    query: Query({
      state: workflows.MemberStateSchema,
      stage: {
        ...Id,
        description: "Selects the tasks of one stage, by its id in the workflow's graph",
      } as typeof Id,
      fromIndex: Type.Integer({
        ...INTERNAL,
        minimum: 0,
        description: 'The first element to list',
      }),
      ...PageFields,
    }),
    response: workflows.WorkflowTasksResponseSchema,
  },
  listFailures: {
    query: Query({
      state: Type.Enum(['failed', 'retrying'], {
        description:
          'With `failed` (the default), the response groups the errors of tasks that have failed for good. With `retrying`, it groups the latest errors of tasks that wait for a retry',
      }),
      kind: tasks.KindFilterSchema,
      queue: Id,
      nodeId: Id,
      handler: Id,
      fingerprint: Fingerprint,
      since: TimeBound,
      until: TimeBound,
      cursor: Cursor,
      consistency: Consistency,
    }),
    response: overview.FailuresResponseSchema,
  },
} as const satisfies SomeRows;

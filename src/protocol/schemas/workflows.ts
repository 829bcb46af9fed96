/** The schemas for workflows, which are graphs of tasks, and for arrays of tasks. */

import { type Static, Type } from 'typebox';
import { PENDING_REASONS } from '../../model/queue.ts';
import { INTERNAL } from '../../model/stability.ts';
import { FINISHED_STATES } from '../../model/task.ts';
import { MAX_WORKFLOW_TASKS, MEMBER_STATES } from '../../model/workflow.ts';
import { DateRunsSchema, ErrorChainSchema } from './attempts.ts';
import { Closed, Id, Labels, Nullable } from './common.ts';
import { PAYLOAD_FIELDS } from './run.ts';
import {
  CallerId,
  DependsOn,
  IsCreator,
  ParameterMap,
  ParameterValue,
  TaskRequestSchema,
} from './task-requests.ts';
import { DependencyViewSchema, TaskStateSchema } from './tasks.ts';

// A workflow has one archive for all its tasks.
const { archive, ...MemberFields } = TaskRequestSchema.properties;

export const WorkflowTaskRequestSchema = Closed({
  ...MemberFields,
  id: Type.String({
    pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,125}$',
    description:
      "The task's name within the workflow, which must not contain a colon. The task's id will be WORKFLOW:NAME",
  }),
});

/** A workflow without its id, as in a schedule. */
export const WorkflowDefinitionSchema = Closed({
  tasks: Type.Array(WorkflowTaskRequestSchema, {
    minItems: 1,
    maxItems: MAX_WORKFLOW_TASKS,
    description:
      'The tasks of the workflow, in any order. `dependsOn` can name other tasks of this workflow, or tasks that were submitted earlier',
  }),
  dependsOn: Type.Optional(DependsOn),
  labels: Type.Optional(Labels),
  parameters: Type.Optional(
    ParameterMap(
      Nullable(ParameterValue),
      'Values that all tasks of the workflow receive. Use null to mark a parameter that must be filled in: the workflow is rejected while any value is null',
    ),
  ),
  unique: TaskRequestSchema.properties.unique,
  failFast: TaskRequestSchema.properties.failFast,
  archive,
});
export type WorkflowDefinition = Static<typeof WorkflowDefinitionSchema>;

export const WorkflowRequestSchema = Closed({
  id: Type.Optional(Id),
  ...WorkflowDefinitionSchema.properties,
  callerId: CallerId,
});
export type WorkflowRequest = Static<typeof WorkflowRequestSchema>;

const Count = Type.Integer();
const TimeOrNull = Nullable(Type.Number());
const CausedBy = Nullable(Type.String({ description: 'The task that is the root cause' }));

const Counts = {
  pending: Count,
  running: Count,
  succeeded: Count,
  failed: Count,
  cancelled: Count,
  skipped: Count,
};

export const WorkflowStateSchema = Type.Enum(['pending', 'running', ...FINISHED_STATES]);

/** A filter by one of these states. */
export const StateFilter = <State extends string>(states: readonly State[]) =>
  Type.Unsafe<State | 'unfinished'>(
    Type.Enum([...states, 'unfinished'], { description: '`unfinished` means pending or running' }),
  );

export const MemberStateSchema = StateFilter(MEMBER_STATES);

/** A workflow or an array. Times are milliseconds since 1970. */
export const WorkflowViewSchema = Type.Object({
  id: Type.String(),
  state: WorkflowStateSchema,
  parent: Type.Optional(
    Nullable(Type.String({ description: 'The workflow that contains this array' })),
  ),
  parentId: Type.Optional(
    Type.String({
      description:
        'If this workflow holds the children of a handler, this is the task that runs the handler',
    }),
  ),
  size: Type.Integer({
    description:
      'The number of tasks in the workflow. An array inside the workflow counts as one task',
  }),
  counts: Type.Object(Counts, {
    description:
      'The number of tasks in each state. The counts include deleted tasks, so they always add up to `size`',
  }),
  array: Nullable(Type.Object({ from: Count, to: Count, maxParallel: Nullable(Count) })),
  allowedFailures: Type.Integer({
    description: 'How many of the failed tasks were allowed to fail',
  }),
  failFast: Type.Boolean(),
  uniqueKey: Nullable(Type.String()),
  dependsOn: Type.Array(DependencyViewSchema),
  queue: Type.String(),
  labels: Type.Record(Type.String(), Type.String()),
  cancelRequested: Type.Boolean(),
  canChange: Type.Optional(
    Type.Boolean({
      ...INTERNAL,
      description:
        'Whether the caller may cancel and retry the workflow. Only set when you get the workflow by its id',
    }),
  ),
  causedBy: CausedBy,
  error: Nullable(Type.String()),
  notRetried: Type.Integer({
    description: "How many tasks the workflow's last retry was unable to run again",
  }),
  scheduleId: Type.Optional(
    Type.String({ description: 'The schedule that has submitted the workflow' }),
  ),
  startedBy: Type.Optional(
    Type.String({
      description:
        "The name of the token that has started this run of a schedule by hand. `submittedBy` stays the schedule's token, whose rights the run has",
    }),
  ),
  submittedBy: Type.String(),
  submittedAt: Type.Number(),
  retriedAt: Type.Optional(Type.Number({ description: 'When the workflow was last retried' })),
  finishedAt: TimeOrNull,
});
/**
 * The state of a workflow or array, and the counts of its tasks. Times are milliseconds since 1970.
 */
export type WorkflowView = Static<typeof WorkflowViewSchema>;

export const SubmittedWorkflowSchema = Type.Object({
  ...WorkflowViewSchema.properties,
  existing: Type.Boolean({
    description: 'Whether the workflow had already been submitted before this request',
  }),
  isCreator: IsCreator,
});
/** A workflow after its submit. `existing` means that it was submitted before. */
export type SubmittedWorkflow = Static<typeof SubmittedWorkflowSchema>;

const PendingReason = (description: string) =>
  Type.Optional(Type.Enum([...PENDING_REASONS], { description }));

const BeforeRetry = Type.Optional(
  Type.Enum(['succeeded', 'ran'], {
    description: 'What the task did before a retry, if it has been skipped or has not run since',
  }),
);

/** A task of a workflow with its edges, without input and result. */
export const WorkflowTaskSchema = Type.Object({
  id: Type.String(),
  state: Nullable(TaskStateSchema, {
    description: 'The state of the task, or null if the task has been deleted',
  }),
  pendingReason: PendingReason('Why the task is pending. An array has no pending reason'),
  retrying: Type.Optional(
    Type.Literal(true, { description: 'Whether the task is waiting for a retry' }),
  ),
  skipped: Type.Boolean({
    description:
      'Whether the task was skipped because there was no need to run it. Its state is then `cancelled`',
  }),
  beforeRetry: BeforeRetry,
  allowed: Type.Boolean({
    description: 'Whether the task has failed, but was allowed to by `allowFailure`',
  }),
  joined: Nullable(
    Type.String({
      description:
        "The task that held this task's unique key. This task ends in the same way as that task",
    }),
  ),
  isArray: Type.Boolean(),
  hasEmptyLog: Type.Optional(
    Type.Literal(true, {
      description: 'Set if the task has finished, and is known to have written no output',
    }),
  ),
  input: Type.Optional(
    Type.String({
      description: "The item from the array's inputs that this program or container gets",
    }),
  ),
  matrix: Type.Optional(
    Type.Record(Type.String(), Type.String(), {
      description: "The values from the array's matrix that this element has",
    }),
  ),
  queue: Nullable(Type.String()),
  handler: Nullable(Type.String()),
  inputPreview: Type.Optional(
    Type.String({
      ...INTERNAL,
      description: "The first 200 characters of a handler's input. Only set if the task has failed",
    }),
  ),
  dependsOn: Type.Array(DependencyViewSchema),
  causedBy: CausedBy,
  error: Nullable(Type.String({ description: "The first 200 characters of the task's error" })),
  diagnosis: Type.Optional(
    Type.String({ ...INTERNAL, description: "A program's error, with the cause from its output" }),
  ),
  attempt: Type.Integer(),
  nodeId: Nullable(Type.String()),
  startedAt: Nullable(Type.Number({ description: "When the task's last attempt started" })),
  finishedAt: TimeOrNull,
});
/**
 * A task of a workflow with its edges, without input and result. Times are milliseconds since 1970.
 */
export type WorkflowTask = Static<typeof WorkflowTaskSchema>;

/** A *stage* is one box in a workflow's graph: a task, an array, or several tasks collapsed. */
const WorkflowStageSchema = Type.Object({
  id: Type.String({
    description:
      "The id of the stage's task or array. If the stage is a group of tasks, this is the id of the first task",
  }),
  lastId: Type.String({
    description:
      'The id of the last task if the stage is a group of tasks, and otherwise the same as `id`',
  }),
  type: Type.Enum(['task', 'array', 'group']),
  handler: Nullable(
    Type.String({ description: 'The handler, if all tasks of the stage have the same handler' }),
  ),
  size: Type.Integer({
    description: 'The number of tasks in the stage. An array inside a group counts as one task',
  }),
  counts: Type.Object(
    { ...Counts, purged: Count },
    { description: 'The number of tasks in each state. The counts add up to `size`' },
  ),
  dependsOn: Type.Array(DependencyViewSchema, {
    description: 'The earlier stages of the graph that this stage depends on',
  }),
  pendingReason: PendingReason(
    'The pending reason, if all unfinished tasks of the stage have the same reason. An array has no pending reason',
  ),
  retrying: Type.Optional(
    Type.Literal(true, {
      description: 'Whether all unfinished tasks of the stage are waiting for a retry',
    }),
  ),
  failedTask: Nullable(
    Type.String({
      description:
        'The first task of the stage that has failed by itself, and not because of another task. A failure that `allowFailure` allows does not count',
    }),
  ),
  beforeRetry: BeforeRetry,
  notRun: Type.Optional(
    Type.Integer({
      description:
        "How many of the stage's tasks count as failed only because of another task. An array counts as one task. Missing if there are none",
    }),
  ),
  readyAt: Nullable(
    Type.Number({
      description:
        "The time since which the stage's first task has not had to wait for any other stage",
    }),
  ),
  startedAt: Nullable(
    Type.Number({
      description:
        'When the stage started, counting from its last retry. For a single task, this is the start of its last attempt',
    }),
  ),
  finishedAt: TimeOrNull,
});
/**
 * A task, an array, or a group of tasks in a workflow's graph. Times are milliseconds since 1970.
 */
export type WorkflowStage = Static<typeof WorkflowStageSchema>;

export const WorkflowGraphSchema = Type.Object({
  stages: Type.Array(WorkflowStageSchema, {
    description: 'At most 60 stages. Each stage comes after its dependencies',
  }),
  at: Type.Number({ description: 'When this summary was computed' }),
});
/** A workflow of any size as a few stages, in which fan-outs and long chains are collapsed. */
export type WorkflowGraph = Static<typeof WorkflowGraphSchema>;

export const DependencyResultSchema = Type.Object({
  id: Type.String(),
  state: Nullable(TaskStateSchema),
  value: Type.Unknown(),
  ...PAYLOAD_FIELDS,
  dateRuns: Type.Optional(DateRunsSchema),
  exitCode: Nullable(Type.Integer()),
  output: Type.String(),
  error: Nullable(Type.String()),
  errors: Type.Optional(ErrorChainSchema),
  needsUndo: Type.Optional(
    Type.Boolean({
      description:
        'Only with `failedChildren`: the child has begun, and does not undo its own work',
    }),
  ),
});

const Cursor = Nullable(Type.String());
export const WorkflowsResponseSchema = Type.Object({
  workflows: Type.Array(WorkflowViewSchema),
  cursor: Cursor,
});
export const WorkflowTasksResponseSchema = Type.Object({
  tasks: Type.Array(WorkflowTaskSchema),
  cursor: Cursor,
});
export const ResultsResponseSchema = Type.Object({
  results: Type.Array(DependencyResultSchema),
  failedChildren: Type.Optional(
    Type.Integer({ description: 'The same value as `failedChildren` in the query' }),
  ),
  cursor: Cursor,
});
export type ResultsPage = Static<typeof ResultsResponseSchema>;

import { type Static, Type } from 'typebox';
import { FINISHED_STATES } from '../../model/model.js';
import { PENDING_REASONS } from '../../model/queue.js';
import { MAX_WORKFLOW_TASKS, MEMBER_STATES } from '../../model/workflow.js';
import { Closed, Id, Labels, Nullable } from './common.js';
import { PAYLOAD_FIELDS } from './run.js';
import {
  DependencyViewSchema,
  DependsOn,
  ErrorChainSchema,
  ParameterMap,
  ParameterValue,
  TaskRequestSchema,
  TaskStateSchema,
} from './tasks.js';

export const WorkflowTaskRequestSchema = Closed({
  ...TaskRequestSchema.properties,
  id: Type.String({
    pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,125}$',
    description: 'Its name within the workflow, without a colon. Its task id is WORKFLOW:NAME',
  }),
});

/** A workflow without its id, as in a schedule. */
export const WorkflowDefinitionSchema = Closed({
  tasks: Type.Array(WorkflowTaskRequestSchema, {
    minItems: 1,
    maxItems: MAX_WORKFLOW_TASKS,
    description: 'In any order. `dependsOn` names other tasks of the workflow, or earlier tasks',
  }),
  dependsOn: Type.Optional(DependsOn),
  labels: Type.Optional(Labels),
  parameters: Type.Optional(
    ParameterMap(
      Nullable(ParameterValue),
      'Values that all its tasks get. null marks one that must be given, and is rejected',
    ),
  ),
  unique: TaskRequestSchema.properties.unique,
  failFast: TaskRequestSchema.properties.failFast,
});
export type WorkflowDefinition = Static<typeof WorkflowDefinitionSchema>;

export const WorkflowRequestSchema = Closed({
  id: Type.Optional(Id),
  ...WorkflowDefinitionSchema.properties,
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
export const MemberStateSchema = Type.Enum(MEMBER_STATES);

/** A workflow or an array. Times are milliseconds since 1970. */
export const WorkflowViewSchema = Type.Object({
  id: Type.String(),
  state: WorkflowStateSchema,
  parent: Type.Optional(
    Nullable(Type.String({ description: 'The workflow that contains this array' })),
  ),
  size: Type.Integer({ description: 'The number of its tasks. An array in it counts as one' }),
  counts: Type.Object(Counts, { description: 'They add up to `size`, whatever the retention' }),
  array: Nullable(Type.Object({ from: Count, to: Count, maxParallel: Nullable(Count) })),
  allowedFailures: Type.Integer({ description: 'How many of the failed tasks may fail' }),
  failFast: Type.Boolean(),
  uniqueKey: Nullable(Type.String()),
  dependsOn: Type.Array(DependencyViewSchema),
  queue: Type.String(),
  labels: Type.Record(Type.String(), Type.String()),
  cancelRequested: Type.Boolean(),
  canChange: Type.Optional(
    Type.Boolean({
      description: 'Whether the caller may cancel and retry it. Only when it is read by its id',
    }),
  ),
  causedBy: CausedBy,
  error: Nullable(Type.String()),
  notRetried: Type.Integer({ description: 'How many tasks its last retry could not run again' }),
  scheduleId: Type.Optional(Type.String({ description: 'The schedule of which it is a run' })),
  submittedBy: Type.String(),
  submittedAt: Type.Number(),
  finishedAt: TimeOrNull,
});
/**
 * The state of a workflow or array, and the counts of its tasks. Times are milliseconds since 1970.
 */
export type WorkflowView = Static<typeof WorkflowViewSchema>;

export const SubmittedWorkflowSchema = Type.Object({
  ...WorkflowViewSchema.properties,
  existing: Type.Boolean({ description: 'It was submitted before' }),
});
/** A workflow after its submit. `existing` means that it was submitted before. */
export type SubmittedWorkflow = Static<typeof SubmittedWorkflowSchema>;

const PendingReason = (description: string) =>
  Type.Optional(Type.Enum([...PENDING_REASONS], { description }));

/** A task of a workflow with its edges, without input and result. */
export const WorkflowTaskSchema = Type.Object({
  id: Type.String(),
  state: Type.Union([TaskStateSchema, Type.Null()], { description: 'null if it was purged' }),
  pendingReason: PendingReason('Why it is pending. An array has none'),
  retrying: Type.Optional(Type.Literal(true, { description: 'It waits for a retry' })),
  skipped: Type.Boolean({ description: 'It is `cancelled`, as there was no need to run it' }),
  allowed: Type.Boolean({ description: 'It has failed, and `allowFailure` covers that' }),
  joined: Nullable(Type.String({ description: 'The holder of its key, whose end it shares' })),
  isArray: Type.Boolean(),
  matrix: Type.Optional(
    Type.Record(Type.String(), Type.String(), { description: "Its values of the array's matrix" }),
  ),
  queue: Nullable(Type.String()),
  handler: Nullable(Type.String()),
  dependsOn: Type.Array(DependencyViewSchema),
  causedBy: CausedBy,
  error: Nullable(Type.String({ description: 'The first 200 characters of its error' })),
  attempt: Type.Integer(),
  nodeId: Nullable(Type.String()),
  startedAt: Nullable(Type.Number({ description: 'Of its last attempt' })),
  finishedAt: TimeOrNull,
});
/**
 * A task of a workflow with its edges, without input and result. Times are milliseconds since 1970.
 */
export type WorkflowTask = Static<typeof WorkflowTaskSchema>;

const WorkflowStageSchema = Type.Object({
  id: Type.String({ description: 'Of its task or array, or of the first task of a group' }),
  lastId: Type.String({ description: 'Of the last task of a group; otherwise `id`' }),
  type: Type.Enum(['task', 'array', 'group']),
  handler: Nullable(Type.String({ description: 'If all its tasks have the same' })),
  size: Type.Integer({ description: 'The number of its tasks. An array in a group counts as one' }),
  counts: Type.Object({ ...Counts, purged: Count }, { description: 'They add up to `size`' }),
  dependsOn: Type.Array(DependencyViewSchema, { description: 'Earlier stages of the graph' }),
  pendingReason: PendingReason('If all its unfinished tasks have the same. An array has none'),
  retrying: Type.Optional(
    Type.Literal(true, { description: 'All its unfinished tasks wait for a retry' }),
  ),
  failedTask: Nullable(
    Type.String({ description: 'Its first task that has failed, and not because of another' }),
  ),
  readyAt: Nullable(
    Type.Number({ description: 'Since when no other stage holds back its first task' }),
  ),
  startedAt: Nullable(Type.Number({ description: 'Of a task, the start of its last attempt' })),
  finishedAt: TimeOrNull,
});
/** A task, an array, or a group of tasks in a workflow's graph. Times are milliseconds since 1970. */
export type WorkflowStage = Static<typeof WorkflowStageSchema>;

export const WorkflowGraphSchema = Type.Object({
  stages: Type.Array(WorkflowStageSchema, {
    description: 'At most 60, each after its dependencies',
  }),
  at: Type.Number({ description: 'When it was computed' }),
});
/** A workflow of any size as a few stages, in which fan-outs and long chains are collapsed. */
export type WorkflowGraph = Static<typeof WorkflowGraphSchema>;

export const DependencyResultSchema = Type.Object({
  id: Type.String(),
  state: Type.Union([TaskStateSchema, Type.Null()]),
  value: Type.Unknown(),
  ...PAYLOAD_FIELDS,
  exitCode: Nullable(Type.Integer()),
  output: Type.String(),
  error: Nullable(Type.String()),
  errors: Type.Optional(ErrorChainSchema),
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
  failedChildren: Type.Optional(Type.Integer({ description: 'As in the query' })),
  cursor: Cursor,
});
export type ResultsPage = Static<typeof ResultsResponseSchema>;

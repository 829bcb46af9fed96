import type { TaskId } from './ids.js';
import type {
  ArrayRange,
  Condition,
  Dependency,
  FinishedState,
  Task,
  TaskLinks,
  TaskSpec,
  TaskState,
  TaskTemplate,
  WorkflowSpec,
} from './model.js';
import { createSpec, withOptions } from './spec.js';
import type { ClusterTime } from './time.js';

/*
 * A workflow is stored as a task that never goes to a node, and finishes with the last of its
 * *members*. An array is a workflow whose members, its *elements*, share a template
 * (docs/decisions/workflows.md).
 */

export const MAX_WORKFLOW_TASKS = 20_000;
export const MAX_WORKFLOW_EDGES = 100_000;
export const MAX_WORKFLOW_BYTES = 8 << 20;
/** For one array, and for all arrays of a workflow together. */
export const MAX_ARRAY_SIZE = 100_000;
/** The most dependencies of a task within its workflow. */
export const MAX_DEPENDENCIES = MAX_WORKFLOW_TASKS;
/** The most earlier tasks that one submit may name. Each may have to be read from disk. */
export const MAX_EARLIER_DEPENDENCIES = 10_000;

/** How long a retried task waits for the retry of a dependency that has not succeeded. */
export const RETRY_GRACE_MS = 60_000;

export const NO_LINKS: TaskLinks = { dependsOn: [] };

export const dependencyId = (dependency: Dependency): TaskId =>
  (typeof dependency === 'string' ? dependency : dependency.id) as TaskId;
export const conditionOf = (dependency: Dependency): Condition =>
  typeof dependency === 'string' ? 'succeeded' : dependency.on;
export const withId = (dependency: Dependency, id: string): Dependency =>
  typeof dependency === 'string' ? id : { ...dependency, id };

/** How a task has ended. skipped: it was cancelled, because a failure that it waited for did not occur. */
export type EndOutcome = FinishedState | 'skipped';

/** The state of a member as workflows count it: one that is assigned is running. */
export const MEMBER_STATES = [
  'pending',
  'running',
  'succeeded',
  'failed',
  'cancelled',
  'skipped',
  'purged',
] as const;
export type MemberState = (typeof MEMBER_STATES)[number];

export function getMemberState(member: {
  readonly state: TaskState | null;
  readonly skipped: boolean;
}): MemberState {
  if (member.skipped) return 'skipped';
  return member.state === 'assigned' ? 'running' : (member.state ?? 'purged');
}

/** How many milliseconds a manager may reuse the graph of a workflow with `size` members. */
export const getGraphMaxAge = (size: number): number => (size <= 500 ? 0 : size);

export interface Ending {
  readonly outcome: EndOutcome;
  /** The root cause: the task itself, or the one because of which it ended. */
  readonly cause: TaskId;
}

/** The `code` of the error of a task that ends because of another. */
export const ENDING_CODES = {
  failed: 'dependencyFailed',
  cancelled: 'dependencyCancelled',
  skipped: 'skipped',
} as const;

export const isMet = (on: Condition, outcome: EndOutcome): boolean =>
  on === 'finished' || on === outcome;

/** The task because of which this one ended, or null. The cluster writes it into the result. */
export function getCause(task: Task): TaskId | null {
  const { nodeId, result } = task.status;
  if (task.own.links === null || nodeId !== null) return null;
  return (result?.value as { readonly causedBy?: TaskId } | null | undefined)?.causedBy ?? null;
}

/** The task must be finished. */
export function getEnding(task: Task): Ending {
  const cause = getCause(task);
  const isSkipped = cause !== null && task.status.result?.errors[0]?.code === ENDING_CODES.skipped;
  return {
    outcome: isSkipped ? 'skipped' : (task.status.state as FinishedState),
    cause: cause ?? task.id,
  };
}

/** An ending that a task gets from a dependency, or from its workflow. */
export interface ForcedEnding extends Ending {
  readonly outcome: keyof typeof ENDING_CODES;
  readonly reason: string;
  /** Running members end at once, even if their code still runs. */
  readonly force?: true;
}

/** The finished members of a workflow, by outcome. It is the `value` of the workflow's result. */
export const NO_TALLY = {
  succeeded: 0,
  failed: 0,
  cancelled: 0,
  skipped: 0,
  /** The root cause of the first member that failed or, if none did, was cancelled. */
  causedBy: null as TaskId | null,
  /** How many members its last retry had to leave as they were. */
  notRetried: 0,
};
export type Tally = typeof NO_TALLY;

/** The stored part of an unfinished workflow that changes. */
export interface WorkflowRecord extends Tally {
  readonly id: TaskId;
  /** How many elements of an array are not tasks yet. */
  unexpanded: number;
  /** The index of the next member that a retry in progress looks at, or null. */
  retryFrom: number | null;
  /** Set while its members are being ended. */
  stop: ForcedEnding | null;
  /** When a member last finished. */
  lastFinishedAt: ClusterTime;
}

/** What a workflow consists of; undefined for other kinds. */
export const workflowOf = (spec: TaskSpec): WorkflowSpec | undefined =>
  spec.options.kind === 'workflow' ? spec.own.links?.workflow : undefined;

export const arraySize = ({ from, to }: Pick<ArrayRange, 'from' | 'to'>): number => to - from + 1;

/** The inputs of an array's elements, if they are handlers that have one each. */
export const getHandlerInputs = (workflow: WorkflowSpec | undefined) =>
  workflow?.template?.run.type === 'handler' ? workflow.inputs : undefined;

export const workflowSize = ({ array, names = [] }: WorkflowSpec): number =>
  array === undefined ? names.length : arraySize(array);

/** The id of the member at 0 <= index < workflowSize. */
export const memberId = (id: string, { array, names }: WorkflowSpec, index: number): TaskId =>
  `${id}:${array === undefined ? names?.[index] : array.from + index}` as TaskId;

/** The number at the end of an element's id, or null for other tasks. */
export const getArrayIndex = (task: TaskSpec): number | null =>
  task.own.links?.isElement === true ? Number(task.id.slice(task.id.lastIndexOf(':') + 1)) : null;

export const fromTemplate = (template: TaskTemplate): TaskSpec =>
  withOptions(createSpec(template.id, template.run, template.input), template);

/** How many tasks a spec creates, before it is submitted. */
export function countTasks({ own }: TaskSpec): number {
  const { array, members = [] } = own.links?.workflow ?? {};
  return members.reduce(
    (sum, member) => sum + countTasks(fromTemplate(member)),
    1 + (array ? arraySize(array) : 0),
  );
}

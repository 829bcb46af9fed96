/*
 * A workflow is stored as a task that never goes to a node, and finishes with the last of its
 * *members*. An array is a workflow whose members, its *elements*, share a template
 * (docs/decisions/tasks.md#workflows).
 *
 * A task's *links* hold its dependencies and its membership. The *link state* is the part of them
 * that changes after the submit. A dependency has a *condition*, `on`, such as `succeeded`.
 */

import type { TaskId } from './ids.ts';
import type { AbortedStepsChoice } from './steps/history.ts';
import {
  type ArrayRange,
  type Condition,
  type Dependency,
  FINISHED_STATES,
  type FinishedState,
  type FullSpec,
  type LinkState,
  type Task,
  type TaskLinks,
  type TaskSpec,
  type TaskState,
  type TaskTemplate,
  type WorkflowSpec,
} from './task.ts';
import { createSpec, withOptions } from './tasks/spec.ts';
import type { ClusterTime } from './time.ts';

export const MAX_WORKFLOW_TASKS = 20_000;
export const MAX_WORKFLOW_EDGES = 100_000;
export const MAX_WORKFLOW_BYTES = 8 << 20;
/** The limit for the elements of one array, and also of all arrays in a workflow together. */
export const MAX_ARRAY_SIZE = 100_000;
/** The most dependencies of a task within its workflow. */
export const MAX_DEPENDENCIES = MAX_WORKFLOW_TASKS;
/** How many earlier tasks one submit may depend on. Each of them may have to be read from disk. */
export const MAX_EARLIER_DEPENDENCIES = 10_000;

/** How long a retried task waits for the retry of a dependency that has not succeeded. */
export const RETRY_GRACE_MS = 60_000;

/** A refusal names this flag, by which the dashboard knows that it can offer the choice. */
export const AFTER_ROLLBACK_FLAG = '--after-rollback';
/** The last sentence of a refusal begins like this if it names a command that overrides the refusal. */
export const OVERRIDE_ADVICE = 'To run it anyway: ';

export const NO_LINKS: TaskLinks = { dependsOn: [] };
/**
 * As changes for `withLinkState`, this clears the link state. It also fixes the order of fields.
 */
export const NO_LINK_STATE: { readonly [Name in keyof Required<LinkState>]: undefined } = {
  retriedSeq: undefined,
  keepsFollowers: undefined,
  lacksKey: undefined,
  joined: undefined,
  isDelayed: undefined,
  causedBy: undefined,
  hasRunElsewhere: undefined,
  skipsDependencies: undefined,
  hadNoVariables: undefined,
};

/**
 * Returns the links with these changes. The fields are always written in the same order, so that a
 * manager that has restarted writes the same record as a manager that has not.
 */
export function withLinkState(links: TaskLinks, changes: LinkState): TaskLinks {
  const changed: Record<string, unknown> = {};
  for (const name in links) {
    if (!(name in NO_LINK_STATE)) changed[name] = links[name as keyof TaskLinks];
  }

  for (const name of Object.keys(NO_LINK_STATE) as (keyof LinkState)[]) {
    const value = name in changes ? changes[name] : links[name];
    if (value !== undefined) changed[name] = value;
  }
  return changed as unknown as TaskLinks;
}

export const dependencyId = (dependency: Dependency): TaskId =>
  (typeof dependency === 'string' ? dependency : dependency.id) as TaskId;
export const conditionOf = (dependency: Dependency): Condition =>
  typeof dependency === 'string' ? 'succeeded' : dependency.on;
export const wantsResult = (dependency: Dependency): boolean =>
  typeof dependency === 'string' || dependency.results !== false;
export const withId = (dependency: Dependency, id: string): Dependency =>
  typeof dependency === 'string' ? id : { ...dependency, id };

/** How a task has ended. skipped: its state is `cancelled`, but there was no need to run it. */
export type EndOutcome = FinishedState | 'skipped';

/** The states in which a workflow counts its members. An assigned member counts as running. */
export const MEMBER_STATES = [
  'pending',
  'running',
  ...FINISHED_STATES,
  'skipped',
  'purged',
] as const;
export type MemberState = (typeof MEMBER_STATES)[number];

/** A `state` of null means that the member's task has been purged. */
export function getMemberState(member: {
  readonly state: TaskState | null;
  readonly skipped: boolean;
}): MemberState {
  if (member.skipped) return 'skipped';
  return member.state === 'assigned' ? 'running' : (member.state ?? 'purged');
}

const MAX_SMALL_GRAPH_SIZE = 500;

/**
 * How many milliseconds a manager may reuse the graph of a workflow with `size` members. A small
 * graph is always built afresh, and a large graph is kept for one millisecond per member.
 */
export const getGraphMaxAge = (size: number): number => (size <= MAX_SMALL_GRAPH_SIZE ? 0 : size);

export interface Ending {
  readonly outcome: EndOutcome;
  /** The root cause: either the task itself, or the task that caused this task to end. */
  readonly cause: TaskId;
  /** Whether the task's work was begun. */
  readonly hasRun: boolean;
  /** Whether the task has `allowFailure` and failed by itself, not because of a dependency. */
  readonly isAllowed: boolean;
}

/** The `code` of the error of a task that ends because of another. */
export const ENDING_CODES = {
  failed: 'dependencyFailed',
  cancelled: 'dependencyCancelled',
  skipped: 'skipped',
} as const;

export const needsSuccess = (on: Condition): boolean =>
  on === 'succeeded' || on === 'succeededOrSkipped';
/** If several dependencies of a task have such a condition, only one of them has to be met. */
export const needsFailure = (on: Condition): boolean => on === 'failed' || on === 'ranAndFailed';

/** A task with such a condition may undo the work that came before its dependency's failure. */
export const ROLLBACK_CONDITIONS: readonly Condition[] = ['ranAndFailed', 'always'];
export const isRollbackCondition = (on: Condition): boolean => ROLLBACK_CONDITIONS.includes(on);

/** Whether a dependency that has ended in this way satisfies the condition `on`. */
export function isMet(on: Condition, { outcome, hasRun, isAllowed }: Ending): boolean {
  if (on === 'finished' || on === 'always') return true;
  if (on === 'failed') return outcome === 'failed';
  if (on === 'ranAndFailed') return outcome === 'failed' && hasRun;

  if (outcome === 'skipped') return on === 'succeededOrSkipped';
  return outcome === 'succeeded' || isAllowed;
}

/** The task that caused this task to end, or null. */
export const getCause = (task: Task): TaskId | null => task.own.links?.causedBy ?? null;

/**
 * Whether the task got its outcome from its members, or from the holder of its unique key. Only
 * these two cases set `hasRunElsewhere`, to true or false.
 */
const hasDelegatedWork = (task: Task): boolean => task.own.links?.hasRunElsewhere !== undefined;

/** Whether a task ended by its own work, and not through a dependency or its workflow's stop. */
export const hasOwnEnding = (task: Task): boolean =>
  getCause(task) === null || hasDelegatedWork(task);

/** How a finished task has ended, as its dependents and its workflow see it. */
export function getEnding(task: Task): Ending {
  const { state, result, attempt, inProgress, cancelRequested } = task.status;
  const cause = getCause(task);
  const wasCancelledDirectly = cancelRequested && cause === null;
  const isSkipped =
    state === 'cancelled' &&
    result?.errors[0]?.code === ENDING_CODES.skipped &&
    !wasCancelledDirectly;

  return {
    outcome: isSkipped ? 'skipped' : (state as FinishedState),
    cause: cause ?? task.id,
    hasRun: attempt > 0 || inProgress || task.own.links?.hasRunElsewhere === true,
    isAllowed: state === 'failed' && task.options.allowFailure && hasOwnEnding(task),
  };
}

/** An ending that a task gets from a dependency, its workflow or its unique key. */
export interface ForcedEnding {
  readonly outcome: keyof typeof ENDING_CODES;
  readonly cause: TaskId;
  readonly reason: string;
  /** The `code` of the error of the root cause. */
  readonly code?: 'uniqueConflict';
}

/**
 * When a workflow is stopped, the level decides which members are ended:
 *
 * - failFast: The members that wait only for successes.
 * - cancel: All members, except those with the condition `always`.
 * - all: All members.
 * - force: All members, at once, even if their code is still running.
 */
export const STOP_LEVELS = { failFast: 1, cancel: 2, all: 3, force: 4 } as const;

export interface Stop extends ForcedEnding {
  readonly level: number;
  /** Set by `failFast` under the rule `rollbacksAfterFailFast`. */
  readonly runsRollbacks?: true;
  /**
   * Set if another array, `cause`, held this array's unique key and has ended in this state. Each
   * element then ends in the same way as the corresponding element of that array.
   */
  readonly shares?: FinishedState;
}

/** The highest level of a stop that a member with this condition survives. */
export function getSurvivedLevel(on: Condition): number {
  if (on === 'always') return STOP_LEVELS.cancel;
  return needsSuccess(on) ? 0 : STOP_LEVELS.failFast;
}

/** The finished members of a workflow, by outcome. It is the `value` of the workflow's result. */
export const NO_TALLY = {
  succeeded: 0,
  failed: 0,
  cancelled: 0,
  skipped: 0,
  /** How many of the finished members had begun to run. */
  ran: 0,
  /** How many of the failures are allowed. */
  allowed: 0,
  /** The root cause of the first failure that is not allowed, or otherwise of the first cancel. */
  causedBy: null as TaskId | null,
  /** How many members the workflow's last retry was unable to run again. */
  notRetried: 0,
};
export type Tally = typeof NO_TALLY;

/** The tally of a finished workflow. */
export const getTally = ({ status }: Task): Tally => status.result?.value as Tally;

/** Whether a task has succeeded and, if it is a workflow, has no allowed failure to retry. */
export const isComplete = (task: Task): boolean =>
  task.status.state === 'succeeded' &&
  (task.options.kind !== 'workflow' || getTally(task).allowed === 0);

/** A retry in progress, which visits the members in order. */
export interface WorkflowRetry {
  /** Which members are selected to run again. The members that follow them run again too. */
  readonly selects: 'none' | 'failed' | 'all';
  /** As in the command `retry`. */
  readonly dependents: boolean;
  readonly abortedSteps?: AbortedStepsChoice;
  /** Members with a higher queuedSeq were reopened by this retry, and wait until it is over. */
  readonly afterSeq: number;
  /** The index of the member that the retry visits next. */
  readonly next: number;
  /** The member that must come to rest before the retry continues, or null. */
  readonly waitsFor: TaskId | null;
}

/** The stored part of an unfinished workflow that changes. */
export interface WorkflowRecord extends Tally {
  readonly id: TaskId;
  /** How many elements of an array are not tasks yet. */
  unexpanded: number;
  retry: WorkflowRetry | null;
  /** Set while the workflow's members are being ended. */
  stop: Stop | null;
  /** When a member last finished. */
  lastFinishedAt: ClusterTime;
}

/** What a workflow consists of; undefined for other kinds. */
export const workflowOf = (spec: TaskSpec): WorkflowSpec | undefined =>
  spec.options.kind === 'workflow' ? spec.own.links?.workflow : undefined;

export const arraySize = ({ from, to }: Pick<ArrayRange, 'from' | 'to'>): number => to - from + 1;

/** The inputs of an array's elements, if the array runs a handler with one input per element. */
export const getHandlerInputs = (workflow: WorkflowSpec | undefined) =>
  workflow?.template?.run.type === 'handler' ? workflow.inputs : undefined;

export const workflowSize = ({ array, names = [] }: WorkflowSpec): number =>
  array === undefined ? names.length : arraySize(array);

/** The id of the member at 0 <= index < workflowSize. */
export function memberId(id: string, { array, names }: WorkflowSpec, index: number): TaskId {
  const suffix = array === undefined ? names?.[index] : array.from + index;
  return `${id}:${suffix}` as TaskId;
}

/** Whether a task is no member of this workflow. The id of a member begins with that of its workflow. */
export const isOutside = (id: TaskId, workflowId: TaskId | undefined): boolean =>
  workflowId === undefined || !id.startsWith(`${workflowId}:`);

/** The number at the end of an element's id, or null for other tasks. */
export const getArrayIndex = (task: TaskSpec): number | null =>
  task.own.links?.isElement === true ? Number(task.id.slice(task.id.lastIndexOf(':') + 1)) : null;

export const fromTemplate = (template: TaskTemplate): FullSpec =>
  withOptions(createSpec(template.id, template.run, template.input), template);

/** How many tasks a spec creates, before it is submitted. */
export function countTasks({ own }: TaskSpec): number {
  const { array, members = [] } = own.links?.workflow ?? {};
  let count = 1;
  if (array) count += arraySize(array);
  for (const member of members) count += countTasks(fromTemplate(member));
  return count;
}

/**
 * Plans a retry by filter, which change.ts then carries out. If task B has ended because task A
 * failed, then A is the cause, and B is a dependent. With `dependents`, B is retried along with A,
 * and so is a parent that has failed because of A.
 *
 * The search leaves out the tasks whose refusal it can foresee (check.ts), so that a dry
 * run shows them.
 */

import { onlyUndoes } from '../../../../cluster/commands/tasks/retry-checks.ts';
import { ANY_TASK, matches } from '../../../../cluster/queries/tasks/list.ts';
import { isInOrderedGroup } from '../../../../cluster/state/queues/table.ts';
import { taskBytes } from '../../../../cluster/state/sizes.ts';
import { countRows } from '../../../../cluster/state/steps/records.ts';
import { canSee } from '../../../../model/access/scope.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { queueOf } from '../../../../model/queue.ts';
import type { Task } from '../../../../model/task.ts';
import { getCause } from '../../../../model/workflow.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { Planner, Refusal, Target } from '../bulk/change.ts';
import { requireRoom, type Search, type Selection } from '../bulk/selection.ts';
import { RunAgainCheck } from './check.ts';
import type { Candidate, RetryOptions } from './facts.ts';
import {
  findAwaitingParent,
  hasFailedBecauseOf,
  listEnclosingIds,
  mayFollowEnclosing,
} from './who-follows.ts';

const STATES = ['failed', 'cancelled'] as const;
/** Checking the ancestors of a workflow reads several records. */
const WORKFLOWS_PER_PAGE = 20;
const TASKS_PER_PAGE = 100;

/** What is kept of a selected task. */
interface Found {
  readonly id: TaskId;
  /** The revision of the state at which the task was submitted. */
  readonly revision: number;
  /** The task's number in the order of submits and retries. Each retry gives it a higher number. */
  readonly queuedSeq: number;
  readonly finishedSeq: number;
  readonly bytes: number;
  /** The task's queue and group, or null unless that group runs its tasks in order. */
  readonly orderedGroup: string | null;
  readonly candidate: Candidate;
  /** Null unless the task's dependents are wanted. */
  readonly followed: Followed | null;
}

/** What leads to the dependents of a task (who-follows.ts). */
interface Followed {
  readonly cause: TaskId;
  readonly enclosingIds: readonly TaskId[];
  /** The parent that has failed because of the task, or null. */
  readonly parentId: TaskId | null;
}

/** Retries tasks in submission order, which preserves the order of groups and of dependencies. */
export const planRetry = (requested: RetryOptions): Planner =>
  async function* (selection, onFound, isResumed) {
    const { replica, start } = selection;
    const found = new Map<TaskId, Found>();
    const follow = createFollower(selection);
    const check = new RunAgainCheck(replica, selection.caller, 'filter');

    const add = (task: Task, options: RetryOptions): void => {
      const { id, queuedSeq, submitted } = task;
      const finishedAfterStart = task.status.finishedSeq > start.finishedSeq;
      if (finishedAfterStart || found.has(id)) return;
      requireRoom(found.size, 'retry');

      const isOrdered = isInOrderedGroup(replica.state.queues, task);
      const orderedGroup = isOrdered ? `${queueOf(task)}/${task.own.group}` : null;
      const { revision } = submitted;
      found.set(id, {
        id,
        revision,
        queuedSeq,
        finishedSeq: task.status.finishedSeq,
        bytes: taskBytes(task),
        orderedGroup,
        candidate: check.add(task, options),
        followed: options.dependents ? follow(task, options) : null,
      });
      onFound(task);
    };

    yield* selection.visitMatches(STATES, (task) => add(task, requested));
    yield* check.search();
    if (requested.dependents) {
      const options = requested.afterRollback ? { afterRollback: requested.afterRollback } : {};
      const addParent = (task: Task) => add(task, { ...options, dependents: true });
      const causes = yield* findCauses(selection, found, check, addParent);
      yield* visitDependents(selection, causes, isResumed, (task) => add(task, options));
      yield* check.search();
    }

    const sorted = [...found.values()].sort(
      (a, b) => a.revision - b.revision || a.queuedSeq - b.queuedSeq,
    );
    const leftOut = yield* findLeftOut(sorted, check);
    const remaining = sorted.filter(({ id }) => !leftOut.has(id));

    const targets = listTargets(selection, remaining, check);
    // After a repeated search, every task that is no longer found counts as retried.
    return { targets, leftOut, maxChangedBefore: Number.POSITIVE_INFINITY };
  };

/** PERF: siblings come one after another, and have the same workflows and parent. */
function createFollower({ replica, query }: Selection) {
  let last: { key: string; above: Omit<Followed, 'cause'> } | null = null;

  return (task: Task, options: RetryOptions): Followed => {
    const key = `${task.own.links?.parent ?? task.id} ${task.options.allowFailure}`;
    if (last?.key !== key) {
      const reader = { state: replica.state, lookup: replica.finished };
      const above = findAwaitingParent(reader, task);
      const isFollowed =
        above !== null &&
        canSee(query.scope, above.parent) &&
        hasFailedBecauseOf(reader, above.parent, above.workflowId);
      const parentId = isFollowed ? above.parent.id : null;
      last = { key, above: { enclosingIds: listEnclosingIds(reader, task), parentId } };
    }
    // An undoing cannot make the child succeed.
    const parentId = onlyUndoes(task, options) ? null : last.above.parentId;
    return { ...last.above, parentId, cause: getCause(task) ?? task.id };
  };
}

/** For each cause, whether it is only a workflow around a retried task. */
type Causes = Map<TaskId, 'own' | 'enclosing'>;

/** Adds the failed parents of the tasks that will be retried, and returns the causes of them all. */
async function* findCauses(
  selection: Selection,
  found: ReadonlyMap<TaskId, Found>,
  check: RunAgainCheck,
  addParent: (task: Task) => void,
): Search<Causes> {
  const causes: Causes = new Map();
  let visits = 0;
  // The loop also visits the parents that it adds.
  for (const { candidate, followed } of found.values()) {
    if (++visits % TASKS_PER_PAGE === 0) yield;
    if (followed === null || check.findRefusal(candidate) !== null) continue;

    causes.set(followed.cause, 'own');
    for (const id of followed.enclosingIds) causes.getOrInsert(id, 'enclosing');
    const { parentId } = followed;
    const parent = parentId && !found.has(parentId) ? selection.find(parentId) : null;
    if (parent?.status.state === 'failed') addParent(parent);
  }
  return causes;
}

async function* findLeftOut(
  sorted: readonly Found[],
  check: RunAgainCheck,
): Search<Map<TaskId, Refusal>> {
  const leftOut = new Map<TaskId, Refusal>();
  let workflows = 0;
  for (const [index, { id, candidate }] of sorted.entries()) {
    const refusal = check.findRefusal(candidate);
    if (refusal !== null) leftOut.set(id, refusal);

    const { workflow } = candidate;
    const isLastSibling =
      workflow !== null && workflow.id !== sorted[index + 1]?.candidate.workflow?.id;
    if (isLastSibling && ++workflows % WORKFLOWS_PER_PAGE === 0) yield;
  }
  return leftOut;
}

function* listTargets(
  selection: Selection,
  sorted: readonly Found[],
  check: RunAgainCheck,
): Generator<Target, void> {
  // If a task of an ordered group is rejected because the queue or the state is full, the later
  // tasks of that group are rejected too, so that they do not overtake it.
  const blocked = new Map<string | null, QuorateError>();
  for (const task of sorted) {
    const { id, queuedSeq, bytes, orderedGroup, candidate } = task;
    yield {
      id,
      bytes,
      decide() {
        // The task may have been retried meanwhile, such as along with another task of its
        // workflow.
        const isUnchanged = selection.findFinishedSlot(id)?.finishedSeq === task.finishedSeq;
        const current = isUnchanged ? null : selection.find(id);
        if (current !== null && current.queuedSeq !== queuedSeq) return 'changed';

        // Since the search, a parent may have given up on the task, or a newer task may have come.
        const refusal = check.findRefusal(candidate);
        if (refusal !== null) return new QuorateError(refusal.code, refusal.message);
        return blocked.get(orderedGroup) ?? check.toCommand(candidate);
      },
      onRejected(error) {
        const lacksRoom = error.code === 'queueFull' || error.code === 'stateFull';
        if (orderedGroup !== null && lacksRoom) blocked.set(orderedGroup, error);
      },
    };
  }
}

interface Cause {
  readonly id: TaskId;
  /** The workflow that a retry of the cause reopens, if any. */
  readonly workflowId: TaskId | null;
  /** Whether this bulk change will retry the cause, or has already done so. */
  readonly isSelected: boolean;
}

function findOutermostWorkflow(selection: Selection, task: Task): TaskId | null {
  const parent = task.own.links?.parent;
  if (!parent) return null;
  // An element of an array within a workflow has two parents above it.
  return selection.find(parent)?.own.links?.parent ?? parent;
}

/** Visits the jobs that ended because of `causes`, except those that their workflow will reopen. */
async function* visitDependents(
  selection: Selection,
  causes: Causes,
  isResumed: boolean,
  visit: (task: Task) => void,
): Search {
  const { query, start } = selection;
  const { state, nodeId, sinceMs, untilMs } = ANY_TASK;
  // A retry changes a task's state, node and time, so this query accepts any of those.
  const queryAfterRetry = { ...query, state, nodeId, sinceMs, untilMs };

  // A repeated search no longer finds the causes that have been retried already. A workflow
  // or a parent need not match the filter to be among them.
  const isAbove = ({ options, status: { history } }: Task): boolean =>
    options.kind === 'workflow' || (history !== null && countRows(history, 'children') > 0);
  const wasRetried = (cause: Task): boolean =>
    cause.queuedSeq > start.queuedSeq &&
    cause.submitted.revision <= start.revision &&
    (isAbove(cause) || matches(queryAfterRetry, cause, selection.replica.readTexts));

  const readCause = (id: TaskId): Cause => {
    const isFound = causes.has(id);
    if (!isFound && !isResumed) return { id, workflowId: null, isSelected: false };

    const task = selection.find(id);
    if (task === null) return { id, workflowId: null, isSelected: isFound };
    const workflowId = findOutermostWorkflow(selection, task);
    return { id, workflowId, isSelected: isFound || wasRetried(task) };
  };

  // PERF: tasks with the same cause finished one after another, so caching one cause is enough.
  let cause: Cause | null = null;
  for (const finishedState of STATES) {
    yield* selection.visitJobs(finishedState, (task) => {
      const id = getCause(task);
      if (id == null) return;
      if (cause?.id !== id) cause = readCause(id);
      // The id of a workflow's member has the form `WORKFLOW:MEMBER`.
      const isReopened = cause.workflowId && task.id.startsWith(`${cause.workflowId}:`);
      const isHeldBack = causes.get(id) === 'enclosing' && !mayFollowEnclosing(task);
      if (cause.isSelected && !isReopened && !isHeldBack) visit(task);
    });
  }
}

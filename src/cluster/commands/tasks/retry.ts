/*
 * The command `retry`. Suppose that a workflow runs build, test and deploy. The test fails, so the
 * deploy never runs, and the workflow fails. A user now retries the test:
 *
 * 1. The test and its workflow are checked (retry-checks.ts). A refusal changes nothing.
 * 2. The workflow and then the test are *reopened*: they become pending again under their old ids
 *    (reopen.ts).
 * 3. At the end of this batch, and in later batches if necessary, the workflow visits its other
 *    members, and reopens the deploy (workflows/retry-members.ts).
 *
 * Automatic retries after a failed attempt are another matter, which `endAttempt` in finish.ts
 * decides.
 */

import type { CommandOf, Outcome } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import { findUndoHolder, getUndoState, hasUndoBegun } from '../../../model/steps/undo.ts';
import type { Task } from '../../../model/task.ts';
import { hasRule } from '../../../model/versions.ts';
import { getEnding, getTally, isComplete, RETRY_GRACE_MS } from '../../../model/workflow.ts';
import { findChildren } from '../../queries/steps/history.ts';
import { findTaskOrRemains } from '../../queries/workflows/workflows.ts';
import { dequeue } from '../../state/queues/waiting-tasks.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeHeader } from '../../state/steps/records.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { findFinished } from '../../state/tasks/finished.ts';
import {
  describeGivenUp,
  findAncestorThatGaveUp,
  findWorkflowToCheck,
} from '../steps/abandoned-children.ts';
import { endChildren, endStepBackoff, isCancelled } from '../steps/waits.ts';
import {
  findRollbackId,
  rejectAfterRollback,
  runsWorkAgain,
} from '../workflows/member-rollbacks.ts';
import { retryMembers, selectMembers } from '../workflows/retry-members.ts';
import { findOutermost, findSeparateRollback, toRoot } from '../workflows/separate-rollbacks.ts';
import { recheckJoins } from '../workflows/unique-keys.ts';
import { requeue } from './create.ts';
import { reopen } from './reopen.ts';
import {
  adviseAfterRollback,
  checkKey,
  checkOverlap,
  checkRetry,
  onlyUndoes,
  rejected,
  type StepChoices,
} from './retry-checks.ts';

interface RetryChoices extends StepChoices {
  /** Whether dependents run again even if they were allowed to go on after the task's failure. */
  readonly dependents: boolean;
}

/**
 * Retries a task on request.
 *
 * - A task in backoff may start at once.
 * - A task that failed or was cancelled goes to the end of the queue, with all its attempts
 *   available again. It keeps its id, its last attempts and the time of its submit. The tasks that
 *   follow it in its workflow run again too.
 * - A task that halts its group returns to its old place in that group.
 * - A handler continues after its finished steps, unless `fresh` is set.
 * - If the task's undoing has begun, only the rest of that undoing runs.
 */
export function retryTask(context: ApplyContext, command: CommandOf<'retry'>): Outcome {
  const { state, index } = context;
  const { taskId: id, fresh, abortedSteps, unlessGivenUp } = command;
  const dependents = command.dependents === true;
  const unfinished = state.tasks.get(id);
  // The task is about to end, which would defeat the retry. But an `undo` may be in a backoff.
  const isBeingCancelled = unfinished?.status.cancelRequested && !hasUndoBegun(unfinished);
  if (unfinished && (isBeingCancelled || unfinished.status.closing))
    return { code: 'taskNotFinished', taskId: id, state: unfinished.status.state };

  const task = unfinished ?? findFinished(state.finished, id, context.lookup);
  if (task === null) return { code: 'taskNotFound', taskId: id };
  if (fresh && task.options.kind === 'workflow')
    return rejected(id, 'a workflow has no checkpoints: start its tasks afresh instead');
  const rollbackId = findKnownRollback(context, task, command);
  if (rollbackId !== null) return rejectAfterRollback(command, rollbackId);

  if (unfinished !== undefined) {
    // If the request is repeated, the task has already been retried, and may have new checkpoints.
    // Such a repeat must not be rejected.
    const { retriedAt, history } = unfinished.status;
    const isRepeat = state.nowMs - retriedAt < RETRY_GRACE_MS && retriedAt > 0;
    if (fresh && history !== null && !isRepeat)
      return rejected(id, 'it is unfinished, and keeps its checkpoints: cancel it first');
    if (state.graph.workflows.get(id)?.record.stop != null)
      return rejected(id, 'it is stopping its tasks: wait until it has finished');

    retryMembers(context, id, 'failed', { dependents, abortedSteps });
    endBackoff(context, unfinished);
    return { code: 'ok', revision: index };
  }

  if (isComplete(task)) return { code: 'taskFinished', taskId: id, state: 'succeeded' };

  // The leader has checked this too, but a parent may have given up on its child since then.
  const toCheck = unlessGivenUp && findWorkflowToCheck(task, fresh === true);
  if (toCheck && findAncestorThatGaveUp(context, toCheck) !== null)
    return rejected(id, describeGivenUp(null, adviseAfterRollback(id)));

  const rejection = reopenOnRequest(context, task, { dependents, fresh, abortedSteps });
  if (rejection !== null) return rejection;
  retryMembers(context, id, selectMembers(task), { dependents, abortedSteps });
  return { code: 'ok', revision: index };
}

/** The leader has searched for rollbacks too, but one may have begun since then. */
function findKnownRollback(
  context: ApplyContext,
  task: Task,
  command: CommandOf<'retry'>,
): TaskId | null {
  const { state } = context;
  if (command.afterRollback || !runsWorkAgain(task, command)) return null;

  const memberId = hasRule(state, 'retriesAfterRollback') && findRollbackId(context, task, command);
  if (memberId) return memberId;
  if (!hasRule(state, 'separateRollbacks')) return null;
  return findSeparateRollback(context, toRoot(findOutermost(context, task)));
}

/**
 * Undoes a task that has ended without beginning its undoing, as after a `stepMismatch` or a forced
 * cancel. Returns null if there is no such task.
 */
export function undoFinished(context: ApplyContext, command: CommandOf<'cancel'>): Outcome | null {
  const { taskId: id, reason, unlessJoined } = command;
  const { state, lookup, index } = context;
  const task = state.tasks.has(id) ? null : findFinished(state.finished, id, lookup);
  if (task === null || getUndoState(task) !== 'outstanding' || hasUndoBegun(task)) return null;
  // A caller who merely stops waiting has not decided to refund an order that has been shipped.
  if (unlessJoined && findUndoHolder(task) !== undefined) return null;

  const choices = { dependents: false, cancelReason: reason || 'cancellation was requested' };
  return reopenOnRequest(context, task, choices) ?? { code: 'ok', revision: index };
}

/**
 * Reopens the workflows that contain a task, and then the task. Returns null, or why nothing was
 * changed.
 */
function reopenOnRequest(context: ApplyContext, task: Task, choices: RetryChoices): Outcome | null {
  const { state } = context;
  const { dependents, leavesFailures = false } = choices;
  const rejection =
    checkKey(state, task) ??
    checkOverlap(state, task) ??
    checkRetry(context, task, { units: 0 }, choices);
  if (rejection !== null) return rejection;

  // An undoing cannot turn the task into a success, so its followers have nothing to repeat.
  const isForUndo = choices.isForUndo || onlyUndoes(task, choices);
  const parentRejection = reopenParent(context, task, { dependents, isForUndo, leavesFailures });
  if (parentRejection !== null) return parentRejection;
  if (!isForUndo) retryFollowers(context, task, choices);

  // After an allowed failure (`allowFailure`), the dependents that have succeeded do not run again.
  const keepsFollowers = (getEnding(task).isAllowed && !dependents) || undefined;
  // `retriedSeq` gives the user some time to retry the task's failed dependencies too.
  reopen(context, task, { retriedSeq: state.finishedSeq, keepsFollowers }, choices);
  const hasDependents = state.graph.targets.has(task.id);
  // The dependents wait for this task again, which may close a cycle through a unique key.
  if (hasDependents) recheckJoins(context, task.id);
  return null;
}

/** Asks the task's workflow, if it has one, to visit the members that may follow the task. */
function retryFollowers(
  context: ApplyContext,
  task: Task,
  { dependents, abortedSteps }: RetryChoices,
): void {
  const workflowId = task.own.links?.parent;
  if (!workflowId) return;
  const workflow = context.state.graph.workflows.get(workflowId)?.spec;

  if (workflow?.failFast && dependents) {
    // Members that `failFast` has cancelled count as dependents of this task, wherever they are in
    // the graph, because they too have ended because of this task.
    retryMembers(context, workflowId, 'failed', { abortedSteps });
  } else if (workflow?.names) {
    // Followers come later in `names`. With `none`, no members but the followers are retried.
    const name = task.id.slice(`${workflowId}:`.length);
    retryMembers(context, workflowId, 'none', { fromIndex: workflow.names.indexOf(name) + 1 });
  }
}

/**
 * Retries the children for which a retried task waits. This happens only when the task runs again.
 * Otherwise the children would bypass the task's unique key, its group and the `maxParallel` of its
 * array.
 */
export function retryChildren(context: ApplyContext, task: TaskEntry): void {
  const { histories, tasks } = context.state;
  const abortedSteps = task.status.history?.abortedSteps ?? undefined;
  changeHeader(context, task, { retriesChildren: false });

  for (const wait of histories.listWaits(task.id)) {
    const { workflowId: id } = wait;
    if (id === null) continue;
    const workflow = findChildren(context, task, id);
    const needsRetry = workflow !== null && workflow.status.state !== 'succeeded';
    if (needsRetry && !isCancelled(task, wait)) {
      // Unlike `retryTask`, this also reopens a workflow that is kept only for its owner.
      if (!tasks.has(id)) reopenOnRequest(context, workflow, { dependents: false });
      if (!tasks.get(id)?.status.cancelRequested)
        retryMembers(context, id, 'failed', { abortedSteps });
    }
    if (workflow === null || !tasks.has(id)) endChildren(context, id, workflow);
  }
}

/** Makes sure that the task's workflow, if it has one, is unfinished. Returns null on success. */
function reopenParent(context: ApplyContext, task: Task, choices: RetryChoices): Outcome | null {
  const id = task.own.links?.parent;
  if (id === undefined) return null;

  const parent = findTaskOrRemains(context, id);
  // A workflow that is younger than its member has only reused the id.
  const wasDeleted =
    parent === null ||
    parent.submitted.revision > task.submitted.revision ||
    parent.own.links?.isDigest === true;
  if (wasDeleted) return rejected(task.id, `its workflow ${id} was deleted: submit that again`);

  if (parent.status.state === 'succeeded' && task.status.state !== 'failed' && !choices.isForUndo)
    return rejected(task.id, `its workflow ${id} has succeeded`);
  if (parent.status.state !== 'pending') {
    const { failed, cancelled } = getTally(parent);
    const leavesFailures = choices.leavesFailures || failed + cancelled > 1;
    return reopenOnRequest(context, parent, { ...choices, leavesFailures });
  }
  return context.state.graph.workflows.get(id)?.record.stop === null
    ? null
    : rejected(task.id, `its workflow ${id} is stopping its tasks: wait until it has finished`);
}

/** Ends the backoffs of an unfinished task and of its steps early. */
function endBackoff(context: ApplyContext, task: TaskEntry): void {
  const { state } = context;
  for (const wait of state.histories.listWaits(task.id)) {
    if (wait.kind === 'backoff') endStepBackoff(context, task, wait);
  }

  if (task.status.state !== 'pending' || task.status.backoffUntil <= state.nowMs) return;
  dequeue(state.queues, task);
  changeTask(context, task, { backoffUntil: 0 });
  state.recorder.recordTask(task);
  requeue(context, task);
}

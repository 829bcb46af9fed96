/*
 * How attempts and tasks end. The four main functions lead to each other:
 *
 * - `cancel` finishes a pending task, or asks the worker of a running task to stop.
 * - `abandonAttempt` gives up an attempt without a report from its worker.
 * - `endAttempt` records how an attempt has ended. The task then runs again, or finishes.
 * - `finishTask` stores the result, and wakes whatever has waited for the task. It also cancels the
 *   task's children, which leads back to `cancel`.
 *
 * A task with steps can end more slowly in three ways, which come in this order. After a cancel, its
 * handler runs on until it has reacted to the cancel. A task whose outcome is decided stays *closing*
 * until its children have stopped. And if its steps have an `undo`, a task that has not succeeded
 * runs once more to be *undone* (steps/undo.ts).
 *
 * Reasons: docs/decisions/tasks.md#attempts.
 */

import type { CommandOf, Outcome } from '../../../model/command.ts';
import type { NodeId, TaskId } from '../../../model/ids.ts';
import { FOREVER } from '../../../model/steps/history.ts';
import { getUndoState, hasUndoBegun, needsUndo } from '../../../model/steps/undo.ts';
import {
  type Attempt,
  type AttemptOutcome,
  type AttemptResult,
  type FinishedState,
  NO_RESULT,
  type TaskSpec,
  type TaskStatus,
} from '../../../model/task.ts';
import { getStopCause, hasBegun, hasHistory, isFree } from '../../../model/tasks/attempts.ts';
import { isBeforeRollout, isPreflight } from '../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { invariant } from '../../../model/util/invariant.ts';
import { hasRule } from '../../../model/versions.ts';
import { STOP_LEVELS, type Stop, workflowOf } from '../../../model/workflow.ts';
import { listOpenChildren } from '../../queries/steps/history.ts';
import { getQueueSettings } from '../../state/queues/table.ts';
import { dequeue } from '../../state/queues/waiting-tasks.ts';
import type { ApplyContext, ClusterState, TaskEntry } from '../../state/state.ts';
import { changeTask, removeEntry } from '../../state/tasks/change.ts';
import { addFinished, findFinished, UNTIL_UNDONE } from '../../state/tasks/finished.ts';
import { readTexts } from '../../state/tasks/inputs-on-disk.ts';
import { storeResult } from '../../state/tasks/payloads.ts';
import { enqueueUnlessBlocked } from '../../state/tasks/unique-keys.ts';
import type { WorkflowEntry } from '../../state/workflows/graph-node.ts';
import { onBackupTaskFinished } from '../backups/tasks.ts';
import { haltGroup } from '../queues/ordered-groups.ts';
import {
  onBeforeRolloutFinished,
  onInstanceFinished,
  onPreflightFinished,
} from '../services/instances.ts';
import { holdUndosOfAncestors, mayHaveLeftWork } from '../steps/held-undos.ts';
import { noteUndoneChild } from '../steps/manual-retry.ts';
import { beginUndoing, endUndoing, setForced } from '../steps/undo.ts';
import { cancelHistory, endChildren, parkWaits } from '../steps/waits.ts';
import { markRolledBack } from '../workflows/separate-rollbacks.ts';
import { closeArchive } from './archives.ts';
import {
  closeAttempt,
  endsUndoAfterDeadline,
  keepLog,
  leaveNode,
  markInProgress,
  releaseUsage,
  requestStop,
  sendStop,
  withReason,
} from './attempts.ts';
import { requeue, setKeyClaim } from './create.ts';
import { noteResultVariables } from './lost-dependencies.ts';
import { hasBudget, scheduleNextAttempt } from './next-attempt.ts';

/** Whether a task must wait for its children to stop. Children cancelled by force do not count. */
const waitsForChildren = (state: ClusterState, task: TaskEntry): boolean =>
  task.status.inProgress &&
  listOpenChildren(state, task).some(
    ({ id }) => state.graph.workflows.get(id)?.record.stop?.level !== STOP_LEVELS.force,
  );

/**
 * Cancels the children of a task. This only marks their workflows as stopped. workflows/advance.ts
 * then cancels the members in slices, so that a deep tree cannot block the manager.
 */
export function cancelChildren(
  context: ApplyContext,
  task: TaskEntry,
  reason: string,
  { force = false } = {},
): void {
  // A manager that has restarted may list the children in another order. Sort them, so that all
  // managers record the same events.
  const workflows = listOpenChildren(context.state, task).sort((a, b) => a.queuedSeq - b.queuedSeq);
  for (const { id } of workflows) cancel(context, id, `its parent ${task.id} ${reason}`, { force });
}

/**
 * Cancels a task. `reason` may be empty. With `force`, the cancel waits neither for the task's
 * worker nor for an undo.
 */
export function cancel(
  context: ApplyContext,
  id: TaskId,
  reason: string,
  { force = false } = {},
): Outcome {
  const { state, index } = context;
  const task = state.tasks.get(id);
  if (task === undefined) {
    const finished = findFinished(state.finished, id, context.lookup);
    return finished === null
      ? { code: 'taskNotFound', taskId: id }
      : { code: 'taskFinished', taskId: id, state: finished.status.state };
  }

  if (force) {
    setForced(context, task, true);
    cancelChildren(context, task, 'was cancelled by force', { force });
  } else if (hasUndoBegun(task)) return { code: 'ok', revision: index };

  if (task.status.closing !== null) finishClosing(context, task);
  else if (task.options.kind === 'workflow') cancelWorkflow(context, task, reason, force);
  else if (!force && runsOnAfterCancel(task)) cancelThroughHistory(context, task, reason);
  else if (task.status.state === 'pending') cancelPending(context, task, reason);
  else if (force || isOnLostNode(state, task)) cancelWithoutWorker(context, task, reason);
  else cancelThroughWorker(context, task, reason);
  return { code: 'ok', revision: index };
}

function cancelWorkflow(
  context: ApplyContext,
  task: TaskEntry,
  reason: string,
  force: boolean,
): void {
  const detail = reason === '' ? '' : `: ${reason}`;
  stopWorkflow(context, task, {
    outcome: 'cancelled',
    cause: task.id,
    reason: `workflow ${task.id} was cancelled${detail}`,
    level: force ? STOP_LEVELS.force : STOP_LEVELS.cancel,
  });
}

function cancelThroughHistory(context: ApplyContext, task: TaskEntry, reason: string): void {
  if (task.status.cancelRequested) return;
  const undoReason = reason || 'cancellation was requested';
  stopThroughHistory(context, task, { cancelRequested: true, undoReason });
}

function cancelPending(context: ApplyContext, task: TaskEntry, reason: string): void {
  const when = task.status.suspension === null ? 'before it was started' : 'while suspended';
  if (task.status.inProgress) changeTask(context, task, { cancelRequested: true });
  finishTask(context, task, 'cancelled', null, reason === '' ? `cancelled ${when}` : reason);
}

function cancelWithoutWorker(context: ApplyContext, task: TaskEntry, reason: string): void {
  const attempts = withReason(task, reason === '' ? 'cancelled by force' : reason);
  changeTask(context, task, { cancelRequested: true, undoReason: null, attempts });
  sendStop(context, task, 'superseded');
  abandonAttempt(context, task, 'cancelled', null);
}

function cancelThroughWorker(context: ApplyContext, task: TaskEntry, reason: string): void {
  if (task.status.cancelRequested) return;
  const attempts = withReason(task, reason === '' ? 'cancellation was requested' : reason);
  requestStop(context, task, { cancelRequested: true, attempts });
}

/**
 * Cancels a task only if its attempt has not started. Only the worker knows whether a prefetched
 * task has started, so such a task is marked, and `endAttempt` cancels it if it comes back. (A
 * *prefetched* task was sent to a full node, and waits there for a slot.)
 */
export function cancelUnlessStarted(context: ApplyContext, id: TaskId, reason: string): Outcome {
  const task = context.state.tasks.get(id);
  if (task === undefined || task.status.state === 'pending') return cancel(context, id, reason);
  if (task.status.prefetch !== 'waiting')
    return { code: 'stale', reason: `task ${id} has started` };
  if (task.status.prefetchCancel === null)
    changeTask(context, task, { prefetchCancel: reason || 'cancelled before it was started' });
  return { code: 'ok', revision: context.index };
}

/**
 * Whether a cancel should let the task's handler run, so that the handler sees the cancel. A task
 * with links that has not run since it was retried may still have to wait for other tasks, so
 * such a task is cancelled at once instead.
 */
export const runsOnAfterCancel = (task: TaskEntry): boolean =>
  hasHistory(task) &&
  (task.status.inProgress || task.own.links === null) &&
  !task.status.deadlineMissed &&
  !isBeforeRollout(task.options);

/**
 * Records a cancel or a missed deadline in the task's history, where the handler will see it. The
 * task stays unfinished until the handler has ended.
 */
export function stopThroughHistory(
  context: ApplyContext,
  task: TaskEntry,
  cause: Pick<TaskStatus, 'cancelRequested' | 'undoReason'>,
): void {
  const { queues, recorder } = context.state;
  const isPending = task.status.state === 'pending';

  if (isPending) dequeue(queues, task);
  markInProgress(context, task);
  changeTask(context, task, { ...cause, backoffUntil: 0 });
  if (isPending) requeue(context, task);
  recorder.recordTask(task);

  deliverCancel(context, task);
}

/** Appends a cancel to the history of a task, and cancels its children. */
function deliverCancel(context: ApplyContext, task: TaskEntry): void {
  const what = task.status.cancelRequested ? 'was cancelled' : 'has missed its deadline';
  for (const id of cancelHistory(context, task))
    cancel(context, id, `its parent ${task.id} ${what}`);
}

/**
 * Whether the task is still assigned to a lost node, which only happens to instances of services.
 * No worker is there to report that such a task has stopped.
 */
const isOnLostNode = ({ nodes }: ClusterState, { id, status }: TaskEntry): boolean => {
  const node = nodes.get(status.nodeId as NodeId);
  return node?.state === 'lost' && node.assigned.has(id);
};

/**
 * Marks a workflow as stopped. workflows/advance.ts will end the members, and then the workflow.
 */
export function stopWorkflow(context: ApplyContext, task: TaskEntry, wanted: Stop): void {
  const { state } = context;
  const { graph, uniqueKeys } = state;
  const entry = graph.workflows.get(task.id) as WorkflowEntry;
  const { stop } = entry.record;

  // Some members, such as cleanup tasks, normally survive a stop. If the workflow is not allowed to
  // start yet, they would keep waiting for it to start, so stop all members.
  const level = entry.isOpen ? wanted.level : Math.max(wanted.level, STOP_LEVELS.all);
  if (stop !== null && stop.level >= level) return;

  // A stronger stop keeps the cause of the earlier stop, unless that cause was only `failFast`.
  const first = stop === null || stop.level === STOP_LEVELS.failFast ? wanted : stop;
  graph.update(entry, { stop: { ...first, level }, retry: null });

  // Leave the wait for the unique key now: only one task can wait for a key, and another may be
  // submitted before this workflow has finished.
  if (uniqueKeys.getPredecessor(task) !== null) setKeyClaim(context, task, { isClaimed: false });
  // An array that only stops to share the outcome of its key's holder is not being cancelled.
  changeTask(context, task, { cancelRequested: wanted.shares === undefined });
  state.recorder.recordTask(task);
}

/** Ends the current attempt without waiting for its worker. The attempt does not count. */
export function supersedeAttempt(context: ApplyContext, task: TaskEntry, reason: string): void {
  sendStop(context, task, 'superseded');
  abandonAttempt(context, task, 'released', reason);
}

/** Exceptions from the usual handling of an attempt's end. */
interface EndOverrides {
  /** The task is not retried, unless the outcome is one that costs no attempt. */
  readonly nonRetryable?: boolean;
  /** Replaces the backoff before the next attempt, unless it is null. */
  readonly delayMs?: number | null;
  /** The run time that the worker has measured, which replaces the time between its reports. */
  readonly ranMs?: number | undefined;
}

const NO_OVERRIDES: EndOverrides = {};

/**
 * Ends an attempt whose code may still be running, for example on a lost node.
 *
 * An exclusive task must never run twice at once, so its attempt is only taken off its node, which
 * stops the renewal of its lease. The task keeps its unique key, and still counts towards limits,
 * until `expireLease` ends the attempt.
 */
export function abandonAttempt(
  context: ApplyContext,
  task: TaskEntry,
  outcome: AttemptOutcome,
  reason: string | null,
  overrides = NO_OVERRIDES,
): void {
  if (!task.options.exclusive) {
    endAttempt(context, task, outcome, reason, null, overrides);
    return;
  }

  const { nonRetryable = false } = overrides;
  const { revocation } = task.status;
  if (revocation === null) {
    leaveNode(context, task);
    context.state.revoked.add(task);
  }
  changeTask(context, task, { revocation: revocation ?? { outcome, reason, nonRetryable } });
  context.state.recorder.recordTask(task);
}

/** Ends an abandoned exclusive attempt, once its code can no longer be running. */
export function expireLease(context: ApplyContext, command: CommandOf<'expireLease'>): Outcome {
  const { taskId: id, epoch: expectedEpoch } = command;
  const task = context.state.tasks.get(id);
  if (task?.status.revocation == null || task.status.epoch !== expectedEpoch)
    return { code: 'stale', reason: `task ${id} has no revoked attempt ${expectedEpoch}` };
  const { outcome, reason, nonRetryable } = task.status.revocation;
  endAttempt(context, task, outcome, reason, null, { nonRetryable });
  return { code: 'ok', revision: context.index };
}

/**
 * Ends the current attempt, and decides whether the task finishes or runs again. A success counts
 * even if a cancel was requested in the meantime, but a success after the deadline does not.
 * `reported` is the result from the worker, or null if there was no report.
 */
export function endAttempt(
  context: ApplyContext,
  task: TaskEntry,
  outcome: AttemptOutcome,
  reason: string | null,
  reported: AttemptResult | null,
  { nonRetryable = false, delayMs = null, ranMs } = NO_OVERRIDES,
): void {
  // Read the status first, because `closeAttempt` resets parts of it.
  const result = reported ?? task.status.result;
  const { deadlineMissed, prefetchCancel } = task.status;
  const endsLate = endsUndoAfterDeadline(task, outcome);

  const attempt = closeAttempt(context, task, outcome, reason, reported);
  if (task.status.inProgress) keepLog(context.state, task, attempt, result);

  const why = attempt.reason ?? outcome;
  const wasCancelledBeforeStart = prefetchCancel !== null && !hasBegun(attempt);
  const endsUndoAfterCancel =
    outcome === 'cancelled' && task.status.history?.isCancelled && !endsLate;
  const isUndone = task.status.history?.undo?.phase === 'done';
  // After a cancel or the deadline, the task cannot succeed, and a retry would only delay its undoing.
  const isUndoDue =
    outcome === 'failed' && task.status.undoReason !== null && needsUndo(task, 'failed', result);

  if (attempt.outcome === 'succeeded') {
    finishTask(context, task, 'succeeded', result, why, ranMs);
  } else if (getStopCause(task) === 'cancelled' || outcome === 'skipped' || isUndone) {
    finishTask(context, task, 'cancelled', result, why, ranMs);
  } else if (wasCancelledBeforeStart) {
    finishTask(context, task, 'cancelled', null, prefetchCancel);
  } else if (endsUndoAfterCancel) {
    finishTask(context, task, 'cancelled', result && { ...result, error: why }, why, ranMs);
  } else if (deadlineMissed || endsLate) {
    // Clear the worker's error, so that the missed deadline becomes the task's error.
    finishTask(
      context,
      task,
      'failed',
      result && { ...result, error: null, errors: [] },
      why,
      ranMs,
    );
  } else if (isFree(outcome) || (!nonRetryable && !isUndoDue && hasBudget(task, outcome))) {
    scheduleNextAttempt(context, task, outcome, delayMs);
  } else {
    finishTask(context, task, 'failed', result, why, ranMs);
  }
}

/** Stores the task's outcome for later, and suspends the task until its children have stopped. */
function beginClosing(
  context: ApplyContext,
  task: TaskEntry,
  closing: TaskStatus['closing'],
  result: AttemptResult | null,
): void {
  changeTask(context, task, {
    state: 'pending',
    nodeId: null,
    backoffUntil: 0,
    closing,
    deadlineMissed: false,
    suspension: { until: FOREVER },
    result,
  });
  requeue(context, task);
}

/** Finishes a closing task, if it has no more children to wait for. */
function finishClosing(context: ApplyContext, task: TaskEntry): void {
  const { closing, result } = task.status;
  if (closing !== null && !waitsForChildren(context.state, task))
    finishTask(context, task, closing.state, result, '');
}

/**
 * Finishes a task. If the task did not succeed and its result has no error, `reason` becomes the
 * error.
 *
 * If the task has unfinished children, they are cancelled, and the task is `closing` until they
 * have stopped. This way, anything that waits for a task also waits for all of its descendants. If
 * the task must then be undone, it becomes pending instead, and comes here again afterwards.
 */
export function finishTask(
  context: ApplyContext,
  task: TaskEntry,
  givenState: FinishedState,
  reported: AttemptResult | null,
  reason: string,
  reportedRanMs?: number,
): void {
  const { state } = context;
  const stored = storeResult(state, reported);
  const lacksError = givenState !== 'succeeded' && (stored === null || stored.error === null);
  const givenResult = lacksError ? { ...(stored ?? NO_RESULT), error: reason } : stored;

  const { nodeId } = task.status.closing ?? task.status;
  const ranMs = reportedRanMs ?? getRunTime(task, state.nowMs);
  invariant(
    task.status.finishedSeq === 0,
    'a task finishes once',
    task.id,
    task.status.state,
    givenState,
  );

  if (task.status.state === 'pending') dequeue(state.queues, task);
  else releaseUsage(context, task);
  if (hasHistory(task)) {
    parkWaits(context, task);
    cancelChildren(context, task, 'has ended');
  }

  if (waitsForChildren(state, task)) {
    beginClosing(context, task, { state: givenState, nodeId }, givenResult);
    return;
  }
  if (needsUndo(task, givenState, givenResult)) {
    beginUndoing(context, task, givenState, givenResult ?? NO_RESULT);
    return;
  }

  const { state: finalState, result } = hasUndoBegun(task)
    ? endUndoing(context, task, givenState, givenResult ?? NO_RESULT)
    : { state: givenState, result: givenResult };
  if (finalState !== 'succeeded') noteResultVariables(context, task);
  changeTask(context, task, {
    state: finalState,
    backoffUntil: 0,
    suspension: null,
    deadlineMissed: false,
    quarantinedUntil: 0,
    finishedAt: state.nowMs,
    finishedSeq: ++state.finishedSeq,
    nodeId,
    closing: null,
    creator: null,
    undoReason: null,
    begunPlace: 0,
    logs: state.attemptLogs.take(task.id),
    result,
  });
  if (hasHistory(task)) noteUndoneChild(context, task);
  if (mayHaveLeftWork(task)) holdUndosOfAncestors(context, task);
  archiveTask(context, task, finalState, ranMs);
  if (task.own.links?.dependsOn.length) markRolledBack(context, task);
  notifyOwner(context, task);
}

/** If the finished task was the workflow of a task's children, that task stops waiting for them. */
function notifyOwner(context: ApplyContext, task: TaskEntry): void {
  const ownerId = task.own.links?.owner;
  const owner = ownerId && context.state.tasks.get(ownerId);
  if (!owner) return;
  endChildren(context, task.id, task);
  finishClosing(context, owner);
}

/** Moves a task to the finished tasks, and updates its schedule, service, key and dependents. */
function archiveTask(
  context: ApplyContext,
  task: TaskEntry,
  finalState: FinishedState,
  ranMs: number | null,
): void {
  const { state } = context;
  const { run } = task.schedulingClass;
  if (finalState === 'failed') haltGroup(state, task);
  // The task's input may be only on disk, and must be read before its entry is removed.
  const finished = readTexts(state, task);
  removeEntry(context, task);

  state.schedules.onFinished(task);
  closeArchive(state, task);
  if (task.options.kind === 'instance') onInstanceFinished(context, task);
  else if (task.options.kind === 'backup') onBackupTaskFinished(context, task);
  else if (isPreflight(task.options)) onPreflightFinished(context, task);
  else if (isBeforeRollout(task.options)) onBeforeRolloutFinished(context, task);

  const nextKeyHolder = state.uniqueKeys.release(task, state.nowMs);
  const { links } = task.own;
  state.graph.onFinished(task, state);
  if (links !== null) state.queues.releasedAt.delete(task.id);

  const keepUntil = Math.max(
    state.uniqueKeys.getExpiry(task),
    getMembersExpiry(context, task, finalState),
    getUndoState(finished) === 'outstanding' ? UNTIL_UNDONE : 0,
  );
  const mayShareErrors = hasRule(state, 'sharedErrors');
  const marksRollbacks = hasRule(state, 'separateRollbacks');
  addFinished(state.finished, finished, keepUntil, { mayShareErrors, marksRollbacks });
  if (
    nextKeyHolder !== null &&
    enqueueUnlessBlocked(state, state.tasks.get(nextKeyHolder) as TaskEntry)
  )
    context.placeable = true;

  context.events.push({
    type: 'finished',
    kind: task.options.kind,
    taskId: task.id,
    outcome: finalState,
    handler: run.type === 'handler' ? run.name : null,
    queue: task.schedulingClass.queue,
    group: task.own.group,
    nodeId: task.status.nodeId,
    ranMs,
  });
}

/**
 * Returns the time until which the queues of a workflow's members keep jobs with this outcome, or 0
 * if they have no such setting. The workflow must be kept at least as long, because its members
 * cannot be retried without it.
 */
function getMembersExpiry(
  { state }: ApplyContext,
  spec: TaskSpec,
  outcome: FinishedState,
): ClusterTime {
  let retentionMs = 0;
  for (const { queue } of workflowOf(spec)?.uses ?? [])
    retentionMs = Math.max(
      retentionMs,
      getQueueSettings(state.queues, queue).retention[outcome] ?? 0,
    );
  return retentionMs === 0 ? 0 : state.nowMs + retentionMs;
}

/** For how many milliseconds the last attempt has run, or null if the task is pending. */
function getRunTime({ status }: TaskEntry, nowMs: ClusterTime): number | null {
  if (status.state === 'pending') return null;
  const { startedAt, assignedAt } = status.attempts[status.attempts.length - 1] as Attempt;
  return nowMs - (startedAt ?? assignedAt);
}

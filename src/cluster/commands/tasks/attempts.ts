/*
 * Keeps the record of a task's current attempt: requests to stop it, its outcome, its output and
 * its use of a node. finish.ts decides what the end of an attempt means for the task.
 *
 * An attempt of an exclusive task can be *revoked* (`status.revocation`): it has been taken off its
 * node, but stays open because its code may still run. A *prefetched* attempt was sent to a full
 * node, and is `waiting` there for a slot.
 */

import type { CommandOf, Outcome } from '../../../model/command.ts';
import type { NodeId } from '../../../model/ids.ts';
import { hasUndoBegun } from '../../../model/steps/undo.ts';
import {
  type Attempt,
  type AttemptOutcome,
  type AttemptResult,
  FIRST_PLACE,
  NO_RESULT,
  type TaskStatus,
} from '../../../model/task.ts';
import { getStopCause, type StopCause } from '../../../model/tasks/attempts.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import { HANDED_BACK } from '../../../model/tasks/prefetch.ts';
import { invariant } from '../../../model/util/invariant.ts';
import { deleteFrom } from '../../../model/util/multimap.ts';
import { describeWork } from '../../state/nodes/failure-rates.ts';
import { addUsage } from '../../state/nodes/placement.ts';
import { addQueueUsage } from '../../state/queues/table.ts';
import { updateKeptRoom } from '../../state/services/reserved-room.ts';
import type { ApplyContext, ClusterState, TaskEntry } from '../../state/state.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { checkSpace, mayOverdraw } from '../../state/usage.ts';
import { countAttempt } from '../queues/failure-rate.ts';

const hasSpaceFor = (state: ClusterState, bytes: number): boolean =>
  checkSpace(state, bytes) === null;
const isStateFull = (state: ClusterState): boolean => !hasSpaceFor(state, 1);

export function lastAttempt(task: TaskEntry): Attempt {
  const attempt = task.status.attempts[task.status.attempts.length - 1];
  invariant(
    attempt !== undefined && attempt.epoch === task.status.epoch && attempt.outcome === null,
    'an assigned task has an open attempt under its epoch',
    task.id,
    task.status.epoch,
  );
  return attempt;
}

/** Returns the task's attempts, with the current attempt replaced by `attempt`. */
export const withLastAttempt = (task: TaskEntry, attempt: Attempt): readonly Attempt[] =>
  task.status.attempts.with(-1, attempt);

/** Returns the task's attempts, with a note on the current attempt of why it is being stopped. */
export const withReason = (task: TaskEntry, reason: string): readonly Attempt[] =>
  withLastAttempt(task, { ...lastAttempt(task), reason });

/**
 * Called when the current attempt uses a step, a wait or children, or continues from a history.
 * Such a task goes before new tasks in its queue. `begunPlace` is its place there, or 0 if it has
 * none yet.
 */
export function markInProgress(context: ApplyContext, task: TaskEntry): void {
  const { inProgress, begunPlace } = task.status;
  if (!inProgress || begunPlace === 0)
    changeTask(context, task, { inProgress: true, begunPlace: begunPlace || FIRST_PLACE });
}

/**
 * Returns the task's new `prefetch` state when its attempt stops waiting for a slot. `outcome` is
 * null if the attempt has not ended, for example because it has started to run.
 */
export function endPrefetch(
  { status: { prefetch } }: TaskEntry,
  outcome: AttemptOutcome | null,
): TaskStatus['prefetch'] {
  if (prefetch !== 'waiting') return prefetch;
  return outcome === 'lost' ? 'lost' : null;
}

/**
 * Asks the worker to stop the current attempt. `changes` must record the cause of the stop. The
 * task keeps its slots and its unique key, and counts towards limits, until the attempt has ended.
 */
export function requestStop(
  context: ApplyContext,
  task: TaskEntry,
  changes: Partial<TaskStatus>,
): void {
  changeTask(context, task, changes);
  context.state.recorder.recordTask(task);
  sendStop(context, task, getStopCause(task) as StopCause);
}

/** Tells the worker to stop the attempt. A revoked attempt has no node that could be told. */
export function sendStop(
  { events }: ApplyContext,
  task: TaskEntry,
  reason: StopCause | 'superseded',
): void {
  const { nodeId, epoch, revocation } = task.status;
  if (revocation !== null) return;
  events.push({ type: 'stop', nodeId: nodeId as NodeId, taskId: task.id, epoch, reason });
}

/** The leader proposes this command for an attempt whose worker has not stopped it in time. */
export function timeoutAttempt(
  context: ApplyContext,
  command: CommandOf<'timeoutAttempt'>,
): Outcome {
  const { state, index } = context;
  const { taskId: id, epoch: expectedEpoch } = command;
  const task = state.tasks.get(id);
  const isOver =
    task === undefined || task.status.epoch !== expectedEpoch || task.status.state === 'pending';
  if (isOver)
    return { code: 'stale', reason: `task ${id} is not under epoch ${expectedEpoch} any more` };
  if (task.status.revocation !== null)
    return { code: 'stale', reason: `task ${id} has left its node` };
  if (task.options.timeout === 0 && getStopCause(task) === null)
    return { code: 'stale', reason: `task ${id} has no timeout` };

  markStuck(context, task, null);
  return { code: 'ok', revision: index };
}

/**
 * Marks an attempt that should have stopped by now as stuck. If the attempt later ends without a
 * report from its worker, `output` becomes its result.
 */
export function markStuck(
  context: ApplyContext,
  task: TaskEntry,
  output: AttemptResult | null,
): void {
  const { state } = context;
  const keepsOutput = output !== null && !isStateFull(state);
  const kept = keepsOutput ? output : task.status.result;
  requestStop(context, task, { stuckAt: task.status.stuckAt || state.nowMs, result: kept });
}

/** Stores how the current attempt has ended, and returns it. The task stays on its node. */
export function closeAttempt(
  context: ApplyContext,
  task: TaskEntry,
  outcome: AttemptOutcome,
  reason: string | null,
  reported: AttemptResult | null,
): Attempt {
  const isExcused = outcome === 'lost' && task.status.prefetch === 'waiting';
  const givenReason = isExcused
    ? `${reason}. The task was prefetched, so this loss does not count`
    : reason;
  const attempt = toClosedAttempt(task, outcome, givenReason, reported, context.state.nowMs);
  if (outcome === 'released' && reason === HANDED_BACK) context.events.push({ type: 'handedBack' });

  // If the worker has survived the attempt, the task leaves quarantine.
  const hasSurvived = outcome !== 'lost' && outcome !== 'released' && outcome !== 'rejected';
  changeTask(context, task, {
    attempts: withLastAttempt(task, attempt),
    prefetch: endPrefetch(task, outcome),
    prefetchCancel: null,
    evicted: false,
    stuckAt: 0,
    result: null,
    quarantinedUntil: hasSurvived ? 0 : task.status.quarantinedUntil,
  });

  const hasFailed =
    outcome === 'failed' || outcome === 'timedOut' || outcome === 'rejected' || outcome === 'lost';
  if (hasFailed && isJob(task.options))
    context.events.push({
      type: 'attemptFailed',
      nodeId: attempt.nodeId,
      taskId: task.id,
      queue: task.schedulingClass.queue,
      work: describeWork(task),
      outcome,
      reason: attempt.reason,
    });
  if (!isExcused) countAttempt(context, task, attempt);
  return attempt;
}

/** If the cluster has stopped the attempt, its reason says more than the error that followed. */
function toClosedAttempt(
  task: TaskEntry,
  outcome: AttemptOutcome,
  givenReason: string | null,
  reported: AttemptResult | null,
  finishedAt: number,
): Attempt {
  const open = lastAttempt(task);
  const endsUndo = endsUndoAfterDeadline(task, outcome);
  const isTooLate = endsUndo || (task.status.deadlineMissed && outcome === 'succeeded');
  const undoReason = endsUndo || outcome === 'cancelled' ? task.status.undoReason : null;

  return {
    ...open,
    finishedAt,
    outcome: isTooLate ? 'timedOut' : outcome,
    reason: open.reason ?? undoReason ?? givenReason,
    errors: open.reason === null && reported !== null ? reported.errors : open.errors,
  };
}

/** Whether the handler has run on after its deadline, and has now ended. */
export function endsUndoAfterDeadline(task: TaskEntry, outcome: AttemptOutcome): boolean {
  const { undoReason, cancelRequested } = task.status;
  const undoesForDeadline = undoReason !== null && !cancelRequested && !hasUndoBegun(task);
  return undoesForDeadline && (outcome === 'cancelled' || outcome === 'succeeded');
}

/** A full state may still grow a little. Logs get a small part of that room, and steps the rest. */
const LOG_OVERDRAFT = 0.01;

/**
 * Stores the output of an attempt that has ended. If the cluster state is full, only the id of the
 * node that has the output is stored. If not even that fits, nothing is stored. Neither is anything
 * stored for a success, or for an empty output.
 */
export function keepLog(
  state: ClusterState,
  { id }: TaskEntry,
  { attempt, epoch, nodeId, outcome }: Attempt,
  result: AttemptResult | null,
): void {
  const { output, outputOffset, outputSegments, outputBase64 } = result ?? NO_RESULT;
  if (outcome === 'succeeded' || result?.output === '' || !mayOverdraw(state, 0, LOG_OVERDRAFT))
    return;

  const hasText = result !== null && hasSpaceFor(state, output.length);
  const times = result?.outputTimes && { outputTimes: result.outputTimes };
  const tail = hasText ? { output, outputOffset, outputSegments, outputBase64, ...times } : null;
  const index = (state.attemptLogs.get(id).at(-1)?.index ?? -1) + 1;
  state.attemptLogs.add(id, { index, attempt, epoch, nodeId, tail });
}

/** Frees what the attempt has used of its node, and of the limits of its queue and group. */
export function releaseUsage(context: ApplyContext, task: TaskEntry): void {
  if (task.status.revocation === null) leaveNode(context, task);
  else {
    changeTask(context, task, { revocation: null });
    context.state.revoked.delete(task);
    context.placeable = true;
  }
  addQueueUsage(context.state.queues, task, -1);
}

export function leaveNode(context: ApplyContext, task: TaskEntry): void {
  const node = context.state.nodes.get(task.status.nodeId as NodeId);
  invariant(
    node?.assigned.delete(task.id) === true,
    'an assigned task is on its node',
    task.id,
    task.status.nodeId,
  );

  addUsage(node, task.schedulingClass, -1);
  if (task.options.preemptible) deleteFrom(context.state.preemptible, task.options.priority, task);
  if (task.options.kind === 'instance') updateKeptRoom(context.state, node.id);
  context.state.queues.observer?.nodeChanged(node);
  context.placeable = true;
}

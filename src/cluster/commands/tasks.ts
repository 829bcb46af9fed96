import { markTask } from '../state/dirty-set.js';
import type { Outcome } from '../../model/command.js';
import { isOverdue } from '../state/deadlines.js';
import { createTaskEntry, shareOptions } from '../state/entries.js';
import { addFinished, findFinished, purgeFinished } from '../state/finished.js';
import { canColocate, canPlace, addUsage, excludesNode } from '../state/fit.js';
import { idHash } from '../state/id-hash.js';
import type { ClusterTime } from '../../model/time.js';
import { epoch, type Epoch, type NodeId, type TaskId } from '../../model/ids.js';
import { addQueueUsage, chargeRateLimits, joinQueue, setTaskState } from '../state/queue-table.js';
import { invariant } from '../../model/invariant.js';
import {
  type Attempt,
  type AttemptOutcome,
  type AttemptResult,
  NEW_ATTEMPT,
  NO_RESULT,
  type TaskSpec,
} from '../../model/model.js';
import { dequeue, joinClass, leaveClass, waitsSinceMs } from '../state/queue.js';
import { findHold } from '../state/holds.js';
import { enqueueUnlessBlocked } from '../state/unique-keys.js';
import {
  MAX_RETAINED_ATTEMPTS,
  type NodeEntry,
  type TaskEntry,
  type ApplyContext,
} from '../state/state.js';
import { attemptBytes, taskBytes } from '../state/sizes.js';
import { checkSpace } from '../state/usage.js';

/** Enqueues a task whose id no unfinished task has. `carriedOver`: what a retried task keeps. */
export function addTask(
  context: ApplyContext,
  spec: TaskSpec,
  carriedOver: Partial<TaskEntry> | null,
  hash: number = idHash(spec.id),
): void {
  const { state, index } = context;
  const schedulingClass = joinClass(state.queues, spec);
  const task = createTaskEntry(
    shareOptions(spec, schedulingClass),
    hash,
    schedulingClass,
    ++state.queuedSeq,
    state.nowMs,
    index,
  );
  if (carriedOver !== null) Object.assign(task, carriedOver);
  state.counts.pending++;
  state.tasks.add(task);
  joinQueue(state.queues, task);
  state.recorder.recordTask(task);
  state.deadlines.update(task);
  state.uniqueKeys.acquire(task);
  state.usage.taskBytes += taskBytes(task);
  if (enqueueUnlessBlocked(state, task)) context.placeable = true;
}

export function cancel(context: ApplyContext, id: TaskId, reason: string): Outcome {
  const { state, index } = context;
  const task = state.tasks.getForUpdate(id);
  if (task === undefined) {
    const finished = findFinished(state.finished, id, context.lookup);
    return finished === null
      ? { code: 'taskNotFound', taskId: id }
      : { code: 'taskFinished', taskId: id, state: finished.state };
  }
  if (task.state === 'pending') {
    finishTask(
      context,
      task,
      'cancelled',
      null,
      reason === '' ? 'cancelled before it was started' : reason,
    );
  } else if (!task.cancelRequested) {
    task.cancelRequested = true;
    lastAttempt(task).reason = reason === '' ? 'cancellation was requested' : reason;
    task.revision = index;
    markTask(state, task);
    context.events.push({
      type: 'stop',
      nodeId: task.nodeId as NodeId,
      taskId: id,
      epoch: task.epoch,
      reason: 'cancelled',
    });
  }
  return { code: 'ok', revision: index };
}

/** Assigns tasks to nodes. A pair that became impossible since the plan gets epoch 0. */
export function assign(
  context: ApplyContext,
  pairs: readonly { readonly taskId: TaskId; readonly nodeId: NodeId }[],
): Outcome {
  const { state } = context;
  const epochs: Epoch[] = [];
  for (const pair of pairs) {
    const task = state.tasks.getForUpdate(pair.taskId);
    const node = state.nodes.get(pair.nodeId);
    const fits =
      task !== undefined &&
      node !== undefined &&
      task.state === 'pending' &&
      findHold(state, task, state.nowMs) === null &&
      canPlace(node, task.schedulingClass);
    const mayStart =
      fits &&
      !excludesNode(task, node) &&
      canColocate(node, task, state.nowMs) &&
      !isOverdue(task, state.nowMs);
    epochs.push(mayStart ? assignOne(context, task, node) : epoch(0));
  }
  return { code: 'assigned', epochs };
}

function assignOne(context: ApplyContext, task: TaskEntry, node: NodeEntry): Epoch {
  const { state } = context;
  const waitedMs = state.nowMs - waitsSinceMs(task);
  dequeue(state.queues, task);
  state.epoch = epoch(state.epoch + 1);
  setTaskState(state, task, 'assigned');
  task.attempt++;
  task.epoch = state.epoch;
  task.nodeId = node.id;
  task.backoffUntil = 0;
  task.progress = null;
  task.revision = context.index;
  const attempt: Attempt = {
    ...NEW_ATTEMPT,
    attempt: task.attempt,
    epoch: state.epoch,
    nodeId: node.id,
    assignedAt: state.nowMs,
  };
  if (task.attempts.length === 0) task.attempts = [attempt];
  else if (task.attempts.push(attempt) > MAX_RETAINED_ATTEMPTS)
    state.usage.taskBytes -= attemptBytes(task.attempts.shift() as Attempt);
  // PERF: state/transient-map.ts gives the reason.
  if (node.assigned.size === 0) node.assigned = new Map();
  node.assigned.set(task.spec.id, task);
  addUsage(node, task.schedulingClass, 1);
  addQueueUsage(state.queues, task, 1);
  chargeRateLimits(state.queues, task, state.nowMs);
  state.queues.observer?.nodeChanged(node);
  state.deadlines.update(task);
  markTask(state, task);
  context.events.push({
    type: 'assigned',
    nodeId: node.id,
    taskId: task.spec.id,
    epoch: state.epoch,
    waitedMs,
  });
  return state.epoch;
}

export function timeoutAttempt(context: ApplyContext, id: TaskId, expectedEpoch: Epoch): Outcome {
  const { state, index } = context;
  const task = state.tasks.getForUpdate(id);
  if (task === undefined || task.epoch !== expectedEpoch || task.state === 'pending')
    return { code: 'stale', reason: `task ${id} is not under epoch ${expectedEpoch} any more` };
  if (task.spec.timeout === 0) return { code: 'stale', reason: `task ${id} has no timeout` };
  context.events.push({
    type: 'stop',
    nodeId: task.nodeId as NodeId,
    taskId: id,
    epoch: expectedEpoch,
    reason: 'superseded',
  });
  endAttempt(context, task, 'timedOut', `ran longer than ${task.spec.timeout} ms`, null);
  return { code: 'ok', revision: index };
}

/**
 * Ends the current attempt and decides the next state of the task. `succeeded` finishes it, even if
 * a cancel was requested meanwhile. Otherwise it is cancelled if that was requested, pending again
 * while attempts are left, or failed. `last` forbids another attempt. After `lost` and `released`
 * there is no backoff, because the task did nothing wrong, and `released` does not count as an
 * attempt. But a task that is lost twice in a row does wait: two workers may be taking one node
 * from each other, or the task may kill its workers, and would use up its attempts at once.
 */
export function endAttempt(
  context: ApplyContext,
  task: TaskEntry,
  outcome: AttemptOutcome,
  reason: string | null,
  result: AttemptResult | null,
  last = false,
): void {
  const { state } = context;
  const attempt = lastAttempt(task);
  attempt.finishedAt = state.nowMs;
  attempt.outcome = outcome;
  attempt.reason ??= reason;
  state.usage.taskBytes += attemptBytes(attempt);
  // The worker has survived the attempt, so the task leaves quarantine.
  if (outcome !== 'lost' && outcome !== 'released') task.quarantinedUntil = 0;
  const why = attempt.reason ?? outcome;
  if (outcome === 'succeeded') finishTask(context, task, 'succeeded', result, why);
  else if (task.cancelRequested) finishTask(context, task, 'cancelled', result, why);
  else if (outcome === 'released') {
    task.attempt--;
    retry(context, task, 0);
  } else if (
    last ||
    task.attempt >= task.spec.maxAttempts ||
    hasNonRetryableExit(task.spec, outcome, result)
  )
    finishTask(context, task, 'failed', result, why);
  else
    retry(
      context,
      task,
      outcome === 'lost' && task.attempts.at(-2)?.outcome !== 'lost' ? 0 : computeBackoff(task),
    );
}

const hasNonRetryableExit = (
  { nonRetryableExitCodes }: TaskSpec,
  outcome: AttemptOutcome,
  result: AttemptResult | null,
): boolean =>
  nonRetryableExitCodes.length > 0 &&
  outcome === 'failed' &&
  result !== null &&
  result.exitCode !== null &&
  nonRetryableExitCodes.includes(result.exitCode);

/** The delay in milliseconds before the next attempt. */
function computeBackoff({ spec, attempt, idHash: hash, epoch: seed }: TaskEntry): number {
  const { delay, maxDelay, jitter } = spec.backoff;
  const delayMs = Math.min(delay * 2 ** (attempt - 1), Math.max(delay, maxDelay));
  return jitter === 0 ? delayMs : Math.round(delayMs * (1 - jitter * seededRandom(hash, seed)));
}

/** A pseudo-random 0 <= n < 1, the same on every replica, that spreads out retries. */
function seededRandom(hash: number, seed: Epoch): number {
  let mixed = Math.imul(hash ^ seed, 0x9e3779b1);
  mixed = Math.imul(mixed ^ (mixed >>> 15), 0x85ebca6b);
  return ((mixed ^ (mixed >>> 13)) >>> 0) / 2 ** 32;
}

const SHORT_REASON_BYTES = 100;

/** Reports are never rejected, so in a full state a requeued task's history is truncated. */
function shortenAttempts({ state }: ApplyContext, task: TaskEntry): void {
  const last = task.attempts.at(-1) as Attempt;
  state.usage.taskBytes -= taskBytes(task);
  // Copied, because a slice would keep the whole text in memory.
  if (last.reason !== null)
    last.reason = Buffer.from(last.reason).toString('utf8', 0, SHORT_REASON_BYTES);
  // quarantine.ts looks back at two losses.
  task.attempts = task.attempts.slice(
    last.outcome === 'lost' && task.attempts.at(-2)?.outcome === 'lost' ? -2 : -1,
  );
  state.usage.taskBytes += taskBytes(task);
}

function retry(context: ApplyContext, task: TaskEntry, waitMs: number): void {
  const { state } = context;
  if (checkSpace(state, 1) !== null) shortenAttempts(context, task);
  leaveNode(context, task);
  setTaskState(state, task, 'pending');
  task.nodeId = null;
  task.backoffUntil = waitMs === 0 ? 0 : state.nowMs + waitMs;
  task.progress = null;
  task.revision = context.index;
  markTask(state, task);
  state.deadlines.update(task);
  if (enqueueUnlessBlocked(state, task)) context.placeable = true;
}

/** Finishes a task. `reason` becomes its error if it did not succeed and the result has none. */
export function finishTask(
  context: ApplyContext,
  task: TaskEntry,
  finalState: 'succeeded' | 'failed' | 'cancelled',
  result: AttemptResult | null,
  reason: string,
): void {
  const { state } = context;
  const { run } = task.schedulingClass;
  const ranMs =
    task.state === 'pending'
      ? null
      : runDuration(task.attempts[task.attempts.length - 1] as Attempt, state.nowMs);
  invariant(task.finishedSeq === 0, 'a task finishes once', task.spec.id, task.state, finalState);
  if (task.state === 'pending') dequeue(state.queues, task);
  else leaveNode(context, task);
  leaveClass(state.queues, task.schedulingClass);
  state.usage.taskBytes -= taskBytes(task);
  setTaskState(state, task, finalState);
  task.backoffUntil = 0;
  task.quarantinedUntil = 0;
  task.finishedAt = state.nowMs;
  task.finishedSeq = ++state.finishedSeq;
  task.result =
    finalState === 'succeeded' || (result !== null && result.error !== null)
      ? result
      : { ...(result ?? NO_RESULT), error: reason };
  task.revision = context.index;
  state.tasks.delete(task);
  state.deadlines.remove(task);
  state.schedules.onFinished(task);
  state.recorder.recordTask(task);
  addFinished(state.finished, task);
  const next = state.uniqueKeys.release(task, state.nowMs);
  if (next !== null && enqueueUnlessBlocked(state, state.tasks.getForUpdate(next) as TaskEntry))
    context.placeable = true;
  context.events.push({
    type: 'finished',
    taskId: task.spec.id,
    outcome: finalState,
    handler: run.type === 'handler' ? run.name : null,
    ranMs,
  });
}

const runDuration = ({ startedAt, assignedAt }: Attempt, until: ClusterTime): number =>
  until - (startedAt ?? assignedAt);

function leaveNode(context: ApplyContext, task: TaskEntry): void {
  const node = context.state.nodes.get(task.nodeId as NodeId);
  invariant(
    node?.assigned.delete(task.spec.id) === true,
    'an assigned task is on its node',
    task.spec.id,
    task.nodeId,
  );
  addUsage(node, task.schedulingClass, -1);
  addQueueUsage(context.state.queues, task, -1);
  context.state.queues.observer?.nodeChanged(node);
  context.placeable = true;
}

/** Purges tasks that finished up to finishedSeq `upTo`. */
export function purgeTasks(context: ApplyContext, upTo: number): Outcome {
  const { state, index } = context;
  const last = Math.min(upTo, state.finishedSeq);
  if (last > state.finished.purgedSeq) {
    const dropped = purgeFinished(state.finished, last, context.lookup, (id, finalState) => {
      // A task that was retried is counted in its newer state.
      if (
        state.tasks.get(id) === undefined &&
        findFinished(state.finished, id, context.lookup) === null
      )
        state.counts[finalState]--;
    });
    state.dirty.dropped.push(...dropped);
  }
  return { code: 'ok', revision: index };
}

export function lastAttempt(task: TaskEntry): Attempt {
  const attempt = task.attempts[task.attempts.length - 1];
  invariant(
    attempt !== undefined && attempt.epoch === task.epoch && attempt.outcome === null,
    'an assigned task has an open attempt under its epoch',
    task.spec.id,
    task.epoch,
  );
  return attempt;
}

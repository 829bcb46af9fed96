import { markTask } from '../state/dirty-set.js';
import type { Outcome } from '../../model/command.js';
import { isOverdue } from '../state/deadlines.js';
import { newTask, withShared } from '../state/entries.js';
import { addFinished, findFinished, forgetFinished } from '../state/finished.js';
import { mayJoin, mayRun, addUsage } from '../state/fit.js';
import { idHash } from '../state/id-hash.js';
import type { ClusterTime } from '../../model/time.js';
import { epoch, type Epoch, type NodeId, type TaskId } from '../../model/ids.js';
import { invariant } from '../../model/invariant.js';
import {
  type Attempt,
  type AttemptOutcome,
  type AttemptResult,
  NEW_ATTEMPT,
  NO_RESULT,
  type TaskSpec,
} from '../../model/model.js';
import {
  dequeue,
  dueAt,
  joinRequirement,
  leaveRequirement,
  waitsSinceMs,
} from '../state/queue.js';
import { isPaused } from '../state/paused.js';
import { enqueueUnlessBlocked } from '../state/unique-keys.js';
import { ATTEMPTS_KEPT, type NodeEntry, type TaskEntry, type Turn } from '../state/state.js';
import { attemptBytes, taskBytes } from '../state/sizes.js';
import { checkSpace } from '../state/usage.js';

/**
 * Adds a task at the end of the queue. No alive task may have its id. `past` has the fields that a
 * retried task keeps, or is null.
 */
export function addTask(
  turn: Turn,
  spec: TaskSpec,
  past: Partial<TaskEntry> | null,
  hash: number = idHash(spec.id),
): void {
  const { state, index } = turn;
  const requirement = joinRequirement(state.queues, spec);
  const task = newTask(
    withShared(spec, requirement),
    hash,
    requirement,
    ++state.queuedSeq,
    state.nowMs,
    index,
  );
  if (past !== null) Object.assign(task, past);
  state.counts.pending++;
  state.tasks.add(task);
  state.history.task(task);
  state.deadlines.follow(task);
  state.uniques.take(task);
  state.usage.taskBytes += taskBytes(task);
  if (enqueueUnlessBlocked(state, task)) turn.placeable = true;
}

export function cancel(turn: Turn, id: TaskId, reason: string): Outcome {
  const { state, index } = turn;
  const task = state.tasks.getForUpdate(id);
  if (task === undefined) {
    const finished = findFinished(state.finished, id, turn.lookup);
    return finished === null
      ? { code: 'taskNotFound', taskId: id }
      : { code: 'taskFinished', taskId: id, state: finished.state };
  }
  if (task.state === 'pending') {
    finishTask(
      turn,
      task,
      'cancelled',
      null,
      reason === '' ? 'cancelled before it was started' : reason,
    );
  } else if (!task.cancelRequested) {
    task.cancelRequested = true;
    lastAttempt(task).reason = reason === '' ? 'a cancel was asked for' : reason;
    task.revision = index;
    markTask(state, task);
    turn.events.push({
      type: 'stop',
      nodeId: task.nodeId as NodeId,
      taskId: id,
      epoch: task.epoch,
      reason: 'cancelled',
    });
  }
  return { code: 'ok', revision: index };
}

/**
 * Assigns tasks to nodes. A pair gets epoch 0 if it is not possible any more, because the state has
 * changed since the plan was made.
 */
export function assign(
  turn: Turn,
  pairs: readonly { readonly taskId: TaskId; readonly nodeId: NodeId }[],
): Outcome {
  const { state } = turn;
  const epochs: Epoch[] = [];
  for (const pair of pairs) {
    const task = state.tasks.getForUpdate(pair.taskId);
    const node = state.nodes.get(pair.nodeId);
    const fits =
      task !== undefined &&
      node !== undefined &&
      task.state === 'pending' &&
      isDue(task, state.nowMs) &&
      mayRun(node, task.requirement);
    const mayStart =
      fits &&
      mayJoin(node, task, state.nowMs) &&
      !isOverdue(task, state.nowMs) &&
      !isPaused(state.paused, task.requirement.run);
    epochs.push(mayStart ? assignOne(turn, task, node) : epoch(0));
  }
  return { code: 'assigned', epochs };
}

/**
 * Does not use the queue that holds the task: after a restart all due tasks were released, on other
 * replicas perhaps not yet (releaseDue).
 */
const isDue = (task: TaskEntry, nowMs: ClusterTime): boolean =>
  task.queued !== 'blocked' && dueAt(task) <= nowMs;

function assignOne(turn: Turn, task: TaskEntry, node: NodeEntry): Epoch {
  const { state } = turn;
  const waitedMs = state.nowMs - waitsSinceMs(task);
  dequeue(state.queues, task);
  state.epoch = epoch(state.epoch + 1);
  state.counts.pending--;
  state.counts.assigned++;
  task.state = 'assigned';
  task.attempt++;
  task.epoch = state.epoch;
  task.nodeId = node.id;
  task.backoffUntil = 0;
  task.progress = null;
  task.revision = turn.index;
  const attempt: Attempt = {
    ...NEW_ATTEMPT,
    attempt: task.attempt,
    epoch: state.epoch,
    nodeId: node.id,
    assignedAt: state.nowMs,
  };
  if (task.attempts.length === 0) task.attempts = [attempt];
  else if (task.attempts.push(attempt) > ATTEMPTS_KEPT)
    state.usage.taskBytes -= attemptBytes(task.attempts.shift() as Attempt);
  // PERF: state/transient-map.ts gives the reason.
  if (node.assigned.size === 0) node.assigned = new Map();
  node.assigned.set(task.spec.id, task);
  addUsage(node, task.requirement, 1);
  state.deadlines.follow(task);
  markTask(state, task);
  turn.events.push({
    type: 'assigned',
    nodeId: node.id,
    taskId: task.spec.id,
    epoch: state.epoch,
    waitedMs,
  });
  return state.epoch;
}

export function timeoutAttempt(turn: Turn, id: TaskId, ofEpoch: Epoch): Outcome {
  const { state, index } = turn;
  const task = state.tasks.getForUpdate(id);
  if (task === undefined || task.epoch !== ofEpoch || task.state === 'pending')
    return { code: 'stale', reason: `task ${id} is not under epoch ${ofEpoch} any more` };
  if (task.spec.timeout === 0) return { code: 'stale', reason: `task ${id} has no timeout` };
  turn.events.push({
    type: 'stop',
    nodeId: task.nodeId as NodeId,
    taskId: id,
    epoch: ofEpoch,
    reason: 'superseded',
  });
  endAttempt(turn, task, 'timedOut', `ran longer than ${task.spec.timeout} ms`, null);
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
  turn: Turn,
  task: TaskEntry,
  end: AttemptOutcome,
  reason: string | null,
  result: AttemptResult | null,
  last = false,
): void {
  const { state } = turn;
  const attempt = lastAttempt(task);
  attempt.finishedAt = state.nowMs;
  attempt.outcome = end;
  attempt.reason ??= reason;
  state.usage.taskBytes += attemptBytes(attempt);
  // The worker has survived the attempt, so the task is no suspect any more.
  if (end !== 'lost' && end !== 'released') task.quarantinedUntil = 0;
  const why = attempt.reason ?? end;
  if (end === 'succeeded') finishTask(turn, task, 'succeeded', result, why);
  else if (task.cancelRequested) finishTask(turn, task, 'cancelled', result, why);
  else if (end === 'released') {
    task.attempt--;
    retry(turn, task, 0);
  } else if (last || task.attempt >= task.spec.maxAttempts || isFinal(task.spec, end, result))
    finishTask(turn, task, 'failed', result, why);
  else
    retry(turn, task, end === 'lost' && task.attempts.at(-2)?.outcome !== 'lost' ? 0 : backoffOf(task));
}

const isFinal = (
  { nonRetryableExitCodes }: TaskSpec,
  end: AttemptOutcome,
  result: AttemptResult | null,
): boolean =>
  nonRetryableExitCodes.length > 0 &&
  end === 'failed' &&
  result !== null &&
  result.exitCode !== null &&
  nonRetryableExitCodes.includes(result.exitCode);

/** The delay in milliseconds before the next attempt. */
function backoffOf({ spec, attempt, idHash: hash, epoch: of }: TaskEntry): number {
  const { backoffMs, backoffMaxMs, backoffJitter } = spec;
  const pauseMs = Math.min(backoffMs * 2 ** (attempt - 1), Math.max(backoffMs, backoffMaxMs));
  return backoffJitter === 0
    ? pauseMs
    : Math.round(pauseMs * (1 - backoffJitter * fractionFrom(hash, of)));
}

/**
 * A pseudo-random number 0 <= n < 1 that is the same on every replica, so that tasks that failed
 * together are not retried together.
 */
function fractionFrom(hash: number, of: Epoch): number {
  let mixed = Math.imul(hash ^ of, 0x9e3779b1);
  mixed = Math.imul(mixed ^ (mixed >>> 15), 0x85ebca6b);
  return ((mixed ^ (mixed >>> 13)) >>> 0) / 2 ** 32;
}

const SHORT_REASON_BYTES = 100;

/**
 * Reports are never rejected. So in a full state, a task that returns to the queue keeps only its
 * last attempt, with the start of its reason.
 */
function shortenAttempts({ state }: Turn, task: TaskEntry): void {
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

function retry(turn: Turn, task: TaskEntry, waitMs: number): void {
  const { state } = turn;
  if (checkSpace(state, 1) !== null) shortenAttempts(turn, task);
  leaveNode(turn, task);
  state.counts[task.state]--;
  state.counts.pending++;
  task.state = 'pending';
  task.nodeId = null;
  task.backoffUntil = waitMs === 0 ? 0 : state.nowMs + waitMs;
  task.progress = null;
  task.revision = turn.index;
  markTask(state, task);
  state.deadlines.follow(task);
  if (enqueueUnlessBlocked(state, task)) turn.placeable = true;
}

/** Finishes a task. `why` becomes its error if it did not succeed and the result has none. */
export function finishTask(
  turn: Turn,
  task: TaskEntry,
  as: 'succeeded' | 'failed' | 'cancelled',
  result: AttemptResult | null,
  why: string,
): void {
  const { state } = turn;
  const { run } = task.requirement;
  const ranMs =
    task.state === 'pending'
      ? null
      : ranFor(task.attempts[task.attempts.length - 1] as Attempt, state.nowMs);
  invariant(task.finishedSeq === 0, 'a task finishes once', task.spec.id, task.state, as);
  if (task.state === 'pending') dequeue(state.queues, task);
  else leaveNode(turn, task);
  leaveRequirement(state.queues, task.requirement);
  state.usage.taskBytes -= taskBytes(task);
  state.counts[task.state]--;
  state.counts[as]++;
  task.state = as;
  task.backoffUntil = 0;
  task.quarantinedUntil = 0;
  task.finishedAt = state.nowMs;
  task.finishedSeq = ++state.finishedSeq;
  task.result =
    as === 'succeeded' || (result !== null && result.error !== null)
      ? result
      : { ...(result ?? NO_RESULT), error: why };
  task.revision = turn.index;
  state.tasks.delete(task);
  state.deadlines.leave(task);
  state.history.task(task);
  addFinished(state.finished, task);
  const next = state.uniques.leave(task, state.nowMs);
  if (next !== null && enqueueUnlessBlocked(state, state.tasks.getForUpdate(next) as TaskEntry))
    turn.placeable = true;
  turn.events.push({
    type: 'finished',
    taskId: task.spec.id,
    outcome: as,
    handler: run.type === 'handler' ? run.name : null,
    ranMs,
  });
}

const ranFor = ({ startedAt, assignedAt }: Attempt, untilMs: ClusterTime): number =>
  untilMs - (startedAt ?? assignedAt);

function leaveNode(turn: Turn, task: TaskEntry): void {
  const node = turn.state.nodes.get(task.nodeId as NodeId);
  invariant(
    node?.assigned.delete(task.spec.id) === true,
    'an assigned task is on its node',
    task.spec.id,
    task.nodeId,
  );
  addUsage(node, task.requirement, -1);
  turn.placeable = true;
}

/** Forgets tasks that finished up to finishedSeq `upTo`. */
export function forgetTasks(turn: Turn, upTo: number): Outcome {
  const { state, index } = turn;
  const last = Math.min(upTo, state.finishedSeq);
  if (last > state.finished.forgottenSeq) {
    const dropped = forgetFinished(state.finished, last, turn.lookup, (id, as) => {
      // A task that was retried is counted in its newer state.
      if (
        state.tasks.get(id) === undefined &&
        findFinished(state.finished, id, turn.lookup) === null
      )
        state.counts[as]--;
    });
    state.changes.dropped.push(...dropped);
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

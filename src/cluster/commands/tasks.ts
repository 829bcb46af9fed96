import { onInstanceFinished } from './instances.js';
import { markTask } from '../state/dirty-set.js';
import { describeWork } from '../state/health.js';
import { excludesNode } from '../queries/avoid.js';
import { recordStart } from './health.js';
import { attemptLimit, getStopCause, isFree, type StopCause } from '../../model/attempts.js';
import type { Outcome } from '../../model/command.js';
import { isOverdue } from '../state/deadlines.js';
import { createTaskEntry, shareOptions } from '../state/entries.js';
import { addFinished, findFinished, findRemains } from '../state/finished.js';
import { canColocate, canPlace, addUsage } from '../state/fit.js';
import { payloadBytes } from '../codec/payload.js';
import { storeInput } from '../state/payloads.js';
import { idHash } from '../state/id-hash.js';
import type { ClusterTime } from '../../model/time.js';
import { epoch, type Epoch, type NodeId, type TaskId } from '../../model/ids.js';
import {
  addQueueUsage,
  chargeRateLimits,
  joinQueue,
  setTaskState,
  getQueueSettings,
} from '../state/queues/queue-table.js';
import { invariant } from '../../model/invariant.js';
import {
  type Attempt,
  type AttemptOutcome,
  type AttemptResult,
  NEW_ATTEMPT,
  NO_RESULT,
  type TaskSpec,
  type FinishedState,
} from '../../model/model.js';
import { dequeue, joinClass, leaveClass, waitsSinceMs } from '../state/queue.js';
import { findHold } from '../state/queues/holds.js';
import { enqueueUnlessBlocked } from '../state/unique-keys.js';
import {
  MAX_RETAINED_ATTEMPTS,
  type NodeEntry,
  type TaskEntry,
  type ApplyContext,
} from '../state/state.js';
import { attemptBytes, taskBytes } from '../state/sizes.js';
import { checkSpace } from '../state/usage.js';
import type { WorkflowEntry } from '../state/graph.js';
import { type ForcedEnding, workflowOf } from '../../model/workflow.js';
import { isJob } from '../../model/kind.js';

/** Enqueues a task whose id no unfinished task has. `carriedOver`: from its predecessor. */
export function addTask(
  context: ApplyContext,
  spec: TaskSpec,
  carriedOver: Partial<TaskEntry> | null,
  hash: number = idHash(spec.id),
): void {
  const { state, index } = context;
  const schedulingClass = joinClass(state.queues, spec);
  const task = createTaskEntry(
    shareOptions(storeInput(state, spec), schedulingClass),
    hash,
    schedulingClass,
    carriedOver?.queuedSeq ?? ++state.queuedSeq,
    state.nowMs,
    index,
  );
  if (carriedOver !== null) Object.assign(task, carriedOver);
  if (isJob(spec)) state.counts.pending++;
  state.tasks.add(task);
  joinQueue(state.queues, task);
  state.recorder.recordTask(task);
  state.deadlines.update(task);
  state.uniqueKeys.acquire(task);
  if (spec.links !== null)
    state.graph.add(task, (id) => (state.tasks.has(id) ? null : findRemains(context, id)));
  state.usage.taskBytes += taskBytes(task);
  state.usage.payloadBytes += payloadBytes(task.spec);
  if (enqueueUnlessBlocked(state, task)) context.placeable = true;
}

export function cancel(context: ApplyContext, id: TaskId, reason: string, force = false): Outcome {
  const { state, index } = context;
  const task = state.tasks.getForUpdate(id);
  if (task === undefined) {
    const finished = findFinished(state.finished, id, context.lookup);
    return finished === null
      ? { code: 'taskNotFound', taskId: id }
      : { code: 'taskFinished', taskId: id, state: finished.state };
  }
  if (task.spec.kind === 'workflow')
    stopWorkflow(context, task, {
      outcome: 'cancelled',
      cause: id,
      reason: `workflow ${id} was cancelled${reason === '' ? '' : `: ${reason}`}`,
      ...(force ? { force } : null),
    });
  else if (task.state === 'pending') {
    finishTask(
      context,
      task,
      'cancelled',
      null,
      reason === '' ? 'cancelled before it was started' : reason,
    );
  } else if (force) {
    task.cancelRequested = true;
    lastAttempt(task).reason = reason === '' ? 'cancelled by force' : reason;
    sendStop(context, task, 'superseded');
    abandonAttempt(context, task, 'cancelled', null);
  } else if (!task.cancelRequested) {
    task.cancelRequested = true;
    lastAttempt(task).reason = reason === '' ? 'cancellation was requested' : reason;
    requestStop(context, task);
  }
  return { code: 'ok', revision: index };
}

/** Lets the steps of workflows.ts end its members, and then the workflow itself. */
export function stopWorkflow(context: ApplyContext, task: TaskEntry, ending: ForcedEnding): void {
  const { state } = context;
  const { graph, uniqueKeys } = state;
  const entry = graph.workflows.get(task.spec.id) as WorkflowEntry;
  const { stop } = entry.record;
  if (stop !== null && (stop.force === true || ending.force !== true)) return;
  graph.update(entry, { stop: stop === null ? ending : { ...stop, force: true }, retryFrom: null });
  // Only one task can wait for a key, and the next may come before this one has finished.
  if (uniqueKeys.getBlocker(task) !== null) {
    uniqueKeys.release({ ...task, state: 'cancelled' }, state.nowMs);
    state.usage.taskBytes -= taskBytes(task);
    task.spec = { ...task.spec, unique: null };
    state.usage.taskBytes += taskBytes(task);
  }
  task.cancelRequested = true;
  task.revision = context.index;
  markTask(state, task);
}

/** Asks the worker to stop. The task keeps its slots, key and limits until the attempt ends. */
export function requestStop(context: ApplyContext, task: TaskEntry): void {
  task.revision = context.index;
  markTask(context.state, task);
  sendStop(context, task, getStopCause(task) as StopCause);
}

function sendStop(
  { events }: ApplyContext,
  { nodeId, spec, epoch, revocation }: TaskEntry,
  reason: StopCause | 'superseded',
): void {
  if (revocation !== null) return;
  events.push({ type: 'stop', nodeId: nodeId as NodeId, taskId: spec.id, epoch, reason });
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
      !excludesNode(state, task, node) &&
      canColocate(node, task, state.nowMs) &&
      !isOverdue(task, state.nowMs);
    epochs.push(mayStart ? assignOne(context, task, node) : epoch(0));
  }
  return { code: 'assigned', epochs };
}

function assignOne(context: ApplyContext, task: TaskEntry, node: NodeEntry): Epoch {
  const { state } = context;
  recordStart(context, task, node);
  const waitedMs = state.nowMs - Math.max(waitsSinceMs(task), state.graph.getReadyAt(task.spec));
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
    kind: task.spec.kind,
    nodeId: node.id,
    taskId: task.spec.id,
    epoch: state.epoch,
    queue: task.schedulingClass.queue,
    waitedMs,
  });
  return state.epoch;
}

export function timeoutAttempt(context: ApplyContext, id: TaskId, expectedEpoch: Epoch): Outcome {
  const { state, index } = context;
  const task = state.tasks.getForUpdate(id);
  if (task === undefined || task.epoch !== expectedEpoch || task.state === 'pending')
    return { code: 'stale', reason: `task ${id} is not under epoch ${expectedEpoch} any more` };
  if (task.revocation !== null) return { code: 'stale', reason: `task ${id} has left its node` };
  if (task.spec.timeout === 0 && getStopCause(task) === null)
    return { code: 'stale', reason: `task ${id} has no timeout` };
  markStuck(context, task, null);
  return { code: 'ok', revision: index };
}

/** `output` becomes the attempt's result if the attempt ends without a report. */
export function markStuck(
  context: ApplyContext,
  task: TaskEntry,
  output: AttemptResult | null,
): void {
  const { state } = context;
  const kept = output !== null && checkSpace(state, 1) === null ? output : task.result;
  setStuck(context, task, task.stuckAt || state.nowMs, kept);
  requestStop(context, task);
}

function setStuck(
  { state }: ApplyContext,
  task: TaskEntry,
  stuckAt: ClusterTime,
  output: AttemptResult | null,
): void {
  state.usage.taskBytes -= taskBytes(task);
  task.stuckAt = stuckAt;
  task.result = output;
  state.usage.taskBytes += taskBytes(task);
}

/**
 * Ends an attempt whose code may still run. An exclusive one only leaves its node, so that its lease
 * is not renewed: its task keeps its key and its place in limits until `expireLease`.
 */
export function abandonAttempt(
  context: ApplyContext,
  task: TaskEntry,
  outcome: AttemptOutcome,
  reason: string | null,
  nonRetryable = false,
): void {
  if (!task.spec.exclusive) {
    endAttempt(context, task, outcome, reason, null, nonRetryable);
    return;
  }
  if (task.revocation === null) {
    leaveNode(context, task);
    task.revocation = { outcome, reason, nonRetryable };
    context.state.revoked.add(task);
  }
  task.revision = context.index;
  markTask(context.state, task);
}

export function expireLease(context: ApplyContext, id: TaskId, expectedEpoch: Epoch): Outcome {
  const task = context.state.tasks.getForUpdate(id);
  if (task?.revocation == null || task.epoch !== expectedEpoch)
    return { code: 'stale', reason: `task ${id} has no revoked attempt ${expectedEpoch}` };
  const { outcome, reason, nonRetryable } = task.revocation;
  endAttempt(context, task, outcome, reason, null, nonRetryable);
  return { code: 'ok', revision: context.index };
}

/**
 * Ends the current attempt, and decides what that costs the task (docs/decisions/0041). A success
 * counts even if a cancel was requested meanwhile, but not after the deadline. `last` forbids
 * another attempt after one that counts, and `delayMs` follows one that does not.
 */
export function endAttempt(
  context: ApplyContext,
  task: TaskEntry,
  outcome: AttemptOutcome,
  reason: string | null,
  reported: AttemptResult | null,
  last = false,
  delayMs = 0,
): void {
  const { state } = context;
  const result = reported ?? task.result;
  task.evicted = false;
  if (task.stuckAt > 0) setStuck(context, task, 0, null);
  const attempt = lastAttempt(task);
  attempt.finishedAt = state.nowMs;
  attempt.outcome = task.deadlineMissed && outcome === 'succeeded' ? 'timedOut' : outcome;
  if (attempt.reason === null && reported !== null) attempt.errors = reported.errors;
  attempt.reason ??= reason;
  state.usage.taskBytes += attemptBytes(attempt);
  // The worker has survived the attempt, so the task leaves quarantine.
  if (outcome !== 'lost' && outcome !== 'released' && outcome !== 'rejected')
    task.quarantinedUntil = 0;
  if (
    isJob(task.spec) &&
    (outcome === 'failed' || outcome === 'timedOut' || outcome === 'rejected' || outcome === 'lost')
  )
    context.events.push({
      type: 'attemptFailed',
      nodeId: attempt.nodeId,
      taskId: task.spec.id,
      queue: task.schedulingClass.queue,
      work: describeWork(task.spec),
      outcome,
      reason: attempt.reason,
    });
  const why = attempt.reason ?? outcome;
  if (attempt.outcome === 'succeeded') finishTask(context, task, 'succeeded', result, why);
  else if (task.cancelRequested) finishTask(context, task, 'cancelled', result, why);
  else if (task.deadlineMissed)
    finishTask(context, task, 'failed', result && { ...result, error: null, errors: [] }, why);
  else if (isFree(outcome)) {
    task.attempt--;
    retry(context, task, delayMs);
  } else if (last || !hasBudget(task, outcome)) finishTask(context, task, 'failed', result, why);
  else if (outcome === 'lost') {
    task.lostAttempts++;
    // Without a wait, two workers that take one node from each other would use up the budget.
    retry(context, task, wasLostBefore(task) ? computeBackoff(task, task.lostAttempts) : 0);
  } else retry(context, task, computeBackoff(task, task.attempt - task.lostAttempts));
}

/** Whether another attempt may follow. Losses and failures have separate budgets. */
const hasBudget = (task: TaskEntry, outcome: AttemptOutcome): boolean =>
  outcome === 'lost'
    ? task.spec.maxAttempts > 1 && task.lostAttempts < task.spec.maxLostAttempts
    : task.attempt < attemptLimit(task);

/** Whether the attempt before the latest one was lost, since the last manual retry. */
export function wasLostBefore({ attempts, retriedAt }: TaskEntry): boolean {
  const before = attempts.at(-2);
  return before?.outcome === 'lost' && before.assignedAt >= retriedAt;
}

/** The delay in milliseconds before the next attempt. */
function computeBackoff({ spec, idHash: hash, epoch: seed }: TaskEntry, attempt: number): number {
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
  last.errors = NEW_ATTEMPT.errors;
  task.attempts = [last];
  state.usage.taskBytes += taskBytes(task);
}

function retry(context: ApplyContext, task: TaskEntry, waitMs: number): void {
  const { state } = context;
  if (checkSpace(state, 1) !== null) shortenAttempts(context, task);
  releaseUsage(context, task);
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
  else releaseUsage(context, task);
  leaveClass(state.queues, task.schedulingClass);
  state.usage.taskBytes -= taskBytes(task);
  state.usage.payloadBytes -= payloadBytes(task.spec);
  setTaskState(state, task, finalState);
  task.backoffUntil = 0;
  task.deadlineMissed = false;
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
  if (task.spec.kind === 'instance') onInstanceFinished(context, task);
  const next = state.uniqueKeys.release(task, state.nowMs);
  const { links } = task.spec;
  state.graph.onFinished(task);
  if (links !== null) state.queues.releasedAt.delete(task.spec.id);
  // Any time at all makes a purge look at the member (purge.ts).
  const heldUntil = links?.parent === undefined ? 0 : 1;
  addFinished(
    state.finished,
    task,
    Math.max(
      heldUntil,
      state.uniqueKeys.getExpiry(task),
      getMembersExpiry(context, task.spec, finalState),
    ),
  );
  if (next !== null && enqueueUnlessBlocked(state, state.tasks.getForUpdate(next) as TaskEntry))
    context.placeable = true;
  context.events.push({
    type: 'finished',
    kind: task.spec.kind,
    taskId: task.spec.id,
    outcome: finalState,
    handler: run.type === 'handler' ? run.name : null,
    queue: task.schedulingClass.queue,
    ranMs,
  });
}

/**
 * Until when the queues of a workflow keep jobs with this outcome, or 0. The workflow is kept at
 * least as long, because its members cannot be retried without it.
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

const runDuration = ({ startedAt, assignedAt }: Attempt, until: ClusterTime): number =>
  until - (startedAt ?? assignedAt);

function releaseUsage(context: ApplyContext, task: TaskEntry): void {
  if (task.revocation === null) leaveNode(context, task);
  else {
    task.revocation = null;
    context.state.revoked.delete(task);
    context.placeable = true;
  }
  addQueueUsage(context.state.queues, task, -1);
}

function leaveNode(context: ApplyContext, task: TaskEntry): void {
  const node = context.state.nodes.get(task.nodeId as NodeId);
  invariant(
    node?.assigned.delete(task.spec.id) === true,
    'an assigned task is on its node',
    task.spec.id,
    task.nodeId,
  );
  addUsage(node, task.schedulingClass, -1);
  context.state.queues.observer?.nodeChanged(node);
  context.placeable = true;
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

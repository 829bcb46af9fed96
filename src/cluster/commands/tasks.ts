import {
  attemptLimit,
  getStopCause,
  hasHistory,
  isFree,
  mayRunAgain,
  type Postponement,
  type StopCause,
} from '../../model/attempts.js';
import type { Outcome } from '../../model/command.js';
import { FOREVER } from '../../model/history.js';
import type { Epoch, NodeId, TaskId } from '../../model/ids.js';
import { invariant } from '../../model/invariant.js';
import { isBeforeRollout, isJob, isPreflight } from '../../model/kind.js';
import {
  type Attempt,
  type AttemptOutcome,
  type AttemptResult,
  FIRST_PLACE,
  type FinishedState,
  type FullSpec,
  NEW_ATTEMPT,
  NEW_STATUS,
  NO_RESULT,
  type Submission,
  type TaskSpec,
  type TaskState,
  type TaskStatus,
} from '../../model/model.js';
import { deleteFrom } from '../../model/multimap.js';
import { createTask, withOptions } from '../../model/spec.js';
import type { ClusterTime } from '../../model/time.js';
import { STOP_LEVELS, type Stop, workflowOf } from '../../model/workflow.js';
import { listOpenChildren } from '../queries/history.js';
import {
  changeLinks,
  changeTask,
  createEntry,
  findEnded,
  removeEntry,
} from '../state/change-task.js';
import { withCorrection } from '../state/corrections.js';
import { addFinished, findFinished } from '../state/finished.js';
import { addUsage } from '../state/fit.js';
import { hasPlaces, type WorkflowEntry } from '../state/graph.js';
import { describeWork } from '../state/health.js';
import { hashString } from '../state/id-hash.js';
import { updateKeptRoom } from '../state/kept-room.js';
import { storeInput, storeResult } from '../state/payloads.js';
import { dequeue, dueAt } from '../state/queue.js';
import { holdGroup } from '../state/queues/groups.js';
import { addQueueUsage, getQueueSettings, holdQueue } from '../state/queues/queue-table.js';
import type { ApplyContext, ClusterState, TaskEntry } from '../state/state.js';
import { readTexts } from '../state/texts.js';
import { enqueueUnlessBlocked } from '../state/unique-keys.js';
import { checkSpace, mayOverdraw } from '../state/usage.js';
import { haltGroup } from './halts.js';
import { cancelHistory, endChildren, parkWaits } from './history/waits.js';
import { onBeforeRolloutFinished, onInstanceFinished, onPreflightFinished } from './instances.js';
import { countAttempt } from './tries.js';

/** What a task takes over from the one that it replaces, or from its own life before a retry. */
export interface CarriedOver {
  readonly status: Partial<TaskStatus>;
  readonly queuedSeq?: number;
  readonly submitted?: Submission;
  /** The state in which a retried task had finished. */
  readonly previousState?: TaskState;
}

/** A member of a workflow or array is placed by the application of that. */
function withApplication({ tasks }: ClusterState, spec: FullSpec): FullSpec {
  const parent = spec.own.links?.parent;
  const application = parent && tasks.get(parent)?.options.application;
  return application ? withOptions(spec, { application }) : spec;
}

/** Enqueues a task whose id no unfinished task has. */
export function addTask(context: ApplyContext, spec: FullSpec, carried: CarriedOver | null): void {
  const { state, index } = context;
  const created = createTask(
    storeInput(state, withApplication(state, spec)),
    carried?.submitted ?? context.submitted,
    carried?.queuedSeq ?? ++state.queuedSeq,
    carried === null ? NEW_STATUS : { ...NEW_STATUS, ...carried.status, revision: index },
  );
  const task = createEntry(state, withCorrection(state, created));
  const before = carried?.previousState ?? null;
  if (isJob(task.options)) state.counts.pending++;
  state.tasks.add(task);
  state.recorder.recordTask(task, before);
  state.uniqueKeys.recordClaim(task, state.queuedSeq);
  if (task.own.links !== null) state.graph.add(task, (id) => findEnded(context, id));
  if (enqueueUnlessBlocked(state, task)) context.placeable = true;
}

/** Enqueues a pending task whose due time may have changed. */
export function requeue(context: ApplyContext, task: TaskEntry): void {
  const { state } = context;
  const array = task.own.links?.isElement && state.graph.nodes.get(task.id)?.parent;
  if (array && hasPlaces(array) && !task.status.inProgress)
    changeLinks(context, task, { isDelayed: dueAt(task) > state.nowMs || undefined });
  if (enqueueUnlessBlocked(state, task)) context.placeable = true;
}

/**
 * Holds the task's queue or group, if its handler asks for that. Returns the task's own delay. Under
 * a hold it needs none, so `resume` frees it too.
 */
export function applyDelay(
  { state: { queues, nowMs } }: ApplyContext,
  { schedulingClass, lane }: TaskEntry,
  { delay, queue, group }: Postponement,
): number {
  if (queue) holdQueue(queues, schedulingClass.queueEntry, nowMs + delay);
  else if (group && lane !== null && lane.group.name !== '')
    holdGroup(queues, lane.group, Math.max(lane.group.heldUntil, nowMs + delay));
  else return delay;
  return 0;
}

/** Called when the current attempt uses a step, a wait or children, or continues from stored ones. */
export function markInProgress(context: ApplyContext, task: TaskEntry): void {
  const { inProgress, begunPlace } = task.status;
  if (!inProgress || begunPlace === 0)
    changeTask(context, task, { inProgress: true, begunPlace: begunPlace || FIRST_PLACE });
}

/** Whether the end of a task must wait for its children. A forced cancel waits for nothing. */
const waitsForChildren = (state: ClusterState, task: TaskEntry): boolean =>
  task.status.inProgress &&
  listOpenChildren(state, task).some(
    ({ id }) => state.graph.workflows.get(id)?.record.stop?.level !== STOP_LEVELS.force,
  );

/** Only marks their workflows, so a deep tree is cancelled in slices (workflows.ts). */
export function cancelChildren(
  context: ApplyContext,
  task: TaskEntry,
  reason: string,
  force = false,
): void {
  // Sorted, because a restart may list them in another order, which the events would show.
  const workflows = listOpenChildren(context.state, task).sort((a, b) => a.queuedSeq - b.queuedSeq);
  for (const { id } of workflows) cancel(context, id, `its parent ${task.id} ${reason}`, force);
}

/** Lets a pending task take its unique key or wait for it, or makes it give up that wait. */
export function setKeyClaim(context: ApplyContext, task: TaskEntry, isClaimed: boolean): void {
  const { state } = context;
  const { uniqueKeys } = state;
  uniqueKeys.release(task, state.nowMs);
  changeLinks(context, task, { lacksKey: isClaimed ? undefined : true, joined: undefined });
  uniqueKeys.acquire(task);
  uniqueKeys.recordClaim(task, state.queuedSeq);
  state.graph.onPending(task, uniqueKeys.getBlocker(task) !== null);
}

export function cancel(context: ApplyContext, id: TaskId, reason: string, force = false): Outcome {
  const { state, index } = context;
  const task = state.tasks.get(id);
  if (task === undefined) {
    const finished = findFinished(state.finished, id, context.lookup);
    return finished === null
      ? { code: 'taskNotFound', taskId: id }
      : { code: 'taskFinished', taskId: id, state: finished.status.state };
  }
  if (force) cancelChildren(context, task, 'was cancelled by force', true);
  if (task.status.closing !== null) finishClosing(context, task);
  else if (task.options.kind === 'workflow')
    stopWorkflow(context, task, {
      outcome: 'cancelled',
      cause: id,
      reason: `workflow ${id} was cancelled${reason === '' ? '' : `: ${reason}`}`,
      level: force ? STOP_LEVELS.force : STOP_LEVELS.cancel,
    });
  else if (!force && mayUndo(task)) {
    if (!task.status.cancelRequested)
      beginUndo(context, task, {
        cancelRequested: true,
        undoReason: reason || 'cancellation was requested',
      });
  } else if (task.status.state === 'pending') {
    const when = task.status.suspension === null ? 'before it was started' : 'while suspended';
    if (task.status.inProgress) changeTask(context, task, { cancelRequested: true });
    finishTask(context, task, 'cancelled', null, reason === '' ? `cancelled ${when}` : reason);
  } else if (force || isOnLostNode(state, task)) {
    const attempts = withReason(task, reason === '' ? 'cancelled by force' : reason);
    changeTask(context, task, { cancelRequested: true, undoReason: null, attempts });
    sendStop(context, task, 'superseded');
    abandonAttempt(context, task, 'cancelled', null);
  } else if (!task.status.cancelRequested) {
    const attempts = withReason(task, reason === '' ? 'cancellation was requested' : reason);
    requestStop(context, task, { cancelRequested: true, attempts });
  }
  return { code: 'ok', revision: index };
}

/** A retried task with links may have to wait for others first, so it is cancelled at once. */
export const mayUndo = (task: TaskEntry): boolean =>
  hasHistory(task) &&
  (task.status.inProgress || task.own.links === null) &&
  !task.status.deadlineMissed &&
  !isBeforeRollout(task.options);

/**
 * Tells the handler of a cancel or a missed deadline through its history. The task goes on until the
 * handler ends.
 */
export function beginUndo(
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
  const what = cause.cancelRequested ? 'was cancelled' : 'has missed its deadline';
  for (const id of cancelHistory(context, task))
    cancel(context, id, `its parent ${task.id} ${what}`);
}

/** Only an instance can be. No worker would report its end. */
const isOnLostNode = ({ nodes }: ClusterState, { id, status }: TaskEntry): boolean => {
  const node = nodes.get(status.nodeId as NodeId);
  return node?.state === 'lost' && node.assigned.has(id);
};

/** Lets workflows.ts end its members, and then the workflow itself. */
export function stopWorkflow(context: ApplyContext, task: TaskEntry, wanted: Stop): void {
  const { state } = context;
  const { graph, uniqueKeys } = state;
  const entry = graph.workflows.get(task.id) as WorkflowEntry;
  const { stop } = entry.record;
  // No member survives in a workflow that may not start, because it would wait for that.
  const level = entry.isOpen ? wanted.level : Math.max(wanted.level, STOP_LEVELS.all);
  if (stop !== null && stop.level >= level) return;
  const first = stop === null || stop.level === STOP_LEVELS.failFast ? wanted : stop;
  graph.update(entry, { stop: { ...first, level }, retry: null });
  // Leave the wait for the unique key now: only one task can wait for a key, and another may be
  // submitted before this workflow has finished.
  if (uniqueKeys.getBlocker(task) !== null) setKeyClaim(context, task, false);
  changeTask(context, task, { cancelRequested: wanted.shares === undefined });
  state.recorder.recordTask(task);
}

/**
 * Asks the worker to stop, for the cause in `changes`. The task keeps its slots, key and limits
 * until the attempt ends.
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

function sendStop(
  { events }: ApplyContext,
  task: TaskEntry,
  reason: StopCause | 'superseded',
): void {
  const { nodeId, epoch, revocation } = task.status;
  if (revocation !== null) return;
  events.push({ type: 'stop', nodeId: nodeId as NodeId, taskId: task.id, epoch, reason });
}

/** The task's `prefetch` once its attempt waits no more. `outcome` is null if that attempt goes on. */
export function endPrefetch(
  { status: { prefetch } }: TaskEntry,
  outcome: AttemptOutcome | null,
): TaskStatus['prefetch'] {
  if (prefetch !== 'waiting') return prefetch;
  return outcome === 'lost' ? 'lost' : null;
}

export function timeoutAttempt(context: ApplyContext, id: TaskId, expectedEpoch: Epoch): Outcome {
  const { state, index } = context;
  const task = state.tasks.get(id);
  if (task === undefined || task.status.epoch !== expectedEpoch || task.status.state === 'pending')
    return { code: 'stale', reason: `task ${id} is not under epoch ${expectedEpoch} any more` };
  if (task.status.revocation !== null)
    return { code: 'stale', reason: `task ${id} has left its node` };
  if (task.options.timeout === 0 && getStopCause(task) === null)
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
  const kept = output !== null && checkSpace(state, 1) === null ? output : task.status.result;
  requestStop(context, task, { stuckAt: task.status.stuckAt || state.nowMs, result: kept });
}

/**
 * Ends an attempt whose code may still be running. An exclusive attempt is only taken off its node,
 * so that its lease is not renewed. Its task keeps its unique key, and still counts towards limits,
 * until `expireLease`. For other attempts, `delayMs` replaces the backoff.
 */
export function abandonAttempt(
  context: ApplyContext,
  task: TaskEntry,
  outcome: AttemptOutcome,
  reason: string | null,
  nonRetryable = false,
  delayMs: number | null = null,
): void {
  if (!task.options.exclusive) {
    endAttempt(context, task, outcome, reason, null, nonRetryable, delayMs);
    return;
  }
  const { revocation } = task.status;
  if (revocation === null) {
    leaveNode(context, task);
    context.state.revoked.add(task);
  }
  changeTask(context, task, { revocation: revocation ?? { outcome, reason, nonRetryable } });
  context.state.recorder.recordTask(task);
}

export function expireLease(context: ApplyContext, id: TaskId, expectedEpoch: Epoch): Outcome {
  const task = context.state.tasks.get(id);
  if (task?.status.revocation == null || task.status.epoch !== expectedEpoch)
    return { code: 'stale', reason: `task ${id} has no revoked attempt ${expectedEpoch}` };
  const { outcome, reason, nonRetryable } = task.status.revocation;
  endAttempt(context, task, outcome, reason, null, nonRetryable);
  return { code: 'ok', revision: context.index };
}

/**
 * Ends the current attempt, and decides what that costs the task (docs/decisions/attempts.md). A success
 * counts even if a cancel was requested meanwhile, but not after the deadline. `last` forbids
 * another attempt after one that counts, and `delayMs` replaces the backoff.
 */
export function endAttempt(
  context: ApplyContext,
  task: TaskEntry,
  outcome: AttemptOutcome,
  reason: string | null,
  reported: AttemptResult | null,
  last = false,
  delayMs: number | null = null,
): void {
  const { state } = context;
  const result = reported ?? task.status.result;
  const open = lastAttempt(task);
  const { undoReason, cancelRequested, deadlineMissed } = task.status;
  // A handler that undoes its work without a cancel has missed its deadline.
  const endsLate =
    undoReason !== null && !cancelRequested && (outcome === 'cancelled' || outcome === 'succeeded');
  const isExcused = outcome === 'lost' && task.status.prefetch === 'waiting';
  const cause = isExcused
    ? `${reason}. The task was prefetched, so this loss does not count`
    : reason;
  const attempt: Attempt = {
    ...open,
    finishedAt: state.nowMs,
    outcome: endsLate || (deadlineMissed && outcome === 'succeeded') ? 'timedOut' : outcome,
    reason: open.reason ?? (endsLate || outcome === 'cancelled' ? undoReason : null) ?? cause,
    errors: open.reason === null && reported !== null ? reported.errors : open.errors,
  };
  // If the worker has survived the attempt, the task leaves quarantine.
  const hasSurvived = outcome !== 'lost' && outcome !== 'released' && outcome !== 'rejected';
  changeTask(context, task, {
    attempts: withLastAttempt(task, attempt),
    prefetch: endPrefetch(task, outcome),
    evicted: false,
    stuckAt: 0,
    result: null,
    quarantinedUntil: hasSurvived ? 0 : task.status.quarantinedUntil,
  });
  if (
    isJob(task.options) &&
    (outcome === 'failed' || outcome === 'timedOut' || outcome === 'rejected' || outcome === 'lost')
  )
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
  if (task.status.inProgress) keepLog(state, task, attempt, result);
  const why = attempt.reason ?? outcome;
  if (attempt.outcome === 'succeeded') finishTask(context, task, 'succeeded', result, why);
  else if (getStopCause(task) === 'cancelled' || outcome === 'skipped')
    finishTask(context, task, 'cancelled', result, why);
  else if (outcome === 'cancelled' && task.status.history?.isCancelled && !endsLate)
    finishTask(context, task, 'cancelled', result && { ...result, error: why }, why);
  else if (deadlineMissed || endsLate)
    finishTask(context, task, 'failed', result && { ...result, error: null, errors: [] }, why);
  else if (isFree(outcome)) {
    changeTask(context, task, { attempt: task.status.attempt - 1 });
    retry(context, task, delayMs ?? 0);
  } else if (last || !hasBudget(task, outcome)) finishTask(context, task, 'failed', result, why);
  else if (outcome === 'lost') {
    const isRepeat = wasLostBefore(task);
    changeTask(context, task, { lostAttempts: task.status.lostAttempts + 1 });
    // Back off after repeated losses, or two workers that keep taking one node from each other
    // would quickly use up the task's budget of lost attempts.
    retry(context, task, delayMs ?? (isRepeat ? computeBackoff(task, countLosses(task)) : 0));
  } else {
    const failures = task.status.attempt - task.status.lostAttempts;
    retry(context, task, delayMs ?? computeBackoff(task, failures));
  }
}

/** Keeps the output of an attempt. A full state only notes the node that has it, while that fits. */
function keepLog(
  state: ClusterState,
  { id }: TaskEntry,
  { attempt, epoch, nodeId, outcome }: Attempt,
  result: AttemptResult | null,
): void {
  const { output, outputOffset, outputSegments, outputBase64 } = result ?? NO_RESULT;
  if (outcome === 'succeeded' || result?.output === '' || !mayOverdraw(state, 0, LOG_OVERDRAFT))
    return;
  const hasText = result !== null && checkSpace(state, output.length) === null;
  const times = result?.outputTimes && { outputTimes: result.outputTimes };
  const tail = hasText ? { output, outputOffset, outputSegments, outputBase64, ...times } : null;
  const index = (state.attemptLogs.get(id).at(-1)?.index ?? -1) + 1;
  state.attemptLogs.add(id, { index, attempt, epoch, nodeId, tail });
}

/** Logs leave most of what a full state may grow by to the steps. */
const LOG_OVERDRAFT = 0.01;

/**
 * The lost attempts that count. Each newly finished step renews the budget. The loss of a prefetched
 * attempt that may not have started never counts, and is always the task's first.
 */
export const countLosses = ({ status }: TaskEntry): number =>
  status.lostAttempts -
  Math.max(status.history?.lostBefore ?? 0, status.prefetch === 'lost' ? 1 : 0);

/** Whether another attempt may follow. Losses and failures have separate budgets. */
const hasBudget = (task: TaskEntry, outcome: AttemptOutcome): boolean =>
  outcome === 'lost'
    ? (mayRunAgain(task) || isBeforeRollout(task.options)) &&
      countLosses(task) < task.options.maxLostAttempts
    : task.status.attempt < attemptLimit(task);

/** Whether the attempt before the latest one was lost, since the last manual retry or step. */
export function wasLostBefore(task: TaskEntry): boolean {
  const { attempts, retriedAt } = task.status;
  const before = attempts.at(-2);
  return before?.outcome === 'lost' && before.assignedAt >= retriedAt && countLosses(task) > 0;
}

/** The delay in milliseconds before the next attempt. */
function computeBackoff({ id, options, status }: TaskEntry, attempt: number): number {
  const { delay, maxDelay, jitter } = options.backoff;
  const delayMs = Math.min(delay * 2 ** (attempt - 1), Math.max(delay, maxDelay));
  if (jitter === 0) return delayMs;
  return Math.round(delayMs * (1 - jitter * seededRandom(hashString(id), status.epoch)));
}

/** A pseudo-random 0 <= n < 1, the same on every replica, that spreads out retries. */
function seededRandom(hash: number, seed: Epoch): number {
  let mixed = Math.imul(hash ^ seed, 0x9e3779b1);
  mixed = Math.imul(mixed ^ (mixed >>> 15), 0x85ebca6b);
  return ((mixed ^ (mixed >>> 13)) >>> 0) / 2 ** 32;
}

const SHORT_REASON_BYTES = 100;

/** Reports are never rejected, so in a full state a requeued task's history is truncated. */
function shortenAttempts(context: ApplyContext, task: TaskEntry): void {
  const last = task.status.attempts.at(-1) as Attempt;
  // Copied, because a slice would keep the whole text in memory.
  const reason = last.reason && Buffer.from(last.reason).toString('utf8', 0, SHORT_REASON_BYTES);
  changeTask(context, task, { attempts: [{ ...last, reason, errors: NEW_ATTEMPT.errors }] });
}

function retry(context: ApplyContext, task: TaskEntry, waitMs: number): void {
  const { state } = context;
  if (checkSpace(state, 1) !== null) shortenAttempts(context, task);
  releaseUsage(context, task);
  changeTask(context, task, {
    state: 'pending',
    nodeId: null,
    backoffUntil: waitMs === 0 ? 0 : state.nowMs + waitMs,
    progress: task.status.inProgress ? task.status.progress : null,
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
 * Finishes a task. `reason` becomes its error if it did not succeed and the result has none. A task
 * with unfinished children cancels them, and is `closing` until they have stopped. So whatever waits
 * for a task also waits for all its descendants.
 */
export function finishTask(
  context: ApplyContext,
  task: TaskEntry,
  finalState: 'succeeded' | 'failed' | 'cancelled',
  reported: AttemptResult | null,
  reason: string,
): void {
  const { state } = context;
  const stored = storeResult(state, reported);
  const result =
    finalState === 'succeeded' || (stored !== null && stored.error !== null)
      ? stored
      : { ...(stored ?? NO_RESULT), error: reason };
  const { nodeId } = task.status.closing ?? task.status;
  const { run } = task.schedulingClass;
  const ranMs =
    task.status.state === 'pending'
      ? null
      : runDuration(task.status.attempts[task.status.attempts.length - 1] as Attempt, state.nowMs);
  invariant(
    task.status.finishedSeq === 0,
    'a task finishes once',
    task.id,
    task.status.state,
    finalState,
  );
  if (task.status.state === 'pending') dequeue(state.queues, task);
  else releaseUsage(context, task);
  if (hasHistory(task)) {
    parkWaits(context, task);
    cancelChildren(context, task, 'has ended');
  }
  if (waitsForChildren(state, task)) {
    const suspension = { until: FOREVER };
    changeTask(context, task, {
      state: 'pending',
      nodeId: null,
      backoffUntil: 0,
      closing: { state: finalState, nodeId },
      deadlineMissed: false,
      suspension,
      result,
    });
    requeue(context, task);
    return;
  }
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
    undoReason: null,
    begunPlace: 0,
    logs: state.attemptLogs.take(task.id),
    result,
  });
  if (finalState === 'failed') haltGroup(state, task);
  const finished = readTexts(state, task);
  removeEntry(context, task);
  state.schedules.onFinished(task);
  if (task.options.kind === 'instance') onInstanceFinished(context, task);
  else if (isPreflight(task.options)) onPreflightFinished(context, task);
  else if (isBeforeRollout(task.options)) onBeforeRolloutFinished(context, task);
  const next = state.uniqueKeys.release(task, state.nowMs);
  const { links } = task.own;
  state.graph.onFinished(task);
  if (links !== null) state.queues.releasedAt.delete(task.id);
  const keepUntil = Math.max(
    state.uniqueKeys.getExpiry(task),
    getMembersExpiry(context, task, finalState),
  );
  addFinished(state.finished, finished, keepUntil);
  if (next !== null && enqueueUnlessBlocked(state, state.tasks.get(next) as TaskEntry))
    context.placeable = true;
  context.events.push({
    type: 'finished',
    kind: task.options.kind,
    taskId: task.id,
    outcome: finalState,
    handler: run.type === 'handler' ? run.name : null,
    queue: task.schedulingClass.queue,
    group: task.own.group,
    ranMs,
  });
  const owner = links?.owner && state.tasks.get(links.owner);
  if (!owner) return;
  endChildren(context, task.id, task);
  finishClosing(context, owner);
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
  if (task.status.revocation === null) leaveNode(context, task);
  else {
    changeTask(context, task, { revocation: null });
    context.state.revoked.delete(task);
    context.placeable = true;
  }
  addQueueUsage(context.state.queues, task, -1);
}

function leaveNode(context: ApplyContext, task: TaskEntry): void {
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

/** The attempts of the task, with this in place of the open one. */
export const withLastAttempt = (task: TaskEntry, attempt: Attempt): readonly Attempt[] =>
  task.status.attempts.with(-1, attempt);

/** The attempts of the task, with the reason for which the open one is being stopped. */
export const withReason = (task: TaskEntry, reason: string): readonly Attempt[] =>
  withLastAttempt(task, { ...lastAttempt(task), reason });

import {
  attemptLimit,
  countLosses,
  getStopCause,
  hasBegun,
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
import { HANDED_BACK } from '../../model/prefetch.js';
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
import { onBackupTaskFinished } from './backups/tasks.js';
import { haltGroup } from './halts.js';
import { cancelHistory, endChildren, parkWaits } from './history/waits.js';
import { onBeforeRolloutFinished, onInstanceFinished, onPreflightFinished } from './instances.js';
import { countAttempt } from './tries.js';

/** What a new task inherits from the task that it replaces, or a retried task from its last run. */
export interface CarriedOver {
  readonly status: Partial<TaskStatus>;
  readonly queuedSeq?: number;
  readonly submitted?: Submission;
  /** The state in which a retried task had finished. */
  readonly previousState?: TaskState;
}

/** A member of a workflow or array inherits its parent's application, which affects placement. */
function withApplication({ tasks }: ClusterState, spec: FullSpec): FullSpec {
  const parent = spec.own.links?.parent;
  const application = parent && tasks.get(parent)?.options.application;
  return application ? withOptions(spec, { application }) : spec;
}

/** Creates a task and enqueues it. No unfinished task may have the same id. */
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
 * A handler that postpones its task can ask for the whole queue or group to be held too. This
 * function applies that hold, and returns the delay of the task itself. The delay is 0 if there is
 * a hold, so that `resume` frees this task together with the others.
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

/** Called when the current attempt uses a step, a wait or children, or continues from a history. */
export function markInProgress(context: ApplyContext, task: TaskEntry): void {
  const { inProgress, begunPlace } = task.status;
  if (!inProgress || begunPlace === 0)
    changeTask(context, task, { inProgress: true, begunPlace: begunPlace || FIRST_PLACE });
}

/** Whether a task must wait for its children to stop. Children cancelled by force do not count. */
const waitsForChildren = (state: ClusterState, task: TaskEntry): boolean =>
  task.status.inProgress &&
  listOpenChildren(state, task).some(
    ({ id }) => state.graph.workflows.get(id)?.record.stop?.level !== STOP_LEVELS.force,
  );

/**
 * Cancels the children of a task. This only marks their workflows as stopped. workflows.ts then
 * cancels the members in slices, so that a deep tree cannot block the manager.
 */
export function cancelChildren(
  context: ApplyContext,
  task: TaskEntry,
  reason: string,
  force = false,
): void {
  // A manager that has restarted may list the children in another order. Sort them, so that all
  // managers record the same events.
  const workflows = listOpenChildren(context.state, task).sort((a, b) => a.queuedSeq - b.queuedSeq);
  for (const { id } of workflows) cancel(context, id, `its parent ${task.id} ${reason}`, force);
}

/**
 * With `isClaimed`, a pending task takes its unique key, or begins to wait for the key. Without
 * `isClaimed`, the task gives up its claim.
 */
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

/**
 * Cancels a task only if its attempt has not started. Only the worker knows whether a prefetched
 * task has started, so such a task is marked, and `endAttempt` cancels it if it comes back.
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
 * Whether a cancel should let the task's handler run, so that the handler can undo its steps. A
 * task with links that has not run since it was retried may still have to wait for other tasks, so
 * such a task is cancelled at once instead.
 */
export const mayUndo = (task: TaskEntry): boolean =>
  hasHistory(task) &&
  (task.status.inProgress || task.own.links === null) &&
  !task.status.deadlineMissed &&
  !isBeforeRollout(task.options);

/**
 * Records a cancel or a missed deadline in the task's history, where the handler will see it. The
 * task stays unfinished until the handler has undone its work and ended.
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

/**
 * Whether the task is still assigned to a lost node, which only happens to instances of services.
 * No worker is there to report that such a task has stopped.
 */
const isOnLostNode = ({ nodes }: ClusterState, { id, status }: TaskEntry): boolean => {
  const node = nodes.get(status.nodeId as NodeId);
  return node?.state === 'lost' && node.assigned.has(id);
};

/** Marks a workflow as stopped. workflows.ts will end the members, and then the workflow. */
export function stopWorkflow(context: ApplyContext, task: TaskEntry, wanted: Stop): void {
  const { state } = context;
  const { graph, uniqueKeys } = state;
  const entry = graph.workflows.get(task.id) as WorkflowEntry;
  const { stop } = entry.record;

  // Some members, such as cleanup tasks, normally survive a stop. If the workflow is not allowed to
  // start yet, they would keep waiting for it to start, so stop all members.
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

/** Ends the current attempt without waiting for its worker. The attempt does not count. */
export function supersedeAttempt(context: ApplyContext, task: TaskEntry, reason: string): void {
  sendStop(context, task, 'superseded');
  abandonAttempt(context, task, 'released', reason);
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
  const kept = output !== null && checkSpace(state, 1) === null ? output : task.status.result;
  requestStop(context, task, { stuckAt: task.status.stuckAt || state.nowMs, result: kept });
}

/**
 * Ends an attempt whose code may still be running, for example on a lost node. `delayMs` replaces
 * the backoff before the next attempt.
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
 * Ends the current attempt, and decides whether the task finishes or runs again
 * (docs/decisions/attempts.md). A success counts even if a cancel was requested in the meantime,
 * but a success after the deadline does not.
 *
 * With `last`, the task is not retried, unless the outcome is one that costs no attempt. `delayMs`
 * replaces the backoff.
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
  const { undoReason, cancelRequested, deadlineMissed, prefetchCancel } = task.status;

  // If the handler was undoing its work although nobody cancelled the task, the cause was a missed
  // deadline.
  const endsLate =
    undoReason !== null && !cancelRequested && (outcome === 'cancelled' || outcome === 'succeeded');
  const isExcused = outcome === 'lost' && task.status.prefetch === 'waiting';
  if (outcome === 'released' && reason === HANDED_BACK) context.events.push({ type: 'handedBack' });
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
    prefetchCancel: null,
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

  // Decide whether the task finishes or runs again. The first case that applies wins.
  const why = attempt.reason ?? outcome;
  if (attempt.outcome === 'succeeded') finishTask(context, task, 'succeeded', result, why);
  else if (getStopCause(task) === 'cancelled' || outcome === 'skipped')
    finishTask(context, task, 'cancelled', result, why);
  else if (prefetchCancel !== null && !hasBegun(attempt))
    finishTask(context, task, 'cancelled', null, prefetchCancel);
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

/**
 * Stores the output of an attempt that has ended. If the cluster state is full, only the id of the
 * node that has the output is stored. If not even that fits, nothing is stored.
 */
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

/** A full state may still grow a little. Logs get a small part of that room, and steps the rest. */
const LOG_OVERDRAFT = 0.01;

/** Whether another attempt may follow. Losses and failures have separate budgets. */
const hasBudget = (task: TaskEntry, outcome: AttemptOutcome): boolean =>
  outcome === 'lost'
    ? (mayRunAgain(task) || isBeforeRollout(task.options)) &&
      countLosses(task) < task.options.maxLostAttempts
    : task.status.attempt < attemptLimit(task);

/**
 * Whether the previous attempt was lost too. A loss is ignored if the task has since been retried
 * by hand or has finished a step.
 */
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

/** Returns the jitter of a backoff: a pseudo-random 0 <= n < 1 that is the same on all managers. */
function seededRandom(hash: number, seed: Epoch): number {
  let mixed = Math.imul(hash ^ seed, 0x9e3779b1);
  mixed = Math.imul(mixed ^ (mixed >>> 15), 0x85ebca6b);
  return ((mixed ^ (mixed >>> 13)) >>> 0) / 2 ** 32;
}

const SHORT_REASON_BYTES = 100;

/**
 * Drops all attempts but the last, and shortens its reason. A worker's report cannot be rejected
 * when the state is full, so this keeps retries from making the state grow further.
 */
function shortenAttempts(context: ApplyContext, task: TaskEntry): void {
  const last = task.status.attempts.at(-1) as Attempt;
  // Copy the bytes, because a slice of a string would keep the whole string in memory.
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
 * Finishes a task. If the task did not succeed and its result has no error, `reason` becomes the
 * error.
 *
 * If the task has unfinished children, they are cancelled, and the task is `closing` until they
 * have stopped. This way, anything that waits for a task also waits for all of its descendants.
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
    creator: null,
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
  else if (task.options.kind === 'backup') onBackupTaskFinished(context, task);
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

/** Returns the task's attempts, with the current attempt replaced by `attempt`. */
export const withLastAttempt = (task: TaskEntry, attempt: Attempt): readonly Attempt[] =>
  task.status.attempts.with(-1, attempt);

/** Returns the task's attempts, with a note on the current attempt of why it is being stopped. */
export const withReason = (task: TaskEntry, reason: string): readonly Attempt[] =>
  withLastAttempt(task, { ...lastAttempt(task), reason });

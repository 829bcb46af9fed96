/*
 * The command `report`, with which a worker says that attempts have started, made progress or
 * ended. An item counts only if it has the epoch of its task's current attempt. The worker gets
 * back:
 *
 * - a *verdict* for each item, such as `accepted` or `superseded`;
 * - a *decision* for each attempt that has ended without success: whether its task runs again;
 * - a *receipt* for each write to a history.
 */

import type {
  CommandOf,
  Outcome,
  ReportDecision,
  ReportItem,
  ReportVerdict,
  WriteReceipt,
} from '../../../model/command.ts';
import type { NodeId } from '../../../model/ids.ts';
import { hasRenamedStep } from '../../../model/steps/renamed-steps.ts';
import type { AttemptOutcome, AttemptResult, Progress, Task } from '../../../model/task.ts';
import {
  getOpenPreemption,
  getStopCause,
  isAtMostOnce,
  MAX_RETAINED_ATTEMPTS,
} from '../../../model/tasks/attempts.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import { unreachable } from '../../../model/util/invariant.ts';
import { ENDING_CODES } from '../../../model/workflow.ts';
import { sameJson } from '../../codec/json.ts';
import { isUnprovenFor } from '../../queries/services/probation.ts';
import type { ApplyContext, NodeEntry, TaskEntry } from '../../state/state.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { findFinished } from '../../state/tasks/finished.ts';
import { recordSuccess } from '../nodes/circuit-breaker.ts';
import { onInstanceReleased, reportInstance } from '../services/instances.ts';
import { judgeEndedRun } from '../services/probation.ts';
import { endMismatchedRun, waitsForRepair } from '../steps/renamed-steps.ts';
import { resume, suspend } from '../steps/suspend.ts';
import { writeHistory } from '../steps/write.ts';
import { applyGenerations } from '../volumes/worker-copies.ts';
import { endPrefetch, lastAttempt, markStuck, withLastAttempt } from './attempts.ts';
import { judgeFailure } from './failure-blame.ts';
import { abandonAttempt, endAttempt } from './finish.ts';
import { applyDelay } from './next-attempt.ts';
import { PREEMPTED } from './preemption.ts';
import { retryChildren } from './retry.ts';

type FinalItem = Exclude<ReportItem, { state: 'running' }>;

/** The outcomes that the cluster derives from a report with another state. */
const REPORTED_AS: { readonly [Outcome in AttemptOutcome]?: FinalItem['state'] } = {
  postponed: 'released',
  suspended: 'released',
  rejected: 'failed',
  skipped: 'failed',
};

/** A report is accepted even if the state is full, so the reason that it adds must be short. */
const MAX_REVOCATION_CHARS = 200;

/** Rejects reports under an old session or from a lost node: the worker must register again. */
export function report(
  context: ApplyContext,
  { nodeId, session, items, volumes }: CommandOf<'report'>,
): Outcome {
  const node = context.state.nodes.get(nodeId);
  if (node === undefined) return { code: 'nodeNotFound', nodeId };
  if (node.session !== session || node.state === 'lost')
    return { code: 'sessionSuperseded', nodeId };

  if (volumes !== undefined) applyGenerations(context, node, volumes);
  const verdicts: ReportVerdict[] = [];
  const decisions: ReportDecision[] = [];
  const writes: WriteReceipt[] = [];
  for (const item of items) verdicts.push(reportItem(context, node, item, decisions, writes));

  const outcome = { code: 'reported', verdicts, revision: context.index } as const;
  const decided = decisions.length === 0 ? outcome : { ...outcome, decisions };
  return writes.length === 0 ? decided : { ...decided, writes };
}

/** Applies one item and returns its verdict. Appends to `decisions` and `writes`, if it has any. */
function reportItem(
  context: ApplyContext,
  node: NodeEntry,
  item: ReportItem,
  decisions: ReportDecision[],
  writes: WriteReceipt[],
): ReportVerdict {
  const task = node.assigned.get(item.taskId);
  if (task !== undefined && task.status.epoch === item.epoch) {
    // After a manual retry, a task's children are retried only once the task itself has run again.
    if (task.status.history?.retriesChildren && (item.state === 'running' || item.suspend))
      retryChildren(context, task);
    applyToCurrent(context, node, task, item);
    addDecision(decisions, task, item);

    if (item.state !== 'running' || item.write === undefined) return 'accepted';
    const refusal = writeHistory(context, node, task, item.write);
    const length = task.status.history?.length ?? 0;
    writes.push({ epoch: item.epoch, length, ...(refusal?.error && { error: refusal.error }) });
    return refusal?.verdict ?? 'accepted';
  }

  // The attempt has ended. But if it has suspended its task, it may still write a note to resume
  // it.
  if (item.state === 'running' && item.write && resume(context, node, item, item.write))
    return 'accepted';

  const existing =
    context.state.tasks.get(item.taskId) ??
    findFinished(context.state.finished, item.taskId, context.lookup);
  if (existing === null) return 'unknown';
  const verdict = checkLateReport(existing, node.id, item);
  if (verdict === 'accepted') addDecision(decisions, existing, item);
  return verdict;
}

function addDecision(decisions: ReportDecision[], task: Task, item: ReportItem): void {
  // The report may be a repeat: then a later attempt or a cancel may have finished the task.
  const end = task.status.closing ?? task.status;
  const isLastAttempt = task.status.epoch === item.epoch && end.nodeId !== null;
  let state = isLastAttempt ? end.state : 'pending';

  // The worker announces a failure when it becomes final, and not again when it has been undone.
  const undo = task.status.history?.undo;
  if (undo !== undefined && undo.phase !== 'declared') {
    const wasStoppedByDeadline = item.state === 'cancelled' && !task.status.cancelRequested;
    const hasFailed = item.state === 'failed' || item.state === 'timedOut' || wasStoppedByDeadline;
    if (item.epoch === undo.epoch && hasFailed) state = 'failed';
    else if (isLastAttempt && undo.phase === 'done' && state === 'failed') state = 'cancelled';
  }
  if (state === 'pending' || state === 'failed' || state === 'cancelled')
    decisions.push({ epoch: item.epoch, state });
}

function applyToCurrent(
  context: ApplyContext,
  node: NodeEntry,
  task: TaskEntry,
  item: ReportItem,
): void {
  if (item.state !== 'running' && item.state !== 'succeeded' && item.lease !== undefined) {
    applyLeaseReport(context, task, item);
    return;
  }

  switch (item.state) {
    case 'running':
      markRunning(context, task, item.progress);
      if (item.stuck !== undefined) markStuck(context, task, { ...item.stuck, error: null });
      else if (item.instance !== undefined) reportInstance(context, task, item.instance);
      break;
    case 'succeeded':
      // The breaker does not see an unproven worker's failures, so it must not see its successes.
      if (!isUnprovenFor(context.state, task, node)) recordSuccess(context, task, node);
      judgeEndedRun(context, task, node);
      endAttempt(context, task, 'succeeded', null, item.result, { ranMs: item.ranMs });
      break;
    case 'failed':
    case 'timedOut':
    case 'cancelled':
      applyFailure(context, node, task, item);
      break;
    case 'released': {
      const mustEnd = getStopCause(task) === 'cancelled' || task.status.deadlineMissed;
      if (item.suspend === undefined || mustEnd) applyRelease(context, task, item);
      else {
        // A run that has timed out in a step is suspended too, but with an error.
        judgeEndedRun(context, task, node, item.result.error);
        suspend(context, task, item.suspend, item.result, item.place);
      }
      break;
    }
    default:
      unreachable(item);
  }
}

/** Ends an exclusive attempt whose lease has expired, or else waits for that lease to expire. */
function applyLeaseReport(context: ApplyContext, task: TaskEntry, item: FinalItem): void {
  const reason = formatReason(item.result);
  if (item.lease === 'expired') {
    endAttempt(context, task, 'lost', reason, item.result);
    return;
  }
  const outcome = item.state === 'released' ? getReleaseOutcome(task, item) : item.state;
  abandonAttempt(context, task, outcome, reason?.slice(0, MAX_REVOCATION_CHARS) ?? null);
}

function applyFailure(
  context: ApplyContext,
  node: NodeEntry,
  task: TaskEntry,
  { state, result, rejected, postpone, ranMs }: FinalItem,
): void {
  const stopCause = getStopCause(task);
  const wasStopped = state === 'cancelled' || (stopCause !== null && stopCause !== 'timeout');
  const skip = state === 'failed' && !wasStopped ? toSkip(task, result) : null;
  if (skip !== null) {
    endAttempt(context, task, 'skipped', skip.error, skip, { ranMs });
    return;
  }

  const nonRetryable =
    result.nonRetryable ||
    (state === 'failed' && task.options.nonRetryableExitCodes.includes(result.exitCode ?? 0));

  const failure = {
    result,
    nonRetryable,
    isRejected: rejected === true,
    hasDelay: postpone !== undefined,
    wasStopped,
  };
  const moves = judgeFailure(context, node, task, failure) === 'rejected';
  if (!moves && waitsForRepair(task, result)) {
    endMismatchedRun(context, task, result);
    return;
  }

  const delayMs = postpone && isJob(task.options) ? applyDelay(context, task, postpone) : null;
  const outcome = moves ? 'rejected' : state;
  endAttempt(context, task, outcome, formatReason(result), result, {
    nonRetryable,
    delayMs,
    ranMs,
  });
}

/** The result with the code `skipped`, if its error or exit code asks for a skip; else null. */
function toSkip(task: TaskEntry, result: AttemptResult): AttemptResult | null {
  const code = ENDING_CODES.skipped;
  if (result.nonRetryable && result.errors[0]?.code === code) return result;
  if (!task.options.skipExitCodes.includes(result.exitCode ?? 0)) return null;

  const message = `exit code ${result.exitCode}`;
  return {
    ...result,
    error: `${code}: ${message}`,
    errors: [{ name: 'SkipError', message, code }],
  };
}

/** A release is free, unless it interrupted a task that must not start twice. */
function getReleaseOutcome(task: TaskEntry, { rejected, suspend }: FinalItem): AttemptOutcome {
  // A service replaces what a drain has stopped.
  if (!isJob(task.options)) return task.status.evicted ? 'lost' : 'released';
  const wasInterrupted = !rejected && suspend === undefined;
  return isAtMostOnce(task) && wasInterrupted ? 'lost' : 'released';
}

function applyRelease(context: ApplyContext, task: TaskEntry, item: FinalItem): void {
  const { result, postpone, rejected } = item;
  const outcome = getReleaseOutcome(task, item);
  if (task.options.kind === 'instance' && !rejected) onInstanceReleased(context, task);

  // A postponed instance would keep its service below strength, so it is only released.
  if (postpone !== undefined && isJob(task.options)) {
    const delayMs = applyDelay(context, task, postpone);
    // The postponed task goes behind the other tasks, because it may be waiting for their work. It
    // keeps its place only if a hold makes the other tasks wait too.
    if (delayMs === postpone.delay)
      changeTask(context, task, { postponedSeq: ++context.state.queuedSeq, begunPlace: 0 });
    endAttempt(context, task, 'postponed', formatReason(result), result, { delayMs });
  } else if (task.status.evicted) {
    const reason = getOpenPreemption(task)
      ? PREEMPTED
      : `the drain deadline of node ${task.status.nodeId} passed`;
    endAttempt(context, task, outcome, reason, { ...result, error: null });
  } else endAttempt(context, task, outcome, formatReason(result), result);
}

function markRunning(context: ApplyContext, task: TaskEntry, progress: Progress | null): void {
  const { state, events } = context;
  if (task.status.state === 'assigned') {
    const attempts = withLastAttempt(task, { ...lastAttempt(task), startedAt: state.nowMs });
    changeTask(context, task, {
      state: 'running',
      attempts,
      prefetch: endPrefetch(task, null),
      prefetchCancel: null,
    });
    events.push({
      type: 'started',
      taskId: task.id,
      epoch: task.status.epoch,
      timeout: task.options.timeout,
      stopTimeout: task.options.stopTimeout,
    });
  }

  if (progress === null || sameJson(progress as never, task.status.progress as never)) return;
  changeTask(context, task, { progress });
  events.push({ type: 'progressed', taskId: task.id });
}

function formatReason({ error, exitCode, signal }: AttemptResult): string | null {
  if (error !== null) return error;
  if (signal !== null) return `signal ${signal}`;
  return exitCode === null ? null : `exit code ${exitCode}`;
}

/**
 * The verdict on a report about an attempt that has ended. A worker repeats a report if it did not
 * get the response, so a report that was accepted is accepted again, without effect. A task keeps
 * only its last attempts, so an epoch below theirs is taken to belong to a dropped attempt.
 */
function checkLateReport(task: Task, nodeId: NodeId, item: ReportItem): ReportVerdict {
  for (const attempt of task.status.attempts) {
    if (attempt.epoch !== item.epoch) continue;
    if (attempt.nodeId !== nodeId) return 'unknown';
    const { outcome } = attempt;
    if (outcome === 'postponed' && item.state === 'failed' && hasRenamedStep(attempt))
      return 'accepted';
    const reported = (outcome && REPORTED_AS[outcome]) ?? outcome;
    return reported === item.state ? 'accepted' : 'superseded';
  }

  const oldest = task.status.attempts[0];
  const wasDropped =
    oldest !== undefined &&
    task.status.attempts.length === MAX_RETAINED_ATTEMPTS &&
    item.epoch < oldest.epoch;
  return wasDropped ? 'superseded' : 'unknown';
}

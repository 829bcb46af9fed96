import { reportInstance } from './instances.js';
import { markTask } from '../state/dirty-set.js';
import { hasUntriedNode, variantOf } from '../queries/avoid.js';
import { holdQueue } from '../state/queues/queue-table.js';
import { taskBytes } from '../state/sizes.js';
import { getStopCause } from '../../model/attempts.js';
import { recordFailure, recordSuccess } from './health.js';
import type { Outcome, ReportDecision, ReportItem, ReportVerdict } from '../../model/command.js';
import { findFinished } from '../state/finished.js';
import type { NodeId, Session } from '../../model/ids.js';
import { unreachable } from '../../model/invariant.js';
import { setTaskState } from '../state/queues/queue-table.js';
import type { AttemptResult, Progress, Task } from '../../model/model.js';
import {
  MAX_RETAINED_ATTEMPTS,
  type NodeEntry,
  type TaskEntry,
  type ApplyContext,
} from '../state/state.js';
import { abandonAttempt, endAttempt, lastAttempt, markStuck } from './tasks.js';
import { isJob } from '../../model/kind.js';

type FinalItem = Exclude<ReportItem, { state: 'running' }>;

/** How often a task moves to another node at no cost. */
const MAX_REJECTIONS = 8;
/** A revocation does not count towards the size of the state, so its reason is short. */
const MAX_REVOCATION_CHARS = 200;

/** Rejects reports under an old session or from a lost node: the worker must register again. */
export function report(
  context: ApplyContext,
  nodeId: NodeId,
  session: Session,
  items: readonly ReportItem[],
): Outcome {
  const node = context.state.nodes.get(nodeId);
  if (node === undefined) return { code: 'nodeNotFound', nodeId };
  if (node.session !== session || node.state === 'lost')
    return { code: 'sessionSuperseded', nodeId };
  const verdicts: ReportVerdict[] = [];
  const decisions: ReportDecision[] = [];
  for (const item of items) verdicts.push(reportItem(context, node, item, decisions));
  const outcome = { code: 'reported', verdicts, revision: context.index } as const;
  return decisions.length === 0 ? outcome : { ...outcome, decisions };
}

function reportItem(
  context: ApplyContext,
  node: NodeEntry,
  item: ReportItem,
  decisions: ReportDecision[],
): ReportVerdict {
  const task = node.assigned.get(item.taskId);
  if (task !== undefined && task.epoch === item.epoch) {
    applyToCurrent(context, node, task, item);
    addDecision(decisions, task, item);
    return 'accepted';
  }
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
  const state = task.epoch === item.epoch && task.nodeId !== null ? task.state : 'pending';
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
    const reason = formatReason(item.result);
    if (item.lease === 'expired') endAttempt(context, task, 'lost', reason, item.result);
    else abandonAttempt(context, task, item.state, reason?.slice(0, MAX_REVOCATION_CHARS) ?? null);
    return;
  }
  switch (item.state) {
    case 'running':
      markRunning(context, task, item.progress);
      if (item.stuck !== undefined) markStuck(context, task, { ...item.stuck, error: null });
      else if (item.instance !== undefined) reportInstance(context, task, item.instance);
      break;
    case 'succeeded':
      recordSuccess(context, task, node);
      endAttempt(context, task, 'succeeded', null, item.result);
      break;
    case 'failed':
    case 'timedOut':
    case 'cancelled':
      applyFailure(context, node, task, item);
      break;
    case 'released':
      applyRelease(context, task, item);
      break;
    default:
      unreachable(item);
  }
}

function applyFailure(
  context: ApplyContext,
  node: NodeEntry,
  task: TaskEntry,
  { state, result, rejected }: FinalItem,
): void {
  const wasStopped = state === 'cancelled' || (getStopCause(task) ?? 'timeout') !== 'timeout';
  const isFinal =
    result.nonRetryable ||
    (state === 'failed' && task.spec.nonRetryableExitCodes.includes(result.exitCode ?? 0));
  const blamesNode = !wasStopped && !isFinal && recordFailure(context, task, node);
  const moves =
    !wasStopped &&
    (rejected === true || (blamesNode && task.spec.maxAttempts > 1)) &&
    addRejection(context, task, { nodeId: node.id, variant: rejected ? variantOf(node) : null });
  endAttempt(context, task, moves ? 'rejected' : state, formatReason(result), result, isFinal);
}

/** Returns false, and changes nothing, if the task cannot move to another node. */
function addRejection(
  { state }: ApplyContext,
  task: TaskEntry,
  rejection: Task['rejections'][number],
): boolean {
  const rejections = [...task.rejections, rejection];
  if (rejections.length > MAX_REJECTIONS || !hasUntriedNode(state, { ...task, rejections }))
    return false;
  state.usage.taskBytes -= taskBytes(task);
  task.rejections = rejections;
  state.usage.taskBytes += taskBytes(task);
  return true;
}

function applyRelease(
  context: ApplyContext,
  task: TaskEntry,
  { result, postpone }: FinalItem,
): void {
  const { queues, nowMs } = context.state;
  if (postpone !== undefined) {
    if (postpone.queue && isJob(task.spec))
      holdQueue(queues, task.schedulingClass.queueEntry, nowMs + postpone.delay);
    // The queue's hold covers the task, and `resume` ends it.
    endAttempt(
      context,
      task,
      'postponed',
      formatReason(result),
      result,
      false,
      postpone.queue ? 0 : postpone.delay,
    );
  } else if (task.evicted) {
    const reason = `the drain deadline of node ${task.nodeId} passed`;
    endAttempt(context, task, task.spec.maxAttempts > 1 ? 'released' : 'lost', reason, {
      ...result,
      error: null,
    });
  } else endAttempt(context, task, 'released', formatReason(result), result);
}

function markRunning(context: ApplyContext, task: TaskEntry, progress: Progress | null): void {
  const { state, index, events } = context;
  if (task.state === 'assigned') {
    setTaskState(state, task, 'running');
    lastAttempt(task).startedAt = state.nowMs;
    events.push({
      type: 'started',
      taskId: task.spec.id,
      epoch: task.epoch,
      timeout: task.spec.timeout,
      stopTimeout: task.spec.stopTimeout,
    });
  } else if (
    progress === null ||
    (task.progress !== null &&
      progress.fraction === task.progress.fraction &&
      progress.message === task.progress.message)
  ) {
    return;
  }
  if (progress !== null) {
    task.progress = { fraction: progress.fraction, message: progress.message };
    events.push({ type: 'progressed', taskId: task.spec.id });
  }
  task.revision = index;
  markTask(state, task);
}

function formatReason({ error, exitCode, signal }: AttemptResult): string | null {
  if (error !== null) return error;
  if (signal !== null) return `signal ${signal}`;
  return exitCode === null ? null : `exit code ${exitCode}`;
}

/**
 * The verdict on a report about an attempt that has ended. A worker repeats a report if it did not
 * get the response, so a report that was accepted is accepted again, without effect. A task keeps
 * only its last attempts; older ones have a smaller epoch than those.
 */
function checkLateReport(task: Task, nodeId: NodeId, item: ReportItem): ReportVerdict {
  for (const attempt of task.attempts) {
    if (attempt.epoch !== item.epoch) continue;
    if (attempt.nodeId !== nodeId) return 'unknown';
    const { outcome } = attempt;
    const reported =
      outcome === 'postponed' ? 'released' : outcome === 'rejected' ? 'failed' : outcome;
    return reported === item.state ? 'accepted' : 'superseded';
  }
  const oldest = task.attempts[0];
  return oldest !== undefined &&
    task.attempts.length === MAX_RETAINED_ATTEMPTS &&
    item.epoch < oldest.epoch
    ? 'superseded'
    : 'unknown';
}

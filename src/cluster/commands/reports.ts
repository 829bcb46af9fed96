import { markTask } from '../state/dirty-set.js';
import type { Outcome, ReportDecision, ReportItem, ReportVerdict } from '../../model/command.js';
import { findFinished } from '../state/finished.js';
import type { NodeId, Session } from '../../model/ids.js';
import { unreachable } from '../../model/invariant.js';
import { setTaskState } from '../state/queue-table.js';
import type { AttemptResult, Progress, Task } from '../../model/model.js';
import {
  MAX_RETAINED_ATTEMPTS,
  type NodeEntry,
  type TaskEntry,
  type ApplyContext,
} from '../state/state.js';
import { endAttempt, lastAttempt, markStuck } from './tasks.js';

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
    applyToCurrent(context, task, item);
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

function applyToCurrent(context: ApplyContext, task: TaskEntry, item: ReportItem): void {
  switch (item.state) {
    case 'running':
      markRunning(context, task, item.progress);
      if (item.stuck !== undefined) markStuck(context, task, { ...item.stuck, error: null });
      break;
    case 'succeeded':
      endAttempt(context, task, 'succeeded', null, item.result);
      break;
    case 'failed':
    case 'timedOut':
    case 'cancelled':
    case 'released':
      endAttempt(
        context,
        task,
        item.state,
        formatReason(item.result),
        item.result,
        item.result.nonRetryable,
      );
      break;
    default:
      unreachable(item);
  }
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
    return attempt.outcome === item.state ? 'accepted' : 'superseded';
  }
  const oldest = task.attempts[0];
  return oldest !== undefined &&
    task.attempts.length === MAX_RETAINED_ATTEMPTS &&
    item.epoch < oldest.epoch
    ? 'superseded'
    : 'unknown';
}

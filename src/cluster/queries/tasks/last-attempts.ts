/**
 * Suppose that a task has one attempt left, and the only free node fails most such tasks. The task
 * should then wait for a better node. This file decides how long that *hold* lasts
 * (docs/decisions/tasks.md#last-attempts).
 *
 * A *rate* records how one node fails one kind of work, compared with its *peers*, the other nodes.
 * A node that fails clearly more often is an *outlier*, and may be *slowed*
 * (commands/nodes/circuit-breaker.ts). The *backlog* is the tasks that have failed on that node, or
 * had begun before its failures.
 */

import type { FailureRate } from '../../../model/node.ts';
import type { Attempt, Task } from '../../../model/task.ts';
import { attemptLimit } from '../../../model/tasks/attempts.ts';
import type { ClusterTime } from '../../../model/time.ts';
import {
  describeWork,
  failsMost,
  findOutlier,
  isFailure,
  isSlowed,
} from '../../state/nodes/failure-rates.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';

/** The longest wait while the peers complete nothing of the backlog. */
const MAX_HOLD_MS = 3_600_000;
/**
 * If a task's run time is unknown, its hold ends `ms` before its deadline, or `share` of the
 * remaining time before it if that is less.
 */
const UNKNOWN_RUN = { ms: 3_600_000, share: 0.9 };
/** A task is expected to run up to this many times as long as the last such task on a peer. */
const RUN_TIME_MARGIN = 1.5;

/** Whether the task has failed, and its next failure would be final. */
export const isOnLastAttempt = (task: Task): boolean =>
  task.status.attempt + 1 >= attemptLimit(task) && task.status.attempts.some(isFailure);

/** Until when the task stays off the node if a better node exists, or 0 if there is no hold. */
export function getLastAttemptHold(state: ClusterState, task: Task, node: NodeEntry): ClusterTime {
  const rate = findOutlier(node, task);
  if (!rate || !failsMost(rate) || !isOnLastAttempt(task)) return 0;

  const { attempts, retriedAt } = task.status;
  const failures = attempts.filter(isFailure);
  // A task with steps may have failed long ago, so only its last two failures count.
  const failingSince = Math.max(retriedAt, endOf(failures.at(-2) ?? failures[0]));

  if (hasRecovered(node, rate, task, failingSince)) return 0;

  // Only progress on the backlog extends the hold. If every success did, newer tasks that keep
  // overtaking this task would hold it forever.
  const progress = rate.backlogProgress;
  const since = Math.max(retriedAt, endOf(failures.at(-1)), progress?.at ?? 0);
  const deadline = getDeadline(state, task);

  // A node stays slowed only while its peers do the work, which may take more than an hour.
  const givesUpAt = isSlowed(rate) ? Number.POSITIVE_INFINITY : since + MAX_HOLD_MS;
  const halfwayToDeadline = Math.floor((since + deadline) / 2);
  const latestStart = Math.floor(deadline - estimateRunTime(task, rate, deadline - since));
  return Math.min(givesUpAt, halfwayToDeadline, latestStart);
}

/** Whether the node has completed such work recently enough to be trusted with a last attempt. */
function hasRecovered(
  node: NodeEntry,
  rate: FailureRate,
  task: Task,
  failingSince: ClusterTime,
): boolean {
  const work = describeWork(task);
  const recoveredAt = node.recoveries?.find((recovery) => recovery.work === work)?.at ?? 0;
  // While peers get the work done, one lucky success must not bring all last attempts here.
  if (rate.peerSucceededAt > failingSince)
    return recoveredAt > rate.lastFailedAt && !isSlowed(rate);
  return recoveredAt >= failingSince;
}

/** How many of the `remainingMs` before its deadline are set aside for the task to run. */
function estimateRunTime(task: Task, rate: FailureRate, remainingMs: number): number {
  if (task.options.timeout > 0) return task.options.timeout;
  if (rate.backlogProgress) return RUN_TIME_MARGIN * rate.backlogProgress.ranMs;
  return isSlowed(rate) ? 0 : Math.min(UNKNOWN_RUN.ms, UNKNOWN_RUN.share * remainingMs);
}

/** Whether the running attempt is the task's last, and has waited for a whole hour. */
export function hasWaitedOutHold(task: Task): boolean {
  const { attempt, attempts } = task.status;
  if (attempt < attemptLimit(task)) return false;
  const failure = attempts.at(-2);
  if (failure === undefined || !isFailure(failure)) return false;
  return (attempts.at(-1) as Attempt).assignedAt - endOf(failure) >= MAX_HOLD_MS;
}

const endOf = (attempt: Attempt | undefined): ClusterTime => attempt?.finishedAt ?? 0;

/** The earliest deadline of the task, its workflows and its parent tasks; Infinity if none. */
export function getDeadline(state: ClusterState, { own, submitted }: Task): ClusterTime {
  const deadline = own.deadline || Number.POSITIVE_INFINITY;
  const parentId = own.links?.parent ?? own.links?.owner;
  const parent = parentId && state.tasks.get(parentId);
  // A later task may have reused the parent's id.
  if (!parent || parent.submitted.revision > submitted.revision) return deadline;
  return Math.min(deadline, getDeadline(state, parent));
}

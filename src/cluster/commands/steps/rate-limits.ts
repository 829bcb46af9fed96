/*
 * Applies rate limits to the retries of steps. Suppose that a queue allows five starts a second,
 * and that the backoffs of forty steps end at the same time while their tasks keep their slots.
 * Those tasks are already assigned, so there is no assignment at which the limit could pace the
 * tries. Instead, the limit decides when the wait for each backoff ends:
 *
 * - If a backoff is due and the limits allow a start, the wait ends, and the limits are charged for
 *   that start.
 * - If a backoff is due but a hold or a rate limit of the queue or group is closed, the wait joins
 *   a *line*.
 * - A wait in a line ends when it is the first in its line and the limits allow a start.
 * - If the task has left its node, its wait ends as soon as it is due, whether or not it is in a
 *   line. The task's next assignment is charged instead.
 *
 * Only the first wait of each line has a timer (state/steps/histories.ts), so a start costs O(log
 * waits). A batch ends waits before it assigns tasks, so retries go before new tasks.
 */

import { MAX_WAIT_IN_SLOT_MS } from '../../../model/steps/history.ts';
import type { OpenWait } from '../../../model/steps/stored-history.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { GroupEntry } from '../../state/entries.ts';
import { groupOpensAt, groupRateOpensAt, toGroupId } from '../../state/queues/groups.ts';
import { chargeShare } from '../../state/queues/shared-limits.ts';
import { chargeRateLimits, queueOpensAt } from '../../state/queues/table.ts';
import type { ClusterState, TaskEntry } from '../../state/state.ts';

/**
 * A line is checked at least this often, because `resume` or new settings can open its limit early.
 */
const RECHECK_MS = 1000;

/**
 * The limit that delays the task's next start: that of its queue, its queue's limiter or its group,
 * whichever opens last. Returns null if all allow a start now. `id` names the limit's line, and
 * `isLong` says that the wait is too long for the task to keep its slot. A task without a group has
 * no `lane`.
 */
export function findClosedLimit({ nowMs }: ClusterState, { schedulingClass, lane }: TaskEntry) {
  const own = schedulingClass.queueEntry;
  const { limiter } = own;
  const queue = limiter !== null && queueOpensAt(limiter) > queueOpensAt(own) ? limiter : own;
  const opensAt = Math.max(queueOpensAt(queue), lane === null ? 0 : groupOpensAt(lane.group));
  if (opensAt <= nowMs) return null;

  const isOfGroup = lane !== null && opensAt > queueOpensAt(queue);
  const id = isOfGroup ? nameGroupLine(lane.group, opensAt) : queue.name;
  return { id, opensAt, isLong: opensAt > nowMs + MAX_WAIT_IN_SLOT_MS };
}

/** The sharers of a group's rate limit wait in one line, so that none of them is starved. */
function nameGroupLine({ queue, name, limiter }: GroupEntry, opensAt: ClusterTime): string {
  const isShared = limiter !== null && groupRateOpensAt(limiter) === opensAt;
  return isShared ? `${toGroupId(limiter.queue.name, name)} shared` : toGroupId(queue.name, name);
}

/**
 * Decides what happens to a backoff that is due:
 *
 * - `admitted`: The try may start, and is charged if limits apply. The caller must end the wait.
 * - `waiting`: The wait is in a line.
 * - `held`: The wait is in a line, and has just turned out to be too long for the task to keep its
 *   slot. The caller must tell the attempt.
 */
export function admitRetry(
  state: ClusterState,
  task: TaskEntry,
  wait: OpenWait,
): 'admitted' | 'waiting' | 'held' {
  const { histories, nowMs } = state;
  const { nodeId, revocation } = task.status;
  // Limits apply only to a backoff that counts towards them (`isPaced`), while its task is on a
  // node.
  if (!wait.isPaced || nodeId === null || revocation !== null) return 'admitted';

  const limit = findClosedLimit(state, task);
  if (limit === null) {
    chargeRateLimits(state, task);
    chargeShare(task, 'stepRetry');
    return 'admitted';
  }

  const since = wait.line?.since ?? Math.min(wait.until, nowMs);
  const wasHeld = wait.line?.isHeld ?? false;
  const isHeld = wasHeld || limit.isLong;
  // Held waits move to a line of their own. Each wait behind them then reaches the front of the
  // original line, so that its attempt is told about the hold too.
  const line = { id: isHeld ? `${limit.id} held` : limit.id, since, isHeld };
  histories.replaceWait({ ...wait, until: Math.min(limit.opensAt, nowMs + RECHECK_MS), line });
  return isHeld && !wasHeld ? 'held' : 'waiting';
}

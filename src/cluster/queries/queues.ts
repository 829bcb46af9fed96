import { getNodeReason } from './avoid.js';
import { PENDING_REASONS, type PendingReason, QUEUE_SETTINGS } from '../../model/queue.js';
import { toWallTime } from '../../model/dates.js';
import type { ClusterTime } from '../../model/time.js';
import type { QueueEntry, SchedulingClass } from '../state/entries.js';
import { findHold, findQueueHold } from '../state/queues/holds.js';
import { ALL_TASKS, isPaused } from '../state/queues/paused.js';
import type { ClusterState } from '../state/state.js';

/** Whether some ready node could run a task of the class once it is free. */
export type IsFeasible = (schedulingClass: SchedulingClass) => boolean;

/** The queues that have settings, a pause or tasks. */
export function collectQueueNames({ queues, paused, finished }: ClusterState): Set<string> {
  const names = new Set([...queues.byName.keys(), ...paused.keys(), ...finished.byQueue.keys()]);
  names.delete(ALL_TASKS);
  return names;
}

/** The same, sorted. */
export const listQueueNames = (state: ClusterState): string[] =>
  [...collectQueueNames(state)].sort();

/** The QueueView (src/protocol) of any name. PERF: O(scheduling classes of the queue). */
export function queueView(
  state: ClusterState,
  name: string,
  nowMs: ClusterTime,
  isFeasible: IsFeasible,
) {
  const queue = state.queues.byName.get(name);
  const { pending = 0, assigned = 0, running = 0 } = queue?.counts ?? {};
  const { succeeded = 0, failed = 0, cancelled = 0 } = state.finished.byQueue.get(name) ?? {};
  const heldUntil = queue?.heldUntil ?? 0;
  return {
    name,
    settings: queue?.settings ?? QUEUE_SETTINGS,
    paused: isPaused(state.paused, name),
    postponedUntil: heldUntil > nowMs ? toWallTime(state.clockSegments, heldUntil) : null,
    counts: { pending, assigned, running, succeeded, failed, cancelled },
    pendingReasons:
      queue === undefined ? NO_REASONS : countReasons(state, queue, nowMs, isFeasible),
    backlog: queue?.due.size ?? 0,
    oldestDueAgeMs: Math.max(0, Math.round(nowMs - (queue?.due.oldestAt ?? nowMs))),
    groups: queue?.groups.size ?? 0,
  };
}

type ReasonCounts = Record<PendingReason, number>;
const NO_REASONS = Object.fromEntries(PENDING_REASONS.map((name) => [name, 0])) as ReasonCounts;

function countReasons(
  state: ClusterState,
  queue: QueueEntry,
  nowMs: ClusterTime,
  isFeasible: IsFeasible,
): ReasonCounts {
  const { pending, scheduled, backoff, suspended } = queue.counts;
  const dependency = pending - scheduled - backoff - suspended - queue.due.size;
  const reasons = { ...NO_REASONS, scheduled, backoff, suspended, dependency };
  const hold = findQueueHold(state, queue, nowMs);
  if (hold !== null) return { ...reasons, [hold.reason]: queue.due.size };
  const nodeReason = (of: SchedulingClass) =>
    isFeasible(of) ? getNodeReason(state, of) : 'noSuchNode';
  let quarantined = queue.due.size;
  for (const schedulingClass of queue.classes) {
    const { placeable, heldByGroup } = schedulingClass;
    quarantined -= placeable;
    reasons.limit += heldByGroup;
    if (placeable > heldByGroup) reasons[nodeReason(schedulingClass)] += placeable - heldByGroup;
  }
  if (quarantined > 0)
    for (const task of state.queues.quarantined.items)
      if (task.schedulingClass.queueEntry === queue)
        reasons[findHold(state, task, nowMs)?.reason ?? nodeReason(task.schedulingClass)]++;
  return reasons;
}

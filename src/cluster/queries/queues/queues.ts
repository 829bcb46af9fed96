/*
 * The figures of a queue for the API. They come from counters, without a look at each task. A
 * *scheduling class* holds the tasks of a queue that need the same from a node.
 */

import { toWallTime } from '../../../model/dates.ts';
import { PENDING_REASONS, type PendingReason, QUEUE_SETTINGS } from '../../../model/queue.ts';
import type { HaltEntry, QueueEntry } from '../../state/entries.ts';
import { ALL_SERVICES, ALL_TASKS } from '../../state/queues/paused.ts';
import { isQueuePaused } from '../../state/queues/shared-limits.ts';
import type { ClusterState } from '../../state/state.ts';
import { type CauseContext, divideBacklog } from './wait-causes.ts';

/** The queues that have settings, a pause or tasks. */
export function collectQueueNames({ queues, paused, finished }: ClusterState): Set<string> {
  const names = new Set([...queues.byName.keys(), ...paused.keys(), ...finished.byQueue.keys()]);
  for (const name of finished.kept.keys()) names.add(name);
  names.delete(ALL_TASKS);
  names.delete(ALL_SERVICES);
  return names;
}

/** Like `collectQueueNames`, but sorted. */
export const listQueueNames = (state: ClusterState): string[] =>
  [...collectQueueNames(state)].sort();

/** The QueueView (src/protocol) of any name. PERF: O(scheduling classes of the queue). */
export function queueView(context: CauseContext, name: string) {
  const { state, nowMs } = context;
  const queue = state.queues.byName.get(name);
  const { pending = 0, assigned = 0, running = 0 } = queue?.counts ?? {};
  const { succeeded = 0, failed = 0, cancelled = 0 } = state.finished.byQueue.get(name) ?? {};
  const kept = state.finished.kept.get(name);
  const heldUntil = Math.max(queue?.heldUntil ?? 0, queue?.limiter?.heldUntil ?? 0);
  return {
    name,
    settings: queue?.settings ?? QUEUE_SETTINGS,
    paused: isQueuePaused(state, name),
    postponedUntil: heldUntil > nowMs ? toWallTime(state.clockSegments, heldUntil) : null,
    counts: { pending, assigned, running, succeeded, failed, cancelled, ...(kept && { kept }) },
    pendingReasons: queue === undefined ? NO_REASONS : countReasons(context, queue),
    backlog: queue?.due.size ?? 0,
    retrying: queue?.retrying.size ?? 0,
    delayed: queue === undefined ? 0 : countDelayed(queue),
    oldestDueAgeMs: Math.max(0, Math.round(nowMs - (queue?.due.oldestAt ?? nowMs))),
    groups: queue?.groups.size ?? 0,
    ...(queue !== undefined && queue.halts.size > 0 && { halted: describeHalts(queue) }),
    ...(queue !== undefined &&
      queue.pausedGroups.size > 0 && { pausedGroups: listPausedGroups(queue) }),
  };
}

/** The tasks that wait for their start time, or that their handlers have postponed. */
export const countDelayed = ({ counts }: QueueEntry): number =>
  counts.scheduled + counts.backoff - counts.retryBackoff;

const listPausedGroups = ({ pausedGroups }: QueueEntry): string[] =>
  Array.from(pausedGroups, ({ name }) => name).sort();

const MAX_LISTED_HALTS = 20;

function describeHalts({ halts }: QueueEntry) {
  const listed: { group: string; taskId: string; failed: number }[] = [];
  for (const [group, { first, items }] of halts) {
    listed.push({ group, taskId: (first as HaltEntry).halt.taskId, failed: items.length });
    if (listed.length === MAX_LISTED_HALTS) break;
  }
  return { groups: halts.size, listed: listed.sort((a, b) => (a.group < b.group ? -1 : 1)) };
}

type ReasonCounts = Record<PendingReason, number>;
const NO_REASONS = Object.fromEntries(PENDING_REASONS.map((name) => [name, 0])) as ReasonCounts;

function countReasons(context: CauseContext, queue: QueueEntry): ReasonCounts {
  const { pending, scheduled, backoff, suspended } = queue.counts;
  // No counter has the tasks that wait for other tasks. They are the pending tasks that remain.
  const dependency = pending - scheduled - backoff - suspended - queue.due.size;
  const reasons = { ...NO_REASONS, scheduled, backoff, suspended, dependency };

  for (const { cause, tasks } of divideBacklog(context, queue)) reasons[cause.reason] += tasks;
  return reasons;
}

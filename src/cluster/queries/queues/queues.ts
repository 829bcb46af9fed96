/*
 * The figures of a queue for the API and for autoscaling. They come from counters, without a look
 * at each task. A *scheduling class* holds the tasks of a queue that need the same from a node.
 */

import { toWallTime } from '../../../model/dates.js';
import {
  getGroupLimits,
  PENDING_REASONS,
  type PendingReason,
  QUEUE_SETTINGS,
} from '../../../model/queue.js';
import { countAllowed } from '../../../model/queues/rate-limit.js';
import type { ClusterTime } from '../../../model/time.js';
import type { GroupEntry, HaltEntry, QueueEntry, SchedulingClass } from '../../state/entries.js';
import { ALL_SERVICES, ALL_TASKS, isPaused } from '../../state/queues/paused.js';
import { findQueueBlocker, findStartBlocker } from '../../state/queues/start-blockers.js';
import type { ClusterState } from '../../state/state.js';
import { getNodeReason } from '../nodes/avoidance.js';

/** Whether some ready node could run a task of the class once it is free. */
export type IsFeasible = (schedulingClass: SchedulingClass) => boolean;

/** The queues that have settings, a pause or tasks. */
export function collectQueueNames({ queues, paused, finished }: ClusterState): Set<string> {
  const names = new Set([...queues.byName.keys(), ...paused.keys(), ...finished.byQueue.keys()]);
  names.delete(ALL_TASKS);
  names.delete(ALL_SERVICES);
  return names;
}

/** Like `collectQueueNames`, but sorted. */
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

function countReasons(
  state: ClusterState,
  queue: QueueEntry,
  nowMs: ClusterTime,
  isFeasible: IsFeasible,
): ReasonCounts {
  const { pending, scheduled, backoff, suspended } = queue.counts;
  // No counter has the tasks that wait for other tasks. They are the pending tasks that remain.
  const dependency = pending - scheduled - backoff - suspended - queue.due.size;
  const reasons = { ...NO_REASONS, scheduled, backoff, suspended, dependency };

  const blocker = findQueueBlocker(state, queue, nowMs);
  if (blocker !== null) {
    reasons.paused = queue.due.paused;
    reasons[blocker.reason] += queue.due.size - queue.due.paused;
    return reasons;
  }

  // The classes count the tasks of a paused group among those that their groups hold back.
  for (const { due } of queue.pausedGroups) {
    reasons.paused += due;
    reasons.limit -= due;
  }

  const nodeReason = (of: SchedulingClass) =>
    isFeasible(of) ? getNodeReason(state, of) : 'noSuchNode';
  // The due tasks that no class counts as placeable are in quarantine.
  let quarantined = queue.due.size;
  for (const schedulingClass of queue.classes) {
    const { placeable, heldByGroup } = schedulingClass;
    quarantined -= placeable;
    reasons.limit += heldByGroup;
    if (placeable > heldByGroup) reasons[nodeReason(schedulingClass)] += placeable - heldByGroup;
  }

  if (quarantined <= 0) return reasons;
  for (const task of state.queues.quarantined.items) {
    if (task.schedulingClass.queueEntry !== queue) continue;
    const reason = findStartBlocker(state, task, nowMs)?.reason ?? nodeReason(task.schedulingClass);
    reasons[reason]++;
  }
  return reasons;
}

/** Tells `countAllowed` that no planned starts or ends need to be added to the state. */
const NO_CHANGES = { starts: [], ends: 0 };
/** Bounds the work of one call. The due tasks of further groups count as if they could start. */
const MAX_COUNTED_GROUPS = 10_000;

/**
 * How many of the queue's tasks would run now if there were enough nodes. A backlog that waits only
 * for a limit counts as at least 1, because it needs a node as soon as the limit allows a start.
 */
export function countDemand(state: ClusterState, name: string, nowMs: ClusterTime): number {
  const queue = state.queues.byName.get(name);
  if (queue === undefined) return 0;
  const { active, due, heldUntil, settings } = queue;
  if (due.size === due.paused || isPaused(state.paused, name)) return active;

  const allowed = heldUntil > nowMs ? 0 : countAllowed(settings, queue, NO_CHANGES, nowMs);
  const starts = allowed > 0 ? Math.min(allowed, due.size - countHeldByGroups(queue, nowMs)) : 0;
  return Math.max(1, active + starts);
}

/** The due tasks that their groups would still hold back after all allowed starts. */
function countHeldByGroups({ classes, settings }: QueueEntry, nowMs: ClusterTime): number {
  let held = 0;
  const open = new Set<GroupEntry>();
  for (const { heldByGroup, openLanes } of classes) {
    held += heldByGroup;
    // An ordered group already holds back all tasks but its first.
    if (settings.ordered) continue;
    for (const { group } of openLanes.items.slice(0, MAX_COUNTED_GROUPS - open.size))
      open.add(group);
  }

  for (const group of open) {
    const allowed = countAllowed(getGroupLimits(settings, group.name), group, NO_CHANGES, nowMs);
    held += Math.max(0, group.due - allowed);
  }
  return held;
}

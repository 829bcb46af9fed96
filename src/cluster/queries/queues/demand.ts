/*
 * The *demand* of a queue is how many of its tasks would run now if there were enough nodes. An
 * autoscaler adds up the demands, so the free part of a shared limit is divided among its queues.
 */

import type { ClusterTime } from '../../../model/time.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import type { GroupEntry, QueueEntry } from '../../state/entries.ts';
import { findSharedGroup, isQueuePaused } from '../../state/queues/shared-limits.ts';
import { firstUngrouped } from '../../state/queues/start-order.ts';
import type { ClusterState } from '../../state/state.ts';
import { findGroupAllowance, findQueueAllowance } from './allowance.ts';

/** Bounds the work for one queue. The due tasks of further groups count as if they could start. */
const MAX_COUNTED_GROUPS = 10_000;

interface Claim {
  readonly queue: QueueEntry;
  /** How many starts the queue wants, beyond the one that it may have been granted in advance. */
  readonly wanted: number;
  granted: number;
}

/** How many of the starts that each shared group allows have been counted for a queue. */
type ClaimedStarts = Map<GroupEntry, number>;

/** The demand of each queue, by name. */
export function countDemands(state: ClusterState, nowMs: ClusterTime): Map<string, number> {
  const demands = new Map<string, number>();
  const claims: Claim[] = [];
  const claimed: ClaimedStarts = new Map();
  for (const queue of state.queues.byName.values()) {
    const { name, active, due } = queue;
    demands.set(name, active);
    if (due.size === due.paused || isQueuePaused(state, name)) continue;

    // A backlog without a running task needs a node as soon as its limits allow a start.
    const granted = active === 0 ? 1 : 0;
    const wanted = Math.max(0, countWanted(queue, claimed, nowMs) - granted);
    claims.push({ queue, wanted, granted });
  }

  for (const [limiter, rivals] of Map.groupBy(claims, ({ queue }) => queue.limiter ?? queue)) {
    divideStarts(rivals, countOwnStarts(limiter, nowMs));
    for (const { queue, granted } of rivals) demands.set(queue.name, queue.active + granted);
  }
  return demands;
}

const countOwnStarts = (queue: QueueEntry, nowMs: ClusterTime): number =>
  queue.heldUntil > nowMs ? 0 : findQueueAllowance(queue, nowMs).starts;

/** How many tasks the queue could start if it shared no limit. */
function countWanted(queue: QueueEntry, claimed: ClaimedStarts, nowMs: ClusterTime): number {
  const allowed = countOwnStarts(queue, nowMs);
  return allowed === 0
    ? 0
    : Math.min(allowed, queue.due.size - countHeldByGroups(queue, claimed, nowMs));
}

/** Grants the starts as the scheduler would: by priority first, and then by weight. */
function divideStarts(claims: readonly Claim[], starts: number): void {
  let left = Math.max(0, starts - claims.filter(({ granted }) => granted > 0).length);
  const levels = [...Map.groupBy(claims, ({ queue }) => getTopPriority(queue))];

  for (const [, level] of levels.sort(([a], [b]) => b - a)) {
    let weights = level.reduce((sum, { queue }) => sum + queue.settings.weight, 0);

    // The modest claims come first, so that the others get what those leave over.
    level.sort((a, b) => a.wanted / a.queue.settings.weight - b.wanted / b.queue.settings.weight);
    for (const claim of level) {
      const { weight } = claim.queue.settings;
      const share = Math.min(claim.wanted, Math.round((left * weight) / weights));
      claim.granted += share;
      left -= share;
      weights -= weight;
    }
  }
}

function getTopPriority({ classes }: QueueEntry): number {
  let top = Number.MIN_SAFE_INTEGER;
  for (const each of classes) {
    const ungrouped = firstUngrouped(each)?.options.priority ?? top;
    top = Math.max(top, ungrouped, each.openLanes.first?.priority ?? top);
  }
  return top;
}

/** The due tasks that their groups would still hold back after all allowed starts. */
function countHeldByGroups(
  { classes, settings }: QueueEntry,
  claimed: ClaimedStarts,
  nowMs: ClusterTime,
): number {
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
    let starts = Math.min(group.due, findGroupAllowance(group, nowMs).starts);
    const shared = findSharedGroup(group);
    if (shared !== null) {
      const left = findGroupAllowance(shared, nowMs).starts - (claimed.get(shared) ?? 0);
      starts = Math.min(starts, left);
      addToSum(claimed, shared, starts);
    }
    held += group.due - starts;
  }
  return held;
}

/*
 * The limits that several queues share, during one pass (cluster/state/queues/shared-limits.ts).
 *
 * The queues of a shared limit first compete with each other, and only the winner competes with the
 * rest of the cluster. What is fair among them depends on what is scarce:
 *
 * - If the rate allows fewer starts than there is room for, the rate *binds*, and the queues share
 *   the starts (start-shares.ts). Sharing the slots would give a queue of one-minute tasks a single
 *   start, while a queue of quick tasks gets all other starts of that minute.
 * - Otherwise they share the slots, as all queues do.
 */

import { countFitting, countHandlerStarts } from '../../cluster/queries/nodes/room.ts';
import type { QueueEntry, Requirements } from '../../cluster/state/entries.ts';
import { countActive, findSharedLimit } from '../../cluster/state/queues/shared-limits.ts';
import { StartShares } from '../../cluster/state/queues/start-shares.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { hasGroupLimits } from '../../model/queue.ts';
import { countAllowed } from '../../model/queues/rate-limit.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { QueueChanges } from '../in-flight/queue-changes.ts';
import type { NodeIndex } from '../nodes/node-index.ts';

/** PERF: bounds the search for room, which is repeated in each pass. */
const MAX_CHECKED_CLASSES = 32;
const MAX_CHECKED_NODES = 64;

/** The attempts that the batches in flight start and end under one shared limit. */
export interface SharedChange {
  readonly starts: {
    readonly queue: QueueEntry;
    readonly priority: number;
    readonly at: ClusterTime;
    /** Orders the starts of all batches. */
    readonly position: number;
  }[];
  ends: number;
}

export interface LimiterChange extends SharedChange {
  /** The part of each group. Empty unless the limiter has limits for groups. */
  readonly groups: Map<string, SharedChange>;
}

export const noChange = (): SharedChange => ({ starts: [], ends: 0 });

/** What the batches change for each shared limit, by the queue that has the limit. */
export function sumSharedChanges(
  { queues }: ClusterState,
  batches: readonly QueueChanges[],
): Map<QueueEntry, LimiterChange> {
  const sums = new Map<QueueEntry, LimiterChange>();
  let earlierStarts = 0;
  for (const { byQueue, starts, at } of batches) {
    for (const [name, { total, groups, due }] of byQueue) {
      const queue = queues.byName.get(name);
      const limiter = queue && findSharedLimit(queue);
      if (!queue || !limiter) continue;

      const sum = sums.getOrInsertComputed(limiter, () => ({ ...noChange(), groups: new Map() }));
      sum.ends += total.ends;
      if (hasGroupLimits(limiter.settings)) {
        for (const [group, { ends }] of groups)
          sum.groups.getOrInsertComputed(group, noChange).ends += ends;
      }

      for (const { group, sign, priority, position } of due) {
        if (sign === 1) continue;
        const start = { queue, priority, at, position: earlierStarts + position };
        sum.starts.push(start);
        sum.groups.get(group)?.starts.push(start);
      }
    }
    earlierStarts += starts;
  }
  return sums;
}

/** A pass's copy of the counters of one shared limit. */
export class SharedLimit {
  readonly shares: StartShares;
  readonly #limiter: QueueEntry;
  #byConcurrency: number;
  #byRate: number;

  constructor(state: ClusterState, limiter: QueueEntry, nowMs: ClusterTime, change = noChange()) {
    this.#limiter = limiter;
    this.shares = new StartShares(limiter.sharing?.shares);
    const starts = change.starts.toSorted((a, b) => a.position - b.position);
    for (const { queue, priority } of starts) this.shares.recordStart(queue, priority);

    const { concurrency, rateLimit } = limiter.settings;
    const used = { active: countActive(limiter), bucket: limiter.bucket };
    const unapplied = { starts: starts.map(({ at }) => at), ends: change.ends };
    const isHeld = state.paused.has(limiter.name) || limiter.heldUntil > nowMs;
    this.#byRate = countAllowed({ concurrency: null, rateLimit }, used, unapplied, nowMs);
    this.#byConcurrency = isHeld
      ? 0
      : countAllowed({ concurrency, rateLimit: null }, used, unapplied, nowMs);
  }

  get isOpen(): boolean {
    return this.#byConcurrency > 0 && this.#byRate > 0;
  }

  /** Uses up one of the starts that the limit allows. */
  charge(): void {
    this.#byConcurrency--;
    this.#byRate--;
  }

  /** Sets aside one unit of the concurrency, and leaves the rate to the other queues. */
  setOneAside(): void {
    this.#byConcurrency--;
  }

  /** Whether room would be left over after all starts that the rate allows. */
  isBoundByRate(nodes: NodeIndex): boolean {
    const allowed = this.#byRate;
    if (!this.isOpen || allowed >= this.#byConcurrency) return false;

    let checked = 0;
    for (const schedulingClass of listWaitingClasses(this.#limiter)) {
      if (hasRoomForMore(nodes, schedulingClass, allowed)) return true;
      checked++;
      if (checked === MAX_CHECKED_CLASSES) break;
    }
    // If the tasks are still in flight, or the search was cut short, nothing shows a lack of room.
    return checked === 0 || (checked === MAX_CHECKED_CLASSES && nodes.hasFreeSlots);
  }
}

function* listWaitingClasses(limiter: QueueEntry): Iterable<Requirements> {
  for (const queues of [[limiter], limiter.sharing?.sharers ?? []]) {
    for (const { classes } of queues) {
      for (const each of classes) if (each.placeable > each.heldByGroup) yield each;
    }
  }
}

function hasRoomForMore(nodes: NodeIndex, requirements: Requirements, count: number): boolean {
  const query = { scope: nodes.scopeOf(requirements), requirements, since: 0, accepts: null };

  let room = 0;
  for (const indexed of nodes.findFeasible(query, Math.min(count + 1, MAX_CHECKED_NODES))) {
    if (indexed.isReserved || !nodes.fits(indexed, query)) continue;
    const { node, load } = indexed;
    room += Math.min(
      countFitting(node, requirements, load),
      countHandlerStarts(node, requirements, load),
    );
  }
  return room > count;
}

import { collectQueueNames, queueView } from '../../cluster/queries/queues/queues.ts';
import type { QueueEntry } from '../../cluster/state/entries.ts';
import { isQueuePaused } from '../../cluster/state/queues/shared-limits.ts';
import type { ClusterState, TaskCounts } from '../../cluster/state/state.ts';
import { EVERYTHING, inScope, type Scope } from '../../model/access/scope.ts';
import { isFailing, isFull, type RateLimit } from '../../model/queue.ts';
import { burstOf, isQuota } from '../../model/queues/rate-limit.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { QueueSummary } from '../../protocol/schemas/overview.ts';
import type { QueueActivityView, QueueView } from '../../protocol/schemas/queues.ts';
import { createCauseContext } from '../../scheduler/explain/pending-reason.ts';
import { findBottleneck } from '../leadership/queues/bottleneck.ts';
import type { Replica } from '../replica/replica.ts';
import { withSharedLimit } from './shared-limits.ts';

const MAX_LISTED_QUEUES = 10;
/** A queue is late if a due task has waited this long, or will have to because of a rate limit. */
const LATE_MS = 30_000;

/**
 * The queues of a scope, for the overview. With `maxTroubled`, the list grows until it has up to
 * that many queues that are late, down, halted or full. PERF: O(queues), with views only of
 * those listed.
 */
export function summarizeQueues(replica: Replica, scope: Scope, maxTroubled = 0): QueueSummary {
  const { state, leadership } = replica;
  const { pending, delayed, retrying } = countPendingTasks(state, scope);
  const { first, total, late } = rankQueues(replica, scope, MAX_LISTED_QUEUES, maxTroubled);
  const listed = first
    .map((name) => leadership?.describeQueue(name) ?? describeOnFollower(replica, name))
    .map((view) => withSharedLimit(replica, view, scope));
  return { total, late, pending, delayed, retrying, listed };
}

function countPendingTasks(state: ClusterState, scope: Scope) {
  const pending = { backlog: 0, paused: 0, delayed: 0, blocked: 0 };
  const delayedByReason = { scheduled: 0, backoff: 0, suspended: 0 };
  const retrying = { total: 0, backoff: 0 };
  for (const [name, queue] of state.queues.byName) {
    if (!inScope(scope, name)) continue;
    const { scheduled, backoff, suspended } = queue.counts;
    const delayed = scheduled + backoff + suspended;
    retrying.total += queue.retrying.size;
    retrying.backoff += queue.counts.retryBackoff;
    delayedByReason.scheduled += scheduled;
    delayedByReason.backoff += backoff;
    delayedByReason.suspended += suspended;
    const pausedTasks = isQueuePaused(state, name) ? queue.due.size : queue.due.paused;
    pending.paused += pausedTasks;
    pending.backlog += queue.due.size - pausedTasks;
    pending.delayed += delayed;
    pending.blocked += queue.counts.pending - delayed - queue.due.size;
  }

  return { pending, delayed: delayedByReason, retrying };
}

/** The names of the `limit` most urgent queues of a scope, in order. PERF: sorts all queues. */
export function rankQueues(replica: Replica, scope: Scope, limit: number, maxTroubled = 0) {
  const { state, recorder } = replica;
  const nowMs = replica.clusterMs();

  const ranked: { name: string; tier: number; weight: number }[] = [];
  let late = 0;
  let troubled = 0;
  for (const name of collectQueueNames(state)) {
    if (!inScope(scope, name)) continue;
    const [tier, weight] = rankQueue(state, name, recorder.describe(state, name, nowMs), nowMs);
    ranked.push({ name, tier, weight });
    if (tier === Tier.late) late++;
    if (tier >= Tier.full) troubled++;
  }

  ranked.sort((a, b) => b.tier - a.tier || b.weight - a.weight || (a.name < b.name ? -1 : 1));
  // Troubled queues come first, so a longer list is enough to include them.
  const length = Math.max(limit, Math.min(maxTroubled, troubled));
  const first = ranked.slice(0, length).map(({ name }) => name);
  return { first, total: ranked.length, late };
}

/** How urgently a queue needs attention. The tiers from `full` upwards count as *troubled*. */
const Tier = {
  late: 8,
  /** Nearly all attempts have been failing for some time, even if their tasks are still retried. */
  down: 7,
  /** A failed task keeps the later tasks of its ordered group from starting. */
  halted: 6,
  full: 5,
  /** At least a tenth of the recently finished tasks have failed. */
  failing: 4,
  paused: 3,
  busy: 2,
  /** Tasks are pending, but none of them is due. */
  waiting: 1,
  idle: 0,
};
/** A tier, and a weight within it. Higher ones come first. */
type Rank = readonly [tier: number, weight: number];

/** Ranks a queue by how urgently it needs attention. */
function rankQueue(
  state: ClusterState,
  name: string,
  { recent, failingSince }: { readonly recent: QueueActivityView; readonly failingSince?: number },
  nowMs: ClusterTime,
): Rank {
  const queue = state.queues.byName.get(name);
  const waitMs = queue === undefined || isQueuePaused(state, name) ? 0 : longestWait(queue, nowMs);
  if (waitMs >= LATE_MS) return [Tier.late, waitMs];
  if (failingSince !== undefined) return [Tier.down, queue?.retrying.size ?? 0];
  if (queue !== undefined && queue.halts.size > 0) return [Tier.halted, queue.halts.size];

  const pending = queue?.counts.pending ?? 0;
  if (queue !== undefined && isFull(queue)) return [Tier.full, pending];
  if (isFailing(recent)) return [Tier.failing, recent.failed];

  const due = queue?.due.size ?? 0;
  // Unlike `isQueuePaused` above, this ignores a pause of the whole cluster.
  const isPaused = state.paused.has(name) || state.paused.has(queue?.limiter?.name ?? name);
  const pausedTasks = isPaused ? due : (queue?.due.paused ?? 0);
  if (pausedTasks > 0) return [Tier.paused, pausedTasks];
  const work = due + (queue?.active ?? 0) + recent.started;
  if (work > 0 || state.paused.has(name)) return [Tier.busy, work];
  if (pending > 0) return [Tier.waiting, pending];
  return [Tier.idle, state.finished.byQueue.get(name)?.failed ?? 0];
}

/**
 * How long the oldest due task has waited so far, or how long a rate limit will take to start all
 * due tasks, whichever is longer.
 */
function longestWait({ due, settings, limiter }: QueueEntry, nowMs: ClusterTime): number {
  const drainMs = (rateLimit: RateLimit | null): number => {
    if (rateLimit === null) return 0;
    const startsAtOnce = isQuota(rateLimit) ? rateLimit.max : burstOf(rateLimit);
    return ((due.size - due.paused - startsAtOnce) * rateLimit.per) / rateLimit.max;
  };

  const waitedMs = Math.max(0, nowMs - (due.oldestAt ?? nowMs));
  return Math.max(
    waitedMs,
    drainMs(settings.rateLimit),
    drainMs(limiter?.settings.rateLimit ?? null),
  );
}

/** A follower has no scheduler, and does not look up who paused the queue. */
function describeOnFollower(replica: Replica, name: string): QueueView {
  const { state, recorder } = replica;
  const nowMs = replica.clusterMs();
  const context = createCauseContext(state, null, nowMs);
  const view = queueView(context, name);
  const bottleneck = findBottleneck(context, view);
  const times = recorder.queueTimes.summarize(name, nowMs);
  const estimate = recorder.estimateEnd({ ...view, bottleneck }, nowMs);
  return { ...view, bottleneck, ...estimate, ...recorder.describe(state, name, nowMs), times };
}

/**
 * How many tasks are in each state, in the queues of `scope`, or in all queues if it is undefined.
 */
export function countTasks(state: ClusterState, scope: Scope): TaskCounts & { kept?: number } {
  let kept = 0;
  for (const [queue, count] of state.finished.kept) if (inScope(scope, queue)) kept += count;
  return { ...countByState(state, scope), ...(kept > 0 && { kept }) };
}

function countByState({ counts, queues, finished }: ClusterState, scope: Scope): TaskCounts {
  if (scope === EVERYTHING) return { ...counts };
  const sum = { pending: 0, assigned: 0, running: 0, succeeded: 0, failed: 0, cancelled: 0 };
  const add = (queue: string, part: Partial<TaskCounts>): void => {
    if (!inScope(scope, queue)) return;
    for (const state of Object.keys(sum) as (keyof TaskCounts)[]) sum[state] += part[state] ?? 0;
  };
  for (const [name, queue] of queues.byName) add(name, queue.counts);
  for (const [name, outcomes] of finished.byQueue) add(name, outcomes);
  return sum;
}

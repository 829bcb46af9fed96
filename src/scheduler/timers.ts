import { nextWaitEndsAt } from '../cluster/queries/steps/due-waits.ts';
import { nextLimitOpensAt } from '../cluster/state/queues/table.ts';
import { dueAt } from '../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../cluster/state/state.ts';
import type { ClusterTime } from '../model/time.ts';

/**
 * Returns the next time at which a timer changes which tasks are waiting, or where they may run.
 * The result is Infinity if there is no such timer.
 */
export const nextChangeAt = (state: ClusterState): ClusterTime =>
  Math.min(nextWaitEndsAt(state), nextChangeBesidesWaitsAt(state));

/** Like `nextChangeAt`, but without the sleeps and other waits of handlers. */
export function nextChangeBesidesWaitsAt(state: ClusterState): ClusterTime {
  const { queues, deadlines, health, graph } = state;
  const delayed = queues.delayed.first;
  return Math.min(
    delayed === undefined ? Number.POSITIVE_INFINITY : dueAt(delayed),
    queues.quarantined.first?.status.quarantinedUntil ?? Number.POSITIVE_INFINITY,
    health.dueAt,
    graph.dueAt,
    deadlines.first?.at ?? Number.POSITIVE_INFINITY,
  );
}

/** When the next delay, backoff, rate limit or deadline ends and a `tick` is due, or null. */
export function nextDueMs(state: ClusterState): ClusterTime | null {
  // The observer is the leader's scheduler. It knows when a retried task may again use a node that
  // the task excludes now.
  const exclusionEndsAt = state.queues.observer?.exclusionEndsAt ?? 0;
  // Cleaning up is done in slices, and each slice needs a tick.
  const hasCleanup =
    state.histories.dropped.first !== undefined || state.clockSegments.at(-1)?.sweeps !== undefined;

  const at = Math.min(
    exclusionEndsAt > state.nowMs ? exclusionEndsAt : Number.POSITIVE_INFINITY,
    nextChangeAt(state),
    hasCleanup ? state.nowMs : Number.POSITIVE_INFINITY,
    nextLimitOpensAt(state.queues),
    state.queues.idleGroups.first?.wakeAt ?? Number.POSITIVE_INFINITY,
  );
  return at === Number.POSITIVE_INFINITY ? null : at;
}

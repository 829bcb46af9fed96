import { dueAt } from '../cluster/state/queue.js';
import type { ClusterTime } from '../model/time.js';
import { nextLimitOpensAt } from '../cluster/state/queues/queue-table.js';
import type { ClusterState } from '../cluster/state/state.js';

/** When the next delay, backoff, rate limit or deadline ends and a `tick` is due, or null. */
export function nextDueMs({ queues, deadlines, health, graph }: ClusterState): ClusterTime | null {
  const delayed = queues.delayed.first;
  const at = Math.min(
    delayed === undefined ? Number.POSITIVE_INFINITY : dueAt(delayed),
    queues.quarantined.first?.status.quarantinedUntil ?? Number.POSITIVE_INFINITY,
    nextLimitOpensAt(queues),
    health.dueAt,
    graph.dueAt,
    queues.idleGroups.first?.wakeAt ?? Number.POSITIVE_INFINITY,
    deadlines.first?.at ?? Number.POSITIVE_INFINITY,
  );
  return at === Number.POSITIVE_INFINITY ? null : at;
}

import type { ClusterTime } from '../../../model/time.ts';
import { ALL_SERVICES } from '../../state/queues/paused.ts';
import type { ClusterState } from '../../state/state.ts';

/**
 * When the next sleep, backoff or wait for a signal runs out, or Infinity if none will.
 *
 * No wait runs out while a restored cluster is paused. A signal may have come in time but after the
 * backup, and the operator must be able to send that signal again.
 */
export function nextWaitEndsAt(state: ClusterState): ClusterTime {
  // Only a restore pauses all services.
  const isHeld = state.paused.has(ALL_SERVICES);
  return isHeld ? Number.POSITIVE_INFINITY : state.histories.dueAt;
}

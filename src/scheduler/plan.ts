import { anyPlaceable } from '../cluster/state/queue.js';
import type { ClusterState } from '../cluster/state/state.js';
import type { NodeId } from '../model/ids.js';
import type { ClusterTime } from '../model/time.js';
import type { InFlight } from './in-flight.js';
import type { Placement } from './pass.js';
import { Scheduler } from './scheduler.js';

export type { Placement };

/** Whether a task waits for a node. A plan may still be empty if nothing fits. */
export const hasPlaceable = (state: ClusterState): boolean => anyPlaceable(state.queues);

/** The first plan of a new Scheduler without a budget. It reads all nodes and classes. */
export function plan(
  state: ClusterState,
  maxPairs: number,
  inFlight?: InFlight,
  isConnected?: (node: NodeId) => boolean,
  nowMs?: ClusterTime,
): Placement[] {
  const budget = Number.POSITIVE_INFINITY;
  return new Scheduler(state, { inFlight, isConnected, budget }).plan(maxPairs, nowMs);
}

import { anyPlaceable } from '../../../src/cluster/state/queues/waiting-tasks.js';
import type { ClusterState } from '../../../src/cluster/state/state.js';
import type { AssignedPair } from '../../../src/model/command.js';
import type { NodeId } from '../../../src/model/ids.js';
import type { ClusterTime } from '../../../src/model/time.js';
import type { InFlight } from '../../../src/scheduler/in-flight/in-flight.js';
import { Scheduler } from '../../../src/scheduler/scheduler.js';

/** Whether a task waits for a node. A plan may still be empty if nothing fits. */
export const hasPlaceable = (state: ClusterState): boolean => anyPlaceable(state.queues);

/** The first plan of a new Scheduler without a budget. It reads all nodes and classes. */
export function plan(
  state: ClusterState,
  maxPairs: number,
  inFlight?: InFlight,
  isConnected?: (node: NodeId) => boolean,
  nowMs?: ClusterTime,
): AssignedPair[] {
  const budget = Number.POSITIVE_INFINITY;
  return new Scheduler(state, { inFlight, isConnected, budget }).plan(maxPairs, nowMs);
}

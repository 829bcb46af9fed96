import { anyPlaceable } from '../../../src/cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { AssignedPair } from '../../../src/model/command.ts';
import type { NodeId } from '../../../src/model/ids.ts';
import type { ClusterTime } from '../../../src/model/time.ts';
import type { InFlight } from '../../../src/scheduler/in-flight/in-flight.ts';
import { Scheduler } from '../../../src/scheduler/scheduler.ts';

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

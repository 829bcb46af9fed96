/** Updates the instance of a service when a worker registers (queries/instance-workers.ts). */
import { findInstanceOf, listWorkersOf } from '../queries/instance-workers.js';
import type { ClusterState, NodeEntry } from '../state/state.js';

export function onWorkerRegistered(state: ClusterState, node: NodeEntry): void {
  const instance = findInstanceOf(state, node);
  if (instance === undefined || instance.workerIds?.includes(node.id)) return;

  const workerIds = [...listWorkersOf(state, instance), node].map(({ id }) => id);
  state.services.putInstance({ ...instance, workerIds });
}

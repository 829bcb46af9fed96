import type { NodeId } from '../../model/ids.js';
import { type Amounts, addAmounts, hasAmounts, subtractAmounts } from '../../model/places.js';
import type { KeptRoom, NodeEntry } from './entries.js';
import { toAmounts } from './fit.js';
import type { ClusterState } from './state.js';

/** What the instances of each service use on the node. PERF: O(tasks of the node). */
export function sumInstances(node: NodeEntry): Map<string, Amounts> {
  const sums = new Map<string, Amounts>();
  for (const { options, schedulingClass } of node.assigned.values())
    if (options.kind === 'instance')
      sums.set(
        options.serviceId,
        addAmounts(sums.get(options.serviceId), toAmounts(schedulingClass)),
      );
  return sums;
}

/** Derives `kept`, after the places or the instances of a node have changed. */
export function updateKeptRoom({ nodes, services, queues }: ClusterState, nodeId: NodeId): void {
  const node = nodes.get(nodeId);
  const places = services.placesOn(nodeId);
  if (node === undefined || (places.size === 0 && node.kept === null)) return;
  const used = sumInstances(node);
  const kept: KeptRoom[] = [];
  for (const [serviceId, each] of places) {
    const room = subtractAmounts(each.room, used.get(serviceId));
    // Even a replica that needs no room keeps away a task that must run alone.
    if (hasAmounts(room) || !used.has(serviceId))
      kept.push({ serviceId, room, free: subtractAmounts(room, each.awaited) });
  }
  node.kept = kept.length === 0 ? null : kept.sort((a, b) => (a.serviceId < b.serviceId ? -1 : 1));
  queues.observer?.nodeChanged(node);
  queues.observer?.exclusionsChanged();
}

/** Gives a new or restored node what follows from the services. */
export function linkServices(state: ClusterState, node: NodeEntry): void {
  node.applicationNodes = state.services.applicationNodes;
  updateKeptRoom(state, node.id);
}

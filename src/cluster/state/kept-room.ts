import type { NodeId } from '../../model/ids.js';
import { type Amounts, addAmounts, hasAmounts, subtractAmounts } from '../../model/places.js';
import type { KeptRoom, NodeEntry } from './entries.js';
import { toAmounts } from './fit.js';
import type { ClusterState } from './state.js';

/** What the instances of each service use on the node. PERF: O(tasks of the node). */
export function sumInstances(node: Pick<NodeEntry, 'assigned'>): Map<string, Amounts> {
  const sums = new Map<string, Amounts>();
  for (const { options, schedulingClass } of node.assigned.values())
    if (options.kind === 'instance')
      sums.set(
        options.serviceId,
        addAmounts(sums.get(options.serviceId), toAmounts(schedulingClass)),
      );
  return sums;
}

/** The part of the node's places that its instances do not use, or null. */
export function findKeptRoom(
  { services }: ClusterState,
  node: Pick<NodeEntry, 'id' | 'assigned'>,
): KeptRoom[] | null {
  const places = services.placesOn(node.id);
  const used = sumInstances(node);
  const kept: KeptRoom[] = [];

  for (const [serviceId, each] of places) {
    const room = subtractAmounts(each.room, used.get(serviceId));
    // Even a replica that needs no room keeps away a task that must run alone.
    if (hasAmounts(room) || !used.has(serviceId))
      kept.push({ serviceId, room, free: subtractAmounts(room, each.awaited) });
  }
  return kept.length === 0 ? null : kept.sort((a, b) => (a.serviceId < b.serviceId ? -1 : 1));
}

/** Derives `kept`, after the places or the instances of a node have changed. */
export function updateKeptRoom(state: ClusterState, nodeId: NodeId): void {
  const { nodes, services, queues } = state;
  const node = nodes.get(nodeId);
  if (node === undefined || (services.placesOn(nodeId).size === 0 && node.kept === null)) return;
  node.kept = findKeptRoom(state, node);
  queues.observer?.nodeChanged(node);
  queues.observer?.exclusionsChanged();
}

/** Connects a new or restored node to the services and secrets, and derives its kept room. */
export function linkServices(state: ClusterState, node: NodeEntry): void {
  node.applicationNodes = state.services.applicationNodes;
  node.availableSecrets = state.secrets.available;
  updateKeptRoom(state, node.id);
}

/*
 * A service's *places* reserve room on nodes for its replicas (model/services/replica-places.ts).
 * The *kept room* is the part of those places that no instance is using, for example while a
 * crashed instance is being replaced. Other tasks must leave that room free (nodes/placement.ts).
 */

import type { NodeId } from '../../../model/ids.ts';
import {
  type Amounts,
  addAmounts,
  hasAmounts,
  subtractAmounts,
} from '../../../model/services/replica-places.ts';
import type { KeptRoom, NodeEntry } from '../entries.ts';
import { toAmounts } from '../nodes/placement.ts';
import type { ClusterState } from '../state.ts';

/** What the instances of each service use on the node. PERF: O(tasks of the node). */
export function sumInstances(node: Pick<NodeEntry, 'assigned'>): Map<string, Amounts> {
  const sums = new Map<string, Amounts>();
  for (const { options, schedulingClass } of node.assigned.values()) {
    if (options.kind !== 'instance') continue;
    const { serviceId } = options;
    sums.set(serviceId, addAmounts(sums.get(serviceId), toAmounts(schedulingClass)));
  }
  return sums;
}

/**
 * The part of the node's places that its instances do not use, or null. Other tasks may still
 * occupy some of that room (`awaited`), and the rest is `free`.
 */
export function findKeptRoom(
  { services }: ClusterState,
  node: Pick<NodeEntry, 'id' | 'assigned'>,
): KeptRoom[] | null {
  const places = services.placesOn(node.id);
  const used = sumInstances(node);
  const kept: KeptRoom[] = [];

  for (const [serviceId, place] of places) {
    const room = subtractAmounts(place.room, used.get(serviceId));
    // Even a replica that needs no room keeps away a task that must run alone.
    if (hasAmounts(room) || !used.has(serviceId))
      kept.push({ serviceId, room, free: subtractAmounts(room, place.awaited) });
  }
  return kept.length === 0 ? null : kept.sort((a, b) => (a.serviceId < b.serviceId ? -1 : 1));
}

/** Derives `kept`, after the places or the instances of a node have changed. */
export function updateKeptRoom(state: ClusterState, nodeId: NodeId): void {
  const { nodes, services, queues } = state;
  const node = nodes.get(nodeId);
  if (node === undefined) return;
  const staysEmpty = node.kept === null && services.placesOn(nodeId).size === 0;
  if (staysEmpty) return;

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

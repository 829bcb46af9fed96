/*
 * A *place* is room on a node that is reserved for one replica of a service. Usually a replica gets
 * its place when the scheduler finds room for its pending instance. In three cases there is no such
 * instance, and a backlog of jobs would never leave the room free by itself:
 *
 * - The desired version waits at its *gate* (reconcile.ts), so it may not start instances yet.
 * - A replica must stop before it can move to another node.
 * - A replica keeps failing on its node.
 *
 * This file chooses the nodes on which to reserve room in advance in those cases.
 */

import { findFittingNodes } from '../../cluster/queries/services/preflights.ts';
import { keepsFailing } from '../../cluster/queries/services/replica-places.ts';
import {
  isRuledOutByLabels,
  type ObservedInstance,
  observeAll,
} from '../../cluster/queries/services/services.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import {
  getDataNodeIds,
  getVersion,
  isRollingOut,
  isSingleWriter,
  type Service,
} from '../../model/service.ts';
import { findUnboundReplica, hasRoomInstead } from '../capacity/room-for-replicas.ts';
import { isApplicationElsewhere } from './facts.ts';
import { hasStaticPort } from './free-capacity.ts';
import { getMaxStarts } from './plan.ts';
import { type ServiceContext, Spread } from './spread.ts';

/** Returns a node for each place to add. */
export function planPlaces(context: ServiceContext, service: Service): NodeId[] {
  const { state } = context;
  const { replicas } = service;
  if (service.isRemoving || replicas === 0) return [];

  const isAtGate = getVersion(service).hold !== undefined;
  // A dependency chooses first. Otherwise this service could take the only room that suits it.
  if (isAtGate && hasUnplacedDependency(state, service)) return [];
  if (replicas === null) return isAtGate ? chooseForGlobal(state, service) : [];

  const instances = observeAll(state, service.id);
  const failing = instances.filter(
    (observed) => observed.state === 'failed' && keepsFailing(observed),
  );
  if (isAtGate) return chooseForReplicas(context, service, replicas, failing);
  if (instances.some((observed) => observed.state === 'pending')) return [];

  const needsPlace = failing.length > 0 || mayStopBeforeMoving(state, service);
  return needsPlace ? chooseForReplicas(context, service, replicas, failing) : [];
}

function chooseForGlobal(state: ClusterState, service: Service): NodeId[] {
  const placedNodeIds = new Set(service.places?.map(({ nodeId }) => nodeId));
  return findFittingNodes(state, service).filter((nodeId) => !placedNodeIds.has(nodeId));
}

function hasUnplacedDependency(state: ClusterState, { dependsOn = [] }: Service): boolean {
  return dependsOn.some((id) => {
    const dependency = state.services.byId.get(id);
    const hasReplicas = (dependency?.replicas ?? 0) > 0;
    return hasReplicas && !dependency?.places?.length;
  });
}

function mayStopBeforeMoving(state: ClusterState, service: Service): boolean {
  const { update, places = [] } = service;
  if (update.maxSurge > 0) return false;

  const mustLeave = (nodeId: NodeId): boolean =>
    state.nodes.get(nodeId)?.state === 'draining' ||
    isApplicationElsewhere(service, nodeId) ||
    isRuledOutByLabels(state, service, nodeId);
  return isRollingOut(service) || places.some(({ nodeId }) => mustLeave(nodeId));
}

function chooseForReplicas(
  context: ServiceContext,
  service: Service,
  replicas: number,
  failing: readonly ObservedInstance[],
): NodeId[] {
  const { state } = context;
  const version = getVersion(service);
  const usableNodeIds = new Set(findFittingNodes(state, service));
  const usablePlaces = (service.places ?? []).filter(({ nodeId }) => usableNodeIds.has(nodeId));
  const placedNodeIds = new Set(usablePlaces.map(({ nodeId }) => nodeId));

  // A replica with data can have its place only on the node with that data.
  const dataNodeIds = getDataNodeIds(service, version).slice(0, replicas);
  const unplacedDataNodeIds = dataNodeIds.filter((nodeId) => !placedNodeIds.has(nodeId));
  const added = unplacedDataNodeIds.filter((nodeId) => usableNodeIds.has(nodeId));

  // One spare place lets a replica that keeps failing try another node.
  const spare = failing.length > 0 && !isSingleWriter(version) ? 1 : 0;
  const placed = usablePlaces.reduce((sum, place) => sum + place.replicas, 0);
  const missing = replicas + spare - placed - unplacedDataNodeIds.length;

  const spread = new Spread(context, service, version);
  for (const place of usablePlaces) spread.add(place.nodeId, null, place.replicas);
  spread.nodes = spread.nodes.filter((node) => usableNodeIds.has(node.id));
  spread.exclude(new Set(failing.map(({ nodeId }) => nodeId)));

  const needsOwnNode = isSingleWriter(version) || hasStaticPort(version);
  for (let left = Math.min(missing, getMaxStarts(state)); left > 0; left--) {
    if (needsOwnNode) spread.exclude(new Set([...placedNodeIds, ...added]));
    if (spread.nodes.length === 0) break;
    added.push(spread.pin(new Set()).nodeId as NodeId);
  }

  return added.length > 0 ? added : moveWaitingPlace(state, service, spread);
}

/**
 * If a replica is still waiting for room on its node, and another node has the room now, the
 * replica's place moves to that node.
 */
function moveWaitingPlace(state: ClusterState, service: Service, spread: Spread): NodeId[] {
  const replica = findUnboundReplica(state, service);
  if (replica === null) return [];

  spread.nodes = spread.nodes.filter((node) => hasRoomInstead(state, node, replica));
  const node = spread.findNode(new Set());
  return node === null ? [] : [node.id];
}

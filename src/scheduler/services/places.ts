import { keepsFailing } from '../../cluster/queries/places.js';
import { fitsLater, observeAll } from '../../cluster/queries/services.js';
import type { NodeId } from '../../model/ids.js';
import {
  getDataNodeIds,
  getVersion,
  isRollingOut,
  isSingleWriter,
  listPortKinds,
  type Service,
  toInstanceSpec,
} from '../../model/service.js';
import { findUnboundReplica, hasRoomInstead } from '../room/offers.js';
import { getMaxStarts } from './plan.js';
import { Room } from './room.js';
import { type ServiceContext, Spread } from './spread.js';

/**
 * Chooses the nodes for the new places of a service. Usually a pending instance asks the scheduler
 * for room. In three cases there is no such instance, and a backlog of jobs would never leave the
 * room free by itself:
 *
 * - The desired version is held at its gate.
 * - A replica must stop before it can move to another node.
 * - A replica keeps failing on its node.
 */
export function planPlaces(context: ServiceContext, service: Service): NodeId[] {
  const { state } = context;
  const { id, replicas, places = [], dependsOn = [], update } = service;
  const version = getVersion(service);
  const isAtGate = version.hold !== undefined;
  if (service.isRemoving || replicas === 0 || (replicas === null && !isAtGate)) return [];

  const all = observeAll(state, id);
  const failing = all.filter((each) => each.state === 'failed' && keepsFailing(each));
  const mustLeave = places.some(
    ({ nodeId }) =>
      state.nodes.get(nodeId)?.state === 'draining' ||
      (service.applicationNodeId ?? nodeId) !== nodeId,
  );
  const mayMove = update.maxSurge === 0 && (isRollingOut(service) || mustLeave);
  const hasPending = all.some((each) => each.state === 'pending');
  if (!isAtGate && (hasPending || (!mayMove && failing.length === 0))) return [];

  // Let a dependency choose its places first. Otherwise this service could take the only room that
  // suits the dependency.
  const isUnplaced = (other?: Service): boolean => !!other?.replicas && !other.places?.length;
  if (isAtGate && dependsOn.some((each) => isUnplaced(state.services.byId.get(each)))) return [];

  const spec = toInstanceSpec(service, version);
  const nodes = [...new Room(state, service, version).nodes.values()];
  const open = new Set(nodes.filter((node) => fitsLater(node, service, spec)).map(({ id }) => id));
  const own = places.filter(({ nodeId }) => open.has(nodeId));
  const taken = new Set(own.map(({ nodeId }) => nodeId));
  if (replicas === null) return [...open].filter((nodeId) => !taken.has(nodeId));

  const dataNodeIds = getDataNodeIds(service, version).slice(0, replicas);
  const unplaced = dataNodeIds.filter((nodeId) => !taken.has(nodeId));
  const added = unplaced.filter((nodeId) => open.has(nodeId));
  const spare = Number(failing.length > 0 && !isSingleWriter(version));
  const missing = own.reduce((left, each) => left - each.replicas, replicas + spare);
  const needsOwnNode = isSingleWriter(version) || listPortKinds(version.template).length > 0;

  const spread = new Spread(context, service, version);
  for (const each of own) spread.add(each.nodeId, null, each.replicas);
  spread.nodes = spread.nodes.filter((node) => open.has(node.id));
  spread.exclude(new Set(failing.map(({ nodeId }) => nodeId)));

  for (let left = Math.min(missing - unplaced.length, getMaxStarts(state)); left > 0; left--) {
    if (needsOwnNode) spread.exclude(new Set([...taken, ...added]));
    if (spread.nodes.length === 0) break;
    added.push(spread.pin(new Set()).nodeId as NodeId);
  }

  // If a replica is still waiting for room on its node, and another node has the room now, the
  // replica's place moves to that node.
  const unbound = added.length === 0 ? findUnboundReplica(state, service) : null;
  if (unbound === null) return added;
  spread.nodes = spread.nodes.filter((node) => hasRoomInstead(state, node, unbound));
  const sooner = spread.findNode(new Set());
  return sooner === null ? [] : [sooner.id];
}

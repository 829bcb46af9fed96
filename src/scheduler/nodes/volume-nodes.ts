/*
 * Ranks the nodes on which new volumes could be created. A volume ties its *writer*, the job or
 * service that mounts it, to one node. So a node qualifies only if the writer will fit there once
 * the node's jobs have ended. Among such nodes, the first of these differences decides:
 *
 * 1. The node's disk is not nearly full. If all disks are, the most free space wins.
 * 2. The writer has room there now.
 * 3. The writer is a service that already has a *place* there, which is room reserved for a
 *    replica.
 * 4. The node has fewer volumes.
 */

import { findEligibleNodes, getInstanceLoad } from '../../cluster/queries/services/services.ts';
import { findCopy, hasForeign } from '../../cluster/queries/volumes.ts';
import type { NodeLoad, Requirements, SchedulingClass } from '../../cluster/state/entries.ts';
import { addUsage, canPlace } from '../../cluster/state/nodes/placement.ts';
import { sumInstances } from '../../cluster/state/services/reserved-room.ts';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.ts';
import { inScope, scopeOf } from '../../model/access/scope.ts';
import type { NodeId, TaskId } from '../../model/ids.ts';
import { isLow, type NodeUsage } from '../../model/nodes/usage.ts';
import { getDataNodeIds, getVersion, type Service } from '../../model/service.ts';
import { NO_VOLUMES, type StoredRun, type TaskSpec } from '../../model/task.ts';
import { createSpec, withOptions } from '../../model/tasks/spec.ts';
import { addToSum } from '../../model/util/multimap.ts';

/** A service, or a class of due jobs with the same requirements, that mounts volumes. */
export type Writer = ServiceWriter | JobWriter;

export interface ServiceWriter {
  readonly service: Service;
  readonly requirements: TaskSpec;
}

export interface JobWriter {
  readonly service: null;
  readonly requirements: SchedulingClass;
}

export interface RankingContext {
  readonly state: ClusterState;
  readonly usage: ReadonlyMap<NodeId, NodeUsage>;
  isConnected(nodeId: NodeId): boolean;
}

/** A task with these requirements but no volumes, to test the nodes that lack the volumes. */
export const withoutVolumes = ({ run, options }: Requirements): TaskSpec =>
  withOptions(createSpec('' as TaskId, run as StoredRun), { ...options, volumes: NO_VOLUMES });

/** Whether the task fits on the node now, or can use room that its service already has there. */
export function hasRoom(
  state: ClusterState,
  node: NodeEntry,
  spec: TaskSpec,
  service: Service | null,
): boolean {
  if (service !== null) {
    const place = state.services.placesOn(node.id).get(service.id);
    // While a place is `awaited`, other tasks still occupy part of it. It counts anyway if the
    // service already has an instance on the node.
    const hasUsablePlace =
      place !== undefined && (!place.awaited || sumInstances(node).has(service.id));
    if (hasUsablePlace) return true;
  }
  return canPlace(node, spec);
}

/** The nodes that could get the writer's new volumes, the best node first. */
export function rankNodes(
  { state, isConnected, usage }: RankingContext,
  writer: Writer,
  newVolumes: readonly string[],
  allWriters: readonly Writer[],
): NodeEntry[] {
  const { service } = writer;
  const spec = withoutVolumes(writer.requirements);
  const unplaced = allWriters.filter(
    (other) => other.service !== service && isUnplacedService(state, other),
  );
  const qualified = findEligibleNodes(state, spec).filter(
    (node) =>
      canHoldData(state, node, writer, newVolumes) &&
      canPlace(node, spec, foreseeLoad(state, node, writer, unplaced)),
  );

  // Disks are compared before connections. If the only node with enough space is merely
  // reconnecting, the writer waits for that node.
  const getDisk = ({ id }: NodeEntry) => usage.get(id)?.disks.volumes;
  const withSpace = qualified.filter((node) => !isLow(getDisk(node)));
  const areAllDisksLow = withSpace.length === 0;
  let nodes = areAllDisksLow ? qualified : withSpace;

  // A worker registers again after each new volume, and is briefly disconnected. A job's list of
  // nodes must outlast that, so only a service leaves out disconnected nodes.
  if (service !== null) nodes = nodes.filter(({ id }) => isConnected(id));

  const volumeCounts = new Map<NodeId, number>();
  for (const { nodeId } of state.volumes.byName.values()) addToSum(volumeCounts, nodeId, 1);

  const freeMiB = (node: NodeEntry): number => getDisk(node)?.freeMiB ?? 0;
  const hasRoomNow = (node: NodeEntry): boolean => hasRoom(state, node, spec, service);
  const hasPlace = ({ id }: NodeEntry): boolean =>
    service !== null && state.services.placesOn(id).has(service.id);
  const countVolumes = ({ id }: NodeEntry): number => volumeCounts.get(id) ?? 0;
  return nodes.sort(
    (a, b) =>
      (areAllDisksLow ? freeMiB(b) - freeMiB(a) : 0) ||
      Number(hasRoomNow(b)) - Number(hasRoomNow(a)) ||
      Number(hasPlace(b)) - Number(hasPlace(a)) ||
      countVolumes(a) - countVolumes(b) ||
      a.session - b.session,
  );
}

const isVolumeOn = (state: ClusterState, name: string, node: NodeEntry): boolean =>
  state.volumes.byName.get(name)?.nodeId === node.id;

/**
 * Whether the node can create the new volumes, and has all the data that the writer already owns.
 */
function canHoldData(
  state: ClusterState,
  node: NodeEntry,
  { requirements, service }: Writer,
  newVolumes: readonly string[],
): boolean {
  const supportsVolumes = node.volumes !== null;
  if (!supportsVolumes) return false;

  const [dataNodeId] = service === null ? [] : getDataNodeIds(service, getVersion(service));
  if (dataNodeId !== undefined && dataNodeId !== node.id) return false;

  return requirements.options.volumes.every(({ name }) =>
    newVolumes.includes(name) ? canCreate(state, node, name) : isVolumeOn(state, name, node),
  );
}

function canCreate(state: ClusterState, node: NodeEntry, name: string): boolean {
  // A new volume that is already recorded on this node was not created there in time.
  const hasAlreadyTried = isVolumeOn(state, name, node);
  if (hasAlreadyTried || !inScope(scopeOf(node), name)) return false;

  // The node may have a directory of this name, from an earlier volume or from another cluster.
  const isNameTaken = findCopy(state, node, name) || hasForeign(node, name);
  return !isNameTaken;
}

/** Whether the writer is a service that has neither a place nor an instance on any node yet. */
function isUnplacedService(state: ClusterState, { service }: Writer): boolean {
  if (service === null || service.places?.length) return false;
  const instanceIds = [...state.services.instancesOf(service.id).keys()];
  return !instanceIds.some((id) => state.tasks.get(id)?.status.nodeId);
}

/** The load of other services, including those that have a volume here but have yet to start. */
function foreseeLoad(
  state: ClusterState,
  node: NodeEntry,
  { service }: Writer,
  unplaced: readonly Writer[],
): NodeLoad {
  const load = getInstanceLoad(node, service?.id);
  for (const { requirements } of unplaced) {
    const willRunHere = requirements.options.volumes.some(({ name }) =>
      isVolumeOn(state, name, node),
    );
    if (willRunHere) addUsage(load, requirements, 1);
  }
  return load;
}

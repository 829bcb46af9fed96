/*
 * The places that are kept for the replicas of a service. Suppose that a database crashes on a node
 * for which a thousand jobs are waiting. If the database's room were free during the second before
 * its restart, jobs would take that room and could keep it for hours.
 *
 * To prevent that, a service stores for each node how many replicas belong there, and how much room
 * they need. At every change, `findPlaces` derives these *places* from the service's instances and
 * its former places. A place is in one of two states:
 *
 * - Occupied: The place is used by an instance that is not stopping.
 * - Vacant: No such instance uses the place. Its room is *kept*, which means that `assign` will not
 *   start a job in it.
 *
 * The room of a place is either *owned*, or *awaited* while other tasks have yet to free it.
 * Awaited room keeps new jobs out, but it does not keep out a replica that is returning to room
 * which that replica owns. Otherwise a service that is waiting for room would keep a crashed
 * database down.
 *
 * - Kept room changes in the same command that ends an instance, so no race or failover can let a
 *   job in.
 * - A vacant place stays only as long as a replica needs it. An update also keeps room for its
 *   surge and for its rollback. While any replica keeps failing, the service may have one spare
 *   place.
 * - If there are too many vacant places, the places that hold the service's data are the first to
 *   be kept, followed by the places whose room is owned.
 *
 * Reasons: docs/decisions/services.md#places.
 */

import type { NodeId } from '../../../model/ids.ts';
import {
  findFallback,
  getDataNodeIds,
  getVersion,
  isRollingOut,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../../model/service.ts';
import {
  type Amounts,
  hasAmounts,
  maxAmounts,
  NO_AMOUNTS,
  type ReplicaPlaces,
  scaleAmounts,
  subtractAmounts,
} from '../../../model/services/replica-places.ts';
import type { TaskSpec } from '../../../model/task.ts';
import {
  canPlace,
  getCapacity,
  getUsed,
  matches,
  sumKept,
  toAmounts,
} from '../../state/nodes/placement.ts';
import { sumInstances } from '../../state/services/reserved-room.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';
import { getInstanceLoad, isLeaving, type ObservedInstance, observeAll } from './services.ts';

/** A replica may move to another node once this many of its replacements have failed in a row. */
const MAX_RESTARTS_IN_PLACE = 2;

export function keepsFailing({ instance, state }: ObservedInstance): boolean {
  const failedReplacements = state === 'failed' ? instance.restarts : instance.restarts - 1;
  return failedReplacements >= MAX_RESTARTS_IN_PLACE;
}

/** Turns criteria into a rank. Each criterion outweighs all the criteria after it together. */
function rankBy(...criteria: boolean[]): number {
  let rank = 0;
  for (const isMet of criteria) rank = 2 * rank + Number(isMet);
  return rank;
}

/** The node of a service with one replica, or null. During a move, this is the node that serves. */
export function findReplicaNode(state: ClusterState, service: Service): NodeId | null {
  const nodeIds = (service.places ?? []).map(({ nodeId }) => nodeId);
  if (nodeIds.length < 2) return nodeIds[0] ?? null;

  const all = observeAll(state, service.id);
  const rank = (id: NodeId): number => {
    const instances = all.filter(({ nodeId }) => nodeId === id);
    return rankBy(
      instances.some((observed) => observed.state === 'healthy'),
      !isLeaving(state.nodes.get(id)),
      instances.some((observed) => observed.state !== 'stopping'),
    );
  };
  return nodeIds.reduce((best, id) => (rank(id) > rank(best) ? id : best));
}

/** A version for which a service needs room. */
interface Need {
  readonly version: ServiceVersion;
  readonly spec: TaskSpec;
  readonly amounts: Amounts;
}

/** The index of the desired version among a service's needs. */
const DESIRED = 0;

/** A node on which a service has places or instances. */
interface Site {
  readonly nodeId: NodeId;
  readonly node: NodeEntry | undefined;
  /** The places that the service has had on this node so far. */
  readonly before: ReplicaPlaces | undefined;
  readonly instances: readonly ObservedInstance[];
  /** For each Need, how many of the places on this node could hold that version. */
  readonly fitting: readonly number[];
  /** A place is `occupied` if it has an instance that is not stopping, and otherwise `vacant`. */
  readonly occupied: number;
  vacant: number;
}

const count = (all: readonly ObservedInstance[], ...states: ObservedInstance['state'][]): number =>
  all.filter(({ state }) => states.includes(state)).length;

/**
 * The places that a service should have, sorted by node. Each instance that has a node has a place
 * there. A place without an instance stays while a replica needs it. `added` asks for a new place
 * on each of these nodes. PERF: O(instances + places), and O(tasks) for each node whose room
 * changes.
 */
export function findPlaces(
  state: ClusterState,
  service: Service,
  added: readonly NodeId[] = [],
): ReplicaPlaces[] {
  if (service.isRemoving) return [];

  const all = observeAll(state, service.id);
  const needs = listNeeds(service, all);
  const sites = listSites(state, service, all, needs, added);
  dropSurplus(service, needs, sites);
  return sites.flatMap((site) => toPlaces(service, needs, site) ?? []);
}

/** The service's sites, sorted by node. They still have every vacant place that fits. */
function listSites(
  state: ClusterState,
  service: Service,
  all: readonly ObservedInstance[],
  needs: readonly Need[],
  added: readonly NodeId[],
): Site[] {
  const byNode = Map.groupBy(all, ({ nodeId }) => nodeId);
  const additions = Map.groupBy(added, (nodeId) => nodeId);
  const stored = new Map(service.places?.map((places) => [places.nodeId, places]));
  const nodeIds = [...new Set([...stored.keys(), ...byNode.keys(), ...added])]
    .filter((nodeId) => nodeId !== null)
    .sort();

  return nodeIds.map((nodeId) => {
    const instances = byNode.get(nodeId) ?? [];
    const site = { nodeId, node: state.nodes.get(nodeId), before: stored.get(nodeId), instances };
    const occupied = count(instances, 'starting', 'healthy', 'unhealthy', 'unknown');
    const storedOrAdded = (site.before?.replicas ?? 0) + (additions.get(nodeId)?.length ?? 0);
    const occupiedSoon = occupied + count(instances, 'pending');
    // These three may count the same replicas, so they are not added up.
    const wanted = Math.max(storedOrAdded, occupiedSoon, count(instances, 'failed'));

    const fitting = needs.map((need) =>
      belongsOn(state, service, site, need) ? countFitting(service, site, need, wanted) : 0,
    );
    const vacant = Math.max(0, Math.max(...fitting) - occupied);
    return { ...site, fitting, occupied, vacant };
  });
}

/** The desired version first, and then those that run, or to which the service may return. */
function listNeeds(service: Service, all: readonly ObservedInstance[]): Need[] {
  const numbers = new Set([
    service.version,
    getVersion(service).hold?.previous,
    service.stableVersion ?? findFallback(service)?.number,
    ...all.map(({ instance }) => instance.version),
  ]);
  return [...numbers]
    .filter((number) => typeof number === 'number')
    .map((number) => {
      const version = getVersion(service, number);
      const spec = toInstanceSpec(service, version);
      return { version, spec, amounts: toAmounts(spec) };
    });
}

/** Whether the version's data and constraints allow it on the node, whatever room the node has. */
function belongsOn(
  { volumes, settings }: ClusterState,
  service: Service,
  { nodeId, node }: Pick<Site, 'nodeId' | 'node'>,
  { version, spec }: Need,
): boolean {
  const { replicas } = version.settings;
  const dataNodeIds = getDataNodeIds(service, version).slice(0, replicas ?? 0);
  const areAllBoundToData = dataNodeIds.length === replicas;
  if (areAllBoundToData && !dataNodeIds.includes(nodeId)) return false;

  // Ignore volumes that will be created for this writer, because a writer gets its room first.
  const uses = spec.options.volumes.filter(
    ({ name, readOnly }) => volumes.byName.has(name) || readOnly || !settings.autoCreateVolumes,
  );
  const lacksVolume = uses.some(({ name }) => volumes.byName.get(name)?.nodeId !== nodeId);
  if (lacksVolume) return false;
  if (node !== undefined) return matches(node, spec);

  // A removed node may return, and a replica with data there waits for that.
  return uses.length > 0 || dataNodeIds.includes(nodeId);
}

/** How many instances of a version, up to `max`, fit on the node once its jobs have ended. */
function countFitting(
  service: Service,
  { node, before }: Pick<Site, 'node' | 'before'>,
  { amounts }: Need,
  max: number,
): number {
  const getOwnRoom = (resource: string): number => before?.room[resource] ?? 0;
  const inOwnRoom = countWithin(amounts, max, getOwnRoom);
  // A worker that stops declares no capacity, so only the service's former room can count.
  if (node === undefined || isLeaving(node)) return inOwnRoom;
  // PERF: if the former room is enough, and the node keeps no vacant room, skip the node's tasks.
  if (inOwnRoom === max && node.kept === null) return inOwnRoom;

  // The service can keep the room that it had, but cannot grow into room that is kept for others.
  const otherInstances = getInstanceLoad(node, service.id);
  return countWithin(amounts, max, (resource) => {
    const unused = getCapacity(node, resource) - getUsed(otherInstances, resource);
    const unclaimed = unused - sumKept(node, resource, 'room', service.id);
    return Math.min(unused, Math.max(getOwnRoom(resource), unclaimed));
  });
}

/** How many times, up to `max`, these amounts fit within the limit of every resource. */
function countWithin(
  amounts: Amounts,
  max: number,
  getLimit: (resource: string) => number,
): number {
  let times = max;
  for (const [resource, amount] of Object.entries(amounts))
    times = Math.min(times, Math.floor(getLimit(resource) / amount));
  return Math.max(0, times);
}

/** Gives up the vacant places that no replica needs. */
function dropSurplus(service: Service, needs: readonly Need[], sites: readonly Site[]): void {
  if (service.replicas === null) {
    // A global service needs one place on each node.
    for (const site of sites) site.vacant = site.occupied > 0 ? 0 : Math.min(site.vacant, 1);
    return;
  }
  if (service.replicas === 0) {
    for (const site of sites) site.vacant = 0;
    return;
  }

  const isUpdating = needs.length > 1 && isRollingOut(service);
  const versionReplicas = isUpdating
    ? needs.map(({ version }) => version.settings.replicas ?? 0)
    : [];
  const replicas = Math.max(service.replicas, ...versionReplicas);
  const surge = isUpdating ? service.update.maxSurge : 0;
  const spare = sites.some(hasFailingReplica) ? 1 : 0;
  const rank = (site: Site): number => rankSite(service, needs[DESIRED] as Need, site);

  const usable = sites.filter(suitsDesiredVersion);
  limitVacant(usable, replicas + surge + spare - countRunning(usable), rank);

  // Places on nodes that the desired version cannot use stay until their replicas run elsewhere,
  // and until no rollback can need them.
  const unusable = sites.filter((site) => !suitsDesiredVersion(site));
  limitVacant(unusable, replicas - countRunning(isUpdating ? unusable : sites), rank);
}

const suitsDesiredVersion = ({ node, fitting }: Site): boolean =>
  !isLeaving(node) && fitting[DESIRED] !== 0;

const hasFailingReplica = ({ instances }: Site): boolean =>
  instances.some((observed) => observed.state !== 'healthy' && keepsFailing(observed));

/** The instances that run, and do not have to leave their nodes. */
function countRunning(sites: readonly Site[]): number {
  let running = 0;
  for (const { node, instances } of sites) {
    if (!isLeaving(node)) running += count(instances, 'starting', 'healthy');
  }
  return running;
}

/** The higher its rank, the longer a site keeps its vacant places. */
function rankSite(
  service: Service,
  desired: Need,
  { nodeId, node, before, instances }: Site,
): number {
  const hasData = service.dataNodeIds.includes(nodeId);
  const ownsRoom = before !== undefined && before.awaited === undefined;
  const expectsInstance = count(instances, 'pending', 'failed') > 0;
  const isBeingVacated = count(instances, 'stopping') > 0;
  const hasRoomNow = node !== undefined && canPlace(node, desired.spec);
  return rankBy(hasData, ownsRoom, expectsInstance, !isBeingVacated, hasRoomNow);
}

/** Leaves these sites at most `max` vacant places in all. The highest ranks keep their places. */
function limitVacant(sites: readonly Site[], max: number, rank: (site: Site) => number): void {
  const bestFirst = sites.filter(({ vacant }) => vacant > 0).sort((a, b) => rank(b) - rank(a));
  let left = Math.max(0, max);
  for (const site of bestFirst) {
    site.vacant = Math.min(site.vacant, left);
    left -= site.vacant;
  }
}

/** What the service stores about a site, or null if no place is left there. */
function toPlaces({ id }: Service, needs: readonly Need[], site: Site): ReplicaPlaces | null {
  const { nodeId, instances, fitting, occupied, vacant } = site;
  const wanted = occupied + Math.max(vacant, count(instances, 'pending'));
  const possible = Math.min(wanted, Math.max(...fitting));
  // An occupied place stays even if its instance would no longer fit on the node.
  const replicas = Math.max(occupied, possible);
  if (replicas === 0) return null;

  // The room must be enough for whichever version will run here.
  const room = needs
    .map(({ amounts }, index) => scaleAmounts(amounts, Math.min(replicas, fitting[index] ?? 0)))
    .reduce((a, b) => maxAmounts(a, b), NO_AMOUNTS);

  const awaited = subtractAmounts(room, findOwnedRoom(id, site, room));
  return { nodeId, replicas, room, ...(hasAmounts(awaited) && { awaited }) };
}

/**
 * A service comes to own all of `room` once the part that its instances do not use is free. Until
 * then, the service owns only what it has owned before or is using.
 */
function findOwnedRoom(serviceId: string, { node, before }: Site, room: Amounts): Amounts {
  const ownedBefore = subtractAmounts(before?.room, before?.awaited);
  const needsMore = hasAmounts(subtractAmounts(room, ownedBefore));
  if (node === undefined || !needsMore) return ownedBefore;

  const used = sumInstances(node).get(serviceId);
  const getFree = (resource: string): number =>
    getCapacity(node, resource) -
    getUsed(node, resource) -
    sumKept(node, resource, 'free', serviceId);
  const unused = Object.entries(subtractAmounts(room, used));
  const isFree = unused.every(([resource, amount]) => amount <= getFree(resource));
  return isFree ? room : maxAmounts(ownedBefore, used);
}

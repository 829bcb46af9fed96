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

import type { NodeId } from '../../model/ids.js';
import type { TaskSpec } from '../../model/model.js';
import { groupBy } from '../../model/multimap.js';
import {
  type Amounts,
  hasAmounts,
  maxAmounts,
  NO_AMOUNTS,
  type ReplicaPlaces,
  scaleAmounts,
  subtractAmounts,
} from '../../model/places.js';
import {
  findFallback,
  getDataNodeIds,
  getVersion,
  isRollingOut,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../model/service.js';
import { canPlace, getCapacity, getUsed, matches, sumKept, toAmounts } from '../state/fit.js';
import { sumInstances } from '../state/kept-room.js';
import type { ClusterState, NodeEntry } from '../state/state.js';
import {
  findOpenNodes,
  getInstanceLoad,
  isLeaving,
  type ObservedInstance,
  observeAll,
} from './services.js';

/** A replica may move to another node once this many of its replacements have failed in a row. */
const MAX_RESTARTS_IN_PLACE = 2;

export const keepsFailing = ({ instance, state }: ObservedInstance): boolean =>
  instance.restarts >= MAX_RESTARTS_IN_PLACE + Number(state !== 'failed');

/**
 * The ready nodes on which the desired version has places, sorted. A held version gets its places
 * too. A surge that finds no room on these nodes may still start on another.
 */
export function findVersionNodes(state: ClusterState, service: Service): NodeId[] {
  const open = new Set(findOpenNodes(state, service, getVersion(service)).map(({ id }) => id));
  return (service.places ?? []).map(({ nodeId }) => nodeId).filter((id) => open.has(id));
}

/** The node of a service with one replica, or null. During a move, this is the node that serves. */
export function findReplicaNode(state: ClusterState, service: Service): NodeId | null {
  const nodeIds = (service.places ?? []).map(({ nodeId }) => nodeId);
  if (nodeIds.length < 2) return nodeIds[0] ?? null;

  const all = observeAll(state, service.id);
  const has = (id: NodeId, test: (each: ObservedInstance) => boolean): number =>
    Number(all.some((each) => each.nodeId === id && test(each)));
  const rank = (id: NodeId): number =>
    4 * has(id, (each) => each.state === 'healthy') +
    2 * Number(!isLeaving(state.nodes.get(id))) +
    has(id, (each) => each.state !== 'stopping');
  return nodeIds.reduce((a, b) => (rank(b) > rank(a) ? b : a));
}

/** A version for which a service needs room. */
interface Need {
  readonly version: ServiceVersion;
  readonly spec: TaskSpec;
  readonly amounts: Amounts;
}

/** A node on which a service has places or instances. */
interface Site {
  readonly nodeId: NodeId;
  readonly node: NodeEntry | undefined;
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
  const byNode = groupBy(all, (each) => each.nodeId);
  const additions = groupBy(added, (nodeId) => nodeId);
  const stored = new Map(service.places?.map((each) => [each.nodeId, each]));

  const nodeIds = [...new Set([...stored.keys(), ...byNode.keys(), ...added])];
  const sites = nodeIds
    .filter((nodeId) => nodeId !== null)
    .sort()
    .map((nodeId): Site => {
      const instances = byNode.get(nodeId) ?? [];
      const site = { nodeId, node: state.nodes.get(nodeId), before: stored.get(nodeId), instances };
      const occupied = count(instances, 'starting', 'healthy', 'unhealthy', 'unknown');
      const wanted = Math.max(
        (site.before?.replicas ?? 0) + (additions.get(nodeId)?.length ?? 0),
        occupied + count(instances, 'pending'),
        count(instances, 'failed'),
      );
      const fitting = needs.map((need) => countFitting(state, service, site, need, wanted));
      return { ...site, fitting, occupied, vacant: Math.max(occupied, ...fitting) - occupied };
    });

  dropSurplus(service, needs, sites);
  return sites.flatMap((site) => toPlaces(service, needs, site) ?? []);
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

/** How many instances, up to `max`, belong on the node and fit there once its jobs have ended. */
function countFitting(
  { volumes, settings }: ClusterState,
  service: Service,
  { nodeId, node, before }: Pick<Site, 'nodeId' | 'node' | 'before'>,
  { version, spec, amounts }: Need,
  max: number,
): number {
  const { replicas } = version.settings;
  const dataNodeIds = getDataNodeIds(service, version).slice(0, replicas ?? 0);
  if (dataNodeIds.length === replicas && !dataNodeIds.includes(nodeId)) return 0;

  // Ignore volumes that will be created for this writer, because a writer gets its room first.
  const uses = spec.options.volumes.filter(
    ({ name, readOnly }) => volumes.byName.has(name) || readOnly || !settings.autoCreateVolumes,
  );
  if (uses.some(({ name }) => volumes.byName.get(name)?.nodeId !== nodeId)) return 0;
  // A removed node may return, and a replica with data there waits for that.
  const hasData = uses.length > 0 || dataNodeIds.includes(nodeId);
  if (node === undefined ? !hasData : !matches(node, spec)) return 0;

  const countWithin = (getLimit: (key: string) => number): number =>
    Object.entries(amounts).reduce(
      (min, [key, amount]) => Math.min(min, Math.max(0, Math.floor(getLimit(key) / amount))),
      max,
    );
  const getOwn = (key: string): number => before?.room[key] ?? 0;
  const inOwnRoom = countWithin(getOwn);
  // A worker that stops declares no capacity.
  if (node === undefined || isLeaving(node) || (inOwnRoom === max && node.kept === null))
    return inOwnRoom;

  const others = getInstanceLoad(node, service.id);
  return countWithin((key) => {
    const left = getCapacity(node, key) - getUsed(others, key);
    return Math.min(left, Math.max(getOwn(key), left - sumKept(node, key, 'room', service.id)));
  });
}

/** Gives up the vacant places that no replica needs. */
function dropSurplus(service: Service, needs: readonly Need[], sites: readonly Site[]): void {
  if (service.replicas === null) {
    for (const site of sites) site.vacant = site.occupied > 0 ? 0 : Math.min(site.vacant, 1);
    return;
  }

  const isUpdating = needs.length > 1 && isRollingOut(service);
  const counts = isUpdating ? needs.map(({ version }) => version.settings.replicas ?? 0) : [];
  const replicas = service.replicas && Math.max(service.replicas, ...counts);

  const sum = (some: readonly Site[], get: (site: Site) => number): number =>
    some.reduce((total, site) => total + get(site), 0);
  const countRunning = ({ instances, node }: Site): number =>
    isLeaving(node) ? 0 : count(instances, 'starting', 'healthy');
  const rank = ({ nodeId, node, before, instances }: Site): number =>
    16 * Number(service.dataNodeIds.includes(nodeId)) +
    8 * Number(before !== undefined && before.awaited === undefined) +
    4 * Number(count(instances, 'pending', 'failed') > 0) +
    2 * Number(count(instances, 'stopping') === 0) +
    Number(node !== undefined && canPlace(node, (needs[0] as Need).spec));
  const keep = (some: readonly Site[], max: number): void => {
    let left = replicas && Math.max(0, max);
    for (const site of some.filter(({ vacant }) => vacant > 0).sort((a, b) => rank(b) - rank(a))) {
      site.vacant = Math.min(site.vacant, left);
      left -= site.vacant;
    }
  };

  const isUsable = ({ node, fitting }: Site): boolean => !isLeaving(node) && fitting[0] !== 0;
  const usable = sites.filter(isUsable);
  const others = sites.filter((site) => !isUsable(site));
  const isFailing = (each: ObservedInstance) => each.state !== 'healthy' && keepsFailing(each);
  const spare =
    (isUpdating ? service.update.maxSurge : 0) +
    Number(sites.some(({ instances }) => instances.some(isFailing)));

  keep(usable, replicas + spare - sum(usable, countRunning));
  // Places on nodes that the desired version cannot use stay until their replicas run elsewhere,
  // and until no rollback can need them.
  keep(others, replicas - sum(isUpdating ? others : sites, countRunning));
}

function toPlaces({ id }: Service, needs: readonly Need[], site: Site): ReplicaPlaces | null {
  const { nodeId, node, before, instances, fitting, occupied, vacant } = site;
  const wanted = occupied + Math.max(vacant, count(instances, 'pending'));
  const replicas = Math.max(occupied, Math.min(wanted, Math.max(...fitting)));
  if (replicas === 0) return null;

  const room = needs
    .map(({ amounts }, index) => scaleAmounts(amounts, Math.min(replicas, fitting[index] ?? 0)))
    .reduce((a, b) => maxAmounts(a, b), NO_AMOUNTS);

  let owned = subtractAmounts(before?.room, before?.awaited);
  if (node !== undefined && hasAmounts(subtractAmounts(room, owned))) {
    const used = sumInstances(node).get(id);
    const getFree = (key: string): number =>
      getCapacity(node, key) - getUsed(node, key) - sumKept(node, key, 'free', id);
    const isFree = Object.entries(subtractAmounts(room, used)).every(
      ([key, amount]) => amount <= getFree(key),
    );
    owned = isFree ? room : maxAmounts(owned, used);
  }

  const awaited = subtractAmounts(room, owned);
  return { nodeId, replicas, room, ...(hasAmounts(awaited) && { awaited }) };
}

/*
 * Spreads the instances of a service, so that one failure takes down as few of them as possible. A
 * *zone* is a value of the label that the service names in `spreadBy`, such as a rack. If rack A
 * has two instances and rack B has one, the next instance goes to the node in B with the fewest
 * instances. Nodes without the label share the zone ''.
 *
 * A *private dependency* is a service that an instance can reach only on its own node.
 */

import {
  isPlacedOn,
  listPrivateDependencies,
} from '../../cluster/queries/services/private-dependencies.ts';
import { findOpenNodes, getInstanceLoad } from '../../cluster/queries/services/services.ts';
import type { NodeLoad } from '../../cluster/state/entries.ts';
import {
  addUsage,
  canPlace,
  copyLoad,
  fitsLoad,
  getLabel,
} from '../../cluster/state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import {
  type Destination,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../model/service.ts';
import type { TaskSpec } from '../../model/task.ts';

/** The state, and what else the leader knows, for one pass over the services. */
export interface ServiceContext {
  readonly state: ClusterState;
  readonly nowMs: number;
  /** When the managers last returned from an outage, and when the cluster was last paused; or 0. */
  readonly outageEndedAt: number;
  readonly pausedAt: number;
  isConnected(nodeId: NodeId): boolean;
  /** Whether the disk that holds the node's volumes is nearly full. */
  hasLowDisk?(nodeId: NodeId): boolean;
  /** The loads of the nodes that this pass has chosen so far. */
  readonly loads: Map<NodeEntry, NodeLoad>;
}

/** Counts instances by zone and by node, and chooses the place of the next instance. */
export class Spread {
  readonly #context: ServiceContext;
  readonly #spec: TaskSpec;
  readonly #zoneLabel: string | null;
  readonly #byZone = new Map<string, number>();
  readonly #byNode = new Map<NodeId, number>();
  readonly #nodeIdsWithPlace: ReadonlySet<NodeId | null>;
  readonly #dependencies: readonly string[];
  /** The nodes that may get an instance, if they have room. */
  nodes: NodeEntry[];
  #feasibleZones: string[] | null = null;

  constructor(context: ServiceContext, service: Service, version: ServiceVersion) {
    this.#context = context;
    this.#spec = toInstanceSpec(service, version);
    this.#zoneLabel = service.spreadBy;
    this.#nodeIdsWithPlace = new Set(service.places?.map(({ nodeId }) => nodeId));
    this.#dependencies = listPrivateDependencies(context.state, service);
    this.nodes = findOpenNodes(context.state, service, version);
  }

  /** No instance is placed on these nodes from now on. */
  exclude(nodeIds: ReadonlySet<NodeId | null>): void {
    this.nodes = this.nodes.filter(({ id }) => !nodeIds.has(id));
  }

  /** The nodes on which an instance fits once ordinary tasks have ended. */
  get feasibleNodes(): NodeEntry[] {
    return this.nodes.filter((node) => canPlace(node, this.#spec, getInstanceLoad(node)));
  }

  get feasibleZones(): readonly string[] {
    this.#feasibleZones ??= [
      ...new Set(this.feasibleNodes.map(({ id }) => this.#zoneOf(id))),
    ].sort();
    return this.#feasibleZones;
  }

  /** Counts instances on a node, or instances that wait in `zone` if they have no node yet. */
  add(nodeId: NodeId | null, zone: string | null, count = 1): void {
    const name = nodeId === null ? (zone ?? '') : this.#zoneOf(nodeId);
    this.#byZone.set(name, (this.#byZone.get(name) ?? 0) + count);
    if (nodeId !== null) this.#byNode.set(nodeId, (this.#byNode.get(nodeId) ?? 0) + count);
  }

  /**
   * Returns a negative number if the first node is better. The better node has fewer instances in
   * its zone. Ties go to the node that lacks fewer private dependencies, then to the node with
   * fewer instances, and then to a node on which the service has a place.
   */
  compare(a: NodeId | null, b: NodeId | null): number {
    const inZone = (id: NodeId | null): number => this.#byZone.get(this.#zoneOf(id)) ?? 0;
    const onNode = (id: NodeId | null): number => (id === null ? 0 : (this.#byNode.get(id) ?? 0));
    const isNew = (id: NodeId | null): number => Number(!this.#nodeIdsWithPlace.has(id));
    return (
      inZone(a) - inZone(b) ||
      this.#countMissingDependencies(a) - this.#countMissingDependencies(b) ||
      onNode(a) - onNode(b) ||
      isNew(a) - isNew(b)
    );
  }

  /**
   * Returns the least crowded node that has room now, or null. A node in `avoided` is chosen only
   * if no other node has room.
   */
  findNode(avoided: ReadonlySet<NodeId | null>): NodeEntry | null {
    const { loads, isConnected } = this.#context;
    const usedShare = (node: NodeEntry): number =>
      (loads.get(node) ?? node).used.slots / node.capacity.slots;
    // A node that has all private dependencies is never avoided. One failure is no reason to move
    // away from dependencies without which the instance cannot work at all.
    const isAvoided = ({ id }: NodeEntry): boolean =>
      avoided.has(id) &&
      (this.#dependencies.length === 0 || this.#countMissingDependencies(id) > 0);
    const compare = (a: NodeEntry, b: NodeEntry): number =>
      Number(isAvoided(a)) - Number(isAvoided(b)) ||
      this.compare(a.id, b.id) ||
      usedShare(a) - usedShare(b) ||
      a.session - b.session;

    let best: NodeEntry | null = null;
    for (const node of this.nodes) {
      const isBetter: boolean = best === null || compare(node, best) < 0;
      if (!isBetter) continue;
      if (canPlace(node, this.#spec, loads.get(node)) && isConnected(node.id)) best = node;
    }
    return best;
  }

  /**
   * Whether the best node with room is in a zone that has fewer instances than the zone of
   * `nodeId`.
   */
  hasEmptierZone(nodeId: NodeId): boolean {
    const best = this.#zoneLabel === null ? null : this.findNode(new Set());
    const count = (id: NodeId): number => this.#byZone.get(this.#zoneOf(id)) ?? 0;
    return best !== null && count(best.id) < count(nodeId);
  }

  /** Places an instance. If no node has room, picks only the least crowded zone to wait in. */
  place(avoided: ReadonlySet<NodeId | null>): Destination {
    const node = this.findNode(avoided);
    if (node !== null) return this.#placeOn(node);

    const zone = this.#findEmptiestZone();
    this.add(null, zone);
    return { nodeId: null, zone };
  }

  #findEmptiestZone(): string | null {
    if (this.#zoneLabel === null || this.feasibleZones.length === 0) return null;

    const count = (zone: string): number => this.#byZone.get(zone) ?? 0;
    const emptiest = this.feasibleZones.reduce((best, zone) =>
      count(zone) < count(best) ? zone : best,
    );
    return emptiest === '' ? null : emptiest;
  }

  /**
   * Places an instance on one of `nodes`, which must not be empty. Even if no node has room, the
   * instance is pinned to a node and waits there. Otherwise the scheduler could put it beside
   * another writer.
   */
  pin(avoided: ReadonlySet<NodeId | null>): Destination {
    const node = this.findNode(avoided);
    if (node !== null) return this.#placeOn(node);

    const nodes = this.nodes.toSorted((a, b) => this.compare(a.id, b.id));
    const feasible = nodes.find((candidate) =>
      canPlace(candidate, this.#spec, getInstanceLoad(candidate)),
    );
    return this.#placeOn(feasible ?? (nodes[0] as NodeEntry));
  }

  #placeOn(node: NodeEntry): Destination {
    const load = copyLoad(node, this.#context.loads.get(node));
    addUsage(load, this.#spec, 1);
    this.#context.loads.set(node, load);
    this.add(node.id, null);
    return { nodeId: node.id, zone: null };
  }

  /** How many of the private dependencies the node lacks. */
  #countMissingDependencies(nodeId: NodeId | null): number {
    let count = 0;
    for (const id of this.#dependencies) {
      if (nodeId === null || !isPlacedOn(this.#context.state, id, nodeId)) count++;
    }
    return count;
  }

  #zoneOf(id: NodeId | null): string {
    const node = id === null ? undefined : this.#context.state.nodes.get(id);
    if (node === undefined || this.#zoneLabel === null) return '';
    return getLabel(node, this.#zoneLabel) ?? '';
  }
}

/**
 * Counts how many instances of `spec` fit beside the instances of other services, up to `max` in
 * total and `perNode` on each node. Ordinary tasks are ignored, because they will end. The counted
 * instances are added to `loads`.
 */
export function fitInstances(
  nodes: readonly NodeEntry[],
  spec: TaskSpec,
  loads: Map<NodeEntry, NodeLoad>,
  max: number,
  perNode = max,
): number {
  let count = 0;
  for (const node of nodes) {
    const load = loads.get(node) ?? getInstanceLoad(node);
    loads.set(node, load);
    for (let here = 0; here < perNode && count < max && fitsLoad(node, spec, load); here++) {
      addUsage(load, spec, 1);
      count++;
    }
  }
  return count;
}

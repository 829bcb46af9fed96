import { findOpenNodes, type ObservedInstance } from '../../cluster/queries/services.js';
import type { NodeLoad } from '../../cluster/state/entries.js';
import { addUsage, canPlace, copyLoad, fitsLoad, toAmounts } from '../../cluster/state/fit.js';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.js';
import type { NodeId } from '../../model/ids.js';
import type { TaskSpec } from '../../model/model.js';
import {
  hasAmounts,
  type ReplicaPlaces,
  scaleAmounts,
  subtractAmounts,
} from '../../model/places.js';
import {
  getDataNodeIds,
  listPortKinds,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../model/service.js';

/**
 * Tells on which nodes an instance of one version fits, either beside everything that is running
 * now, or after another instance has stopped. `free` and `take` let a planner try out stops and
 * starts without changing the state.
 */
export class Room {
  readonly #state: ClusterState;
  readonly #spec: TaskSpec;
  readonly nodes: ReadonlyMap<NodeId | null, NodeEntry>;
  /**
   * An instance on one of these nodes must be replaced on the same node. Null means that this holds
   * for all nodes, as it does for a global service.
   */
  readonly #fixedNodeIds: readonly (NodeId | null)[] | null;
  readonly #portNodeIds: ReadonlySet<NodeId | null>;
  /** The loads that `free` and `take` have changed. */
  readonly #loads = new Map<NodeEntry, NodeLoad>();
  /** A node with room, null if there is none, or undefined if that must be looked up. */
  #vacant: NodeEntry | null | undefined;

  constructor(state: ClusterState, service: Service, version: ServiceVersion) {
    const { replicas } = service;
    const dataNodeIds = getDataNodeIds(service, version);
    const isBound = replicas !== null && dataNodeIds.length >= Math.max(1, replicas);
    this.#state = state;
    this.#spec = toInstanceSpec(service, version);

    // A static port stays on its node through an update, if the version will fit there.
    const staysOn = ({ nodeId }: ReplicaPlaces): NodeId | [] =>
      listPortKinds(version.template).length > 0 && this.nodes.has(nodeId) ? nodeId : [];
    this.nodes = new Map(
      findOpenNodes(state, service, version)
        .filter(({ id }) => !isBound || dataNodeIds.includes(id))
        .map((node) => [node.id, node]),
    );
    this.#fixedNodeIds = replicas === null ? null : dataNodeIds;
    this.#portNodeIds = new Set(service.places?.flatMap(staysOn));
  }

  /** Whether an instance fits on this node, or on any node if `nodeId` is null. */
  fits(nodeId: NodeId | null): boolean {
    const node = nodeId === null ? this.#findVacant() : this.nodes.get(nodeId);
    return node != null && canPlace(node, this.#spec, this.#loads.get(node));
  }

  /**
   * Whether the replacement of this instance will fit, on any node that it may use, once this
   * instance has ended.
   */
  fitsInstead(each: ObservedInstance): boolean {
    const mayMove =
      this.#fixedNodeIds?.includes(each.nodeId) === false && !this.#portNodeIds.has(each.nodeId);
    return (mayMove && this.fits(null)) || this.fitsInPlaceOf(each);
  }

  /**
   * Whether the replacement of this instance will fit on the same node, once this instance has
   * ended.
   */
  fitsInPlaceOf(each: ObservedInstance): boolean {
    const node = this.nodes.get(each.nodeId);
    if (node === undefined) return false;
    const fits = node.kept !== null && this.isOwned(node.id) ? fitsLoad : canPlace;
    return fits(node, this.#spec, this.#without(node, each));
  }

  /** Whether the service's places on this node already have the room for this version. */
  isOwned(nodeId: NodeId): boolean {
    const places = this.#state.services.placesOn(nodeId).get(this.#spec.options.serviceId ?? '');
    if (places === undefined || !this.nodes.has(nodeId)) return false;
    const needed = scaleAmounts(toAmounts(this.#spec), places.replicas);
    return !hasAmounts(subtractAmounts(needed, subtractAmounts(places.room, places.awaited)));
  }

  /** Assumes from now on that this instance has ended, so that its room counts as free. */
  free(each: ObservedInstance): void {
    const node = this.nodes.get(each.nodeId);
    if (node === undefined) return;
    this.#loads.set(node, this.#without(node, each));
    if (this.#vacant === null && this.fits(node.id)) this.#vacant = node;
  }

  /**
   * Sets room aside for one instance, unless instances are tied to their nodes. Returns whether
   * room was set aside.
   */
  take(nodeId: NodeId | null = null): boolean {
    if (this.#fixedNodeIds?.length !== 0) return false;
    const node = this.nodes.get(nodeId) ?? this.#findVacant();
    if (node === null) return false;

    const load = copyLoad(node, this.#loads.get(node));
    addUsage(load, this.#spec, 1);
    this.#loads.set(node, load);
    this.#vacant = undefined;
    return true;
  }

  #findVacant(): NodeEntry | null {
    if (this.#vacant === undefined)
      this.#vacant = [...this.nodes.values()].find(({ id }) => this.fits(id)) ?? null;
    return this.#vacant;
  }

  #without(node: NodeEntry, { instance }: ObservedInstance): NodeLoad {
    const load = copyLoad(node, this.#loads.get(node));
    const task = node.assigned.get(instance.id);
    if (task !== undefined) addUsage(load, task.schedulingClass, -1);
    return load;
  }
}

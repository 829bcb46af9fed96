/*
 * Tells where an instance of one version has *room*: enough free CPU, memory, slots and devices.
 *
 * Suppose that an update may stop two old instances, but the new version needs more memory, and
 * only one replacement would fit. Stopping both would lose a replica. So the planner tries each
 * replacement out before it stops anything:
 *
 *     room.fitsReplacementOf(first)    // true
 *     room.assumeEnded(first)
 *     room.assumeStart()
 *     room.fitsReplacementOf(second)   // false, so the second instance keeps running
 *
 * These assumptions change only this object's copies of the nodes' loads, and never the state.
 */

import { findOpenNodes, type ObservedInstance } from '../../cluster/queries/services/services.ts';
import type { NodeLoad } from '../../cluster/state/entries.ts';
import {
  addUsage,
  canPlace,
  copyLoad,
  fitsLoad,
  toAmounts,
} from '../../cluster/state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import {
  getDataNodeIds,
  listPortKinds,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../model/service.ts';
import { hasAmounts, scaleAmounts, subtractAmounts } from '../../model/services/replica-places.ts';
import type { TaskSpec } from '../../model/task.ts';

export const hasStaticPort = ({ template }: ServiceVersion): boolean =>
  listPortKinds(template).length > 0;

export class Room {
  /** The nodes that the version may use, whether or not they have room now. */
  readonly nodes: ReadonlyMap<NodeId, NodeEntry>;
  readonly #state: ClusterState;
  readonly #serviceId: string;
  readonly #spec: TaskSpec;
  readonly #isGlobal: boolean;
  /** The nodes on which replicas have written data, which cannot move. */
  readonly #dataNodeIds: readonly NodeId[];
  /** The nodes on which the service holds a static port, and will keep it through an update. */
  readonly #portNodeIds = new Set<NodeId>();
  /** The loads of the nodes on which an end or a start has been assumed. */
  readonly #assumedLoads = new Map<NodeEntry, NodeLoad>();
  /** PERF: caches the search for a node with room, which is O(nodes). */
  #nodeWithRoom: NodeEntry | 'none' | 'notSearched' = 'notSearched';

  constructor(state: ClusterState, service: Service, version: ServiceVersion) {
    const { replicas, places = [] } = service;
    const dataNodeIds = getDataNodeIds(service, version);
    this.#state = state;
    this.#serviceId = service.id;
    this.#spec = toInstanceSpec(service, version);
    this.#isGlobal = replicas === null;
    this.#dataNodeIds = dataNodeIds;

    let nodes = findOpenNodes(state, service, version);
    const allReplicasHaveData = replicas !== null && dataNodeIds.length >= Math.max(1, replicas);
    if (allReplicasHaveData) nodes = nodes.filter(({ id }) => dataNodeIds.includes(id));
    this.nodes = new Map(nodes.map((node) => [node.id, node]));

    if (hasStaticPort(version)) {
      for (const { nodeId } of places) {
        if (this.nodes.has(nodeId)) this.#portNodeIds.add(nodeId);
      }
    }
  }

  /** Whether one more instance fits on this node, beside everything that is running there. */
  fitsOn(nodeId: NodeId): boolean {
    const node = this.nodes.get(nodeId);
    return node !== undefined && canPlace(node, this.#spec, this.#assumedLoads.get(node));
  }

  fitsAnywhere(): boolean {
    const node = this.#findNodeWithRoom();
    return node !== undefined && this.fitsOn(node.id);
  }

  /** Whether a replacement will fit on any node that it may use, once `old` has ended. */
  fitsReplacementOf(old: ObservedInstance): boolean {
    if (this.#isTiedToNode(old)) return this.fitsInPlaceOf(old);
    return this.fitsAnywhere() || this.fitsInPlaceOf(old);
  }

  /** Whether a replacement will fit on the node of `old`, once `old` has ended. */
  fitsInPlaceOf(old: ObservedInstance): boolean {
    const node = this.#getNode(old.nodeId);
    if (node === undefined) return false;

    // A node keeps room free for the replicas that belong on it, and `canPlace` respects that. If
    // this service's own share is large enough, only the node's real load matters (`fitsLoad`).
    const load = this.#getLoadWithout(node, old);
    const usesOwnShare = node.kept !== null && this.isReservedOn(node.id);
    return usesOwnShare ? fitsLoad(node, this.#spec, load) : canPlace(node, this.#spec, load);
  }

  /**
   * Whether the node reserves enough room to run all the service's replicas there at this version.
   */
  isReservedOn(nodeId: NodeId): boolean {
    const places = this.#state.services.placesOn(nodeId).get(this.#serviceId);
    if (places === undefined || !this.nodes.has(nodeId)) return false;

    const needed = scaleAmounts(toAmounts(this.#spec), places.replicas);
    // The awaited part of the reserved room is still occupied by other tasks.
    const usable = subtractAmounts(places.room, places.awaited);
    const missing = subtractAmounts(needed, usable);
    return !hasAmounts(missing);
  }

  /** Counts the room of this instance as free from now on. */
  assumeEnded(old: ObservedInstance): void {
    const node = this.#getNode(old.nodeId);
    if (node === undefined) return;

    this.#assumedLoads.set(node, this.#getLoadWithout(node, old));
    if (this.#nodeWithRoom === 'none' && this.fitsOn(node.id)) this.#nodeWithRoom = node;
  }

  /**
   * Counts the room of one new instance as used, on the given node or else on any node with room.
   * Returns whether it has counted anything.
   */
  assumeStart(nodeId: NodeId | null = null): boolean {
    // Instances that each have a node of their own do not compete for room.
    const hasNodePerInstance = this.#isGlobal || this.#dataNodeIds.length > 0;
    if (hasNodePerInstance) return false;

    const node = this.#getNode(nodeId) ?? this.#findNodeWithRoom();
    if (node === undefined) return false;

    const load = copyLoad(node, this.#assumedLoads.get(node));
    addUsage(load, this.#spec, 1);
    this.#assumedLoads.set(node, load);
    this.#nodeWithRoom = 'notSearched';
    return true;
  }

  /** Whether the instance's replacement must run on the same node. */
  #isTiedToNode({ nodeId }: ObservedInstance): boolean {
    if (this.#isGlobal) return true;
    if (nodeId === null) return false;
    return this.#dataNodeIds.includes(nodeId) || this.#portNodeIds.has(nodeId);
  }

  #getNode(nodeId: NodeId | null): NodeEntry | undefined {
    return nodeId === null ? undefined : this.nodes.get(nodeId);
  }

  #findNodeWithRoom(): NodeEntry | undefined {
    if (this.#nodeWithRoom === 'notSearched')
      this.#nodeWithRoom = [...this.nodes.values()].find(({ id }) => this.fitsOn(id)) ?? 'none';
    return this.#nodeWithRoom === 'none' ? undefined : this.#nodeWithRoom;
  }

  #getLoadWithout(node: NodeEntry, { instance }: ObservedInstance): NodeLoad {
    const load = copyLoad(node, this.#assumedLoads.get(node));
    const task = node.assigned.get(instance.id);
    if (task !== undefined) addUsage(load, task.schedulingClass, -1);
    return load;
  }
}

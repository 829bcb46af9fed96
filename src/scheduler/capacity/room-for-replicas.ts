/*
 * Lets a replica that is waiting for room on one node take the room that becomes free on another
 * node first. The room that a node reserves for a replica is the replica's *place*, and the part of
 * it that other tasks still occupy is *awaited* (docs/decisions/services.md#places).
 *
 * This file only keeps other tasks out of the free room, with a *firm* reservation, which no task
 * may use whatever its priority. The planner of services then moves the place (`moveWaitingPlace`).
 */

import { findMissingFlag, isLeaving } from '../../cluster/queries/services/services.ts';
import type { NodeLoad } from '../../cluster/state/entries.ts';
import { addLoad, canPlace, copyLoad } from '../../cluster/state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.ts';
import { getVersion, isSingleWriter, type Service, toInstanceSpec } from '../../model/service.ts';
import { NO_VOLUMES, type TaskSpec } from '../../model/task.ts';
import { withOptions } from '../../model/tasks/spec.ts';
import { volumesOf } from '../../model/volume.ts';
import { type FirmReservations, withReserved } from './firm-reservations.ts';

/**
 * If a replica does not take the room that is offered to it, the reservation ends after this long.
 */
const OFFER_MS = 3000;

/**
 * Returns the spec of the service's *unbound* replica, or null if there is none. An unbound replica
 * is waiting for room on one particular node, but has no data there yet, so it could still move.
 * Other replicas wait as pending instances, which the scheduler may put on any node.
 */
export function findUnboundReplica(state: ClusterState, service: Service): TaskSpec | null {
  const { id, places = [], dataNodeIds, replicas } = service;
  const waiting = places.filter(({ awaited, nodeId }) => awaited && !dataNodeIds.includes(nodeId));
  // With `replicas: null`, the service runs on every matching node, so nothing can move.
  if (waiting.length === 0 || replicas === null) return null;

  const version = getVersion(service);
  const volumes = volumesOf(version.template.task);
  // A volume that already exists ties the replica to that volume's node.
  if (volumes.some(({ name }) => state.volumes.byName.has(name))) return null;
  const waitsOnOneNode =
    volumes.length > 0 || isSingleWriter(version) || version.template.task.exclusive;
  if (!waitsOnOneNode) return null;

  const nodeIdsInUse = [...state.services.instancesOf(id).keys()].map(
    (instanceId) => state.tasks.get(instanceId)?.status.nodeId,
  );
  // A place does not move away from a node on which the service already has an instance.
  if (waiting.every(({ nodeId }) => nodeIdsInUse.includes(nodeId))) return null;
  // The volumes do not exist yet, so `canPlace` would reject every node if the spec named them.
  return withOptions(toInstanceSpec(service, version), { volumes: NO_VOLUMES });
}

/** Whether an unbound replica could move its place to this node, and have its room immediately. */
export const hasRoomInstead = (
  { services }: ClusterState,
  node: NodeEntry,
  spec: TaskSpec,
  load: NodeLoad = node,
): boolean =>
  canPlace(node, spec, load) &&
  !services.placesOn(node.id).has(spec.options.serviceId ?? '') &&
  !services.findPortHolder(node.id, spec) &&
  !isLeaving(node) &&
  findMissingFlag(node, spec) === null;

/**
 * Suppose that an unbound replica is waiting for jobs to end on node A, and enough room becomes
 * free on node B first. A backlog of jobs would take that room at once. So the room is *offered* to
 * the replica: it is reserved until the replica's place has moved to B.
 */
export class Offers {
  readonly #state: ClusterState;
  readonly #firm: FirmReservations;
  /** The unbound replicas, or null if they must be looked up again because places have changed. */
  #replicas: TaskSpec[] | null = null;
  /**
   * The services to which each node's room was last offered, and when that offer ends. An offer
   * that was not taken is not repeated for the same services.
   */
  readonly #offers = new Map<NodeEntry, { readonly to: string; readonly until: number }>();

  constructor(state: ClusterState, firm: FirmReservations) {
    this.#firm = firm;
    this.#state = state;
  }

  /**
   * Whether an unbound replica is waiting. Also true if that is unknown because places have
   * changed.
   */
  get hasReplicas(): boolean {
    return this.#replicas?.length !== 0;
  }

  placesChanged(): void {
    this.#replicas = null;
  }

  /**
   * Releases the node's offered room, and reserves it again for the replicas that still fit.
   * `inFlight` is the load of the batches that are not yet applied. PERF: O(waiting replicas), and
   * O(services) after a change.
   */
  update(node: NodeEntry, inFlight: NodeLoad | null, nowMs: number): void {
    const state = this.#state;
    const firm = this.#firm;
    for (const reservation of firm.on(node)) {
      if (reservation.reason === 'offer') firm.release(reservation);
    }

    const replicas = this.#getReplicas();
    if (replicas.length === 0) return;

    const load = withReserved(copyLoad(node), firm.on(node));
    if (inFlight !== null) addLoad(load, inFlight);
    const fitting = replicas.filter((spec) => hasRoomInstead(state, node, spec, load));
    if (fitting.length === 0) {
      // An offer that has expired is remembered, so that it is not made again.
      if (this.#hasOpenOffer(node, nowMs)) this.#offers.delete(node);
      return;
    }

    // `to` identifies the set of services. Only a different set begins a new offer.
    const to = fitting.map(({ options }) => options.serviceId).join();
    if (this.#offers.get(node)?.to !== to) this.#offers.set(node, { to, until: nowMs + OFFER_MS });
    if (!this.#hasOpenOffer(node, nowMs)) return;
    for (const spec of fitting) firm.add('offer', node, spec);
  }

  #hasOpenOffer(node: NodeEntry, nowMs: number): boolean {
    return nowMs < (this.#offers.get(node)?.until ?? 0);
  }

  #getReplicas(): TaskSpec[] {
    if (this.#replicas === null) {
      const services = [...this.#state.services.byId.values()];
      this.#replicas = services.flatMap(
        (service) => findUnboundReplica(this.#state, service) ?? [],
      );
      if (this.#replicas.length === 0) this.#offers.clear();
    }
    return this.#replicas;
  }
}

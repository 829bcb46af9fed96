/*
 * Lets a replica that is waiting for room on one node take the room that becomes free on another
 * node first (docs/decisions/services.md#places).
 */
import { findMissingFlag, isLeaving } from '../../cluster/queries/services.js';
import type { NodeLoad } from '../../cluster/state/entries.js';
import { addLoad, canPlace, copyLoad } from '../../cluster/state/fit.js';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.js';
import { NO_VOLUMES, type TaskSpec } from '../../model/model.js';
import { getVersion, isSingleWriter, type Service, toInstanceSpec } from '../../model/service.js';
import { withOptions } from '../../model/spec.js';
import { volumesOf } from '../../model/volume.js';
import { type FirmReservations, withReserved } from './firm-reservations.js';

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
  if (waiting.length === 0 || replicas === null) return null;

  const version = getVersion(service);
  const uses = volumesOf(version.template.task);
  if (uses.some(({ name }) => state.volumes.byName.has(name))) return null;
  if (uses.length === 0 && !isSingleWriter(version) && !version.template.task.exclusive)
    return null;

  const used = [...state.services.instancesOf(id).keys()].map(
    (each) => state.tasks.get(each)?.status.nodeId,
  );
  if (waiting.every(({ nodeId }) => used.includes(nodeId))) return null;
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

  /** Makes and ends the node's offers. PERF: O(waiting replicas), and O(services) after a change. */
  update(node: NodeEntry, inFlight: NodeLoad | null, nowMs: number): void {
    const state = this.#state;
    const firm = this.#firm;
    for (const each of firm.on(node)) if (each.reason === 'offer') firm.release(each);

    if (this.#replicas === null) {
      const services = [...state.services.byId.values()];
      this.#replicas = services.flatMap((each) => findUnboundReplica(state, each) ?? []);
      if (this.#replicas.length === 0) this.#offers.clear();
    }
    if (this.#replicas.length === 0) return;

    const load = withReserved(copyLoad(node), firm.on(node));
    if (inFlight !== null) addLoad(load, inFlight);
    const fitting = this.#replicas.filter((spec) => hasRoomInstead(state, node, spec, load));
    const to = fitting.map(({ options }) => options.serviceId).join();

    const isOpen = (): boolean => nowMs < (this.#offers.get(node)?.until ?? 0);
    if (to === '' && isOpen()) this.#offers.delete(node);
    if (to !== '' && this.#offers.get(node)?.to !== to)
      this.#offers.set(node, { to, until: nowMs + OFFER_MS });
    if (isOpen()) for (const spec of fitting) firm.add('offer', node, spec);
  }
}

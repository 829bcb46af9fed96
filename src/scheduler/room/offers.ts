/* The first room for replicas that collect theirs on one node (docs/decisions/services.md#places). */
import { findMissingFlag, isLeaving } from '../../cluster/queries/services.js';
import type { NodeLoad } from '../../cluster/state/entries.js';
import { addLoad, canPlace, copyLoad } from '../../cluster/state/fit.js';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.js';
import { NO_VOLUMES, type TaskSpec } from '../../model/model.js';
import { getVersion, isSingleWriter, type Service, toInstanceSpec } from '../../model/service.js';
import { withOptions } from '../../model/spec.js';
import { volumesOf } from '../../model/volume.js';
import { type FirmReservations, withReserved } from './firm-reservations.js';

/** How long room is reserved for a replica that does not take it. */
const OFFER_MS = 3000;

/**
 * What a replica needs that waits for room on one node, but has no data there yet; or null. Other
 * replicas wait as pending instances, which the scheduler may put on any node.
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

/** Whether such a replica could have its place on this node instead, without a wait. */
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

/** Reserves the room that a node has for such a replica, until its place has moved there. */
export class Offers {
  readonly #state: ClusterState;
  readonly #firm: FirmReservations;
  /** null after a change of places. */
  #replicas: TaskSpec[] | null = null;
  /** The end of each node's last offer. One that was not taken is not repeated for those services. */
  readonly #offers = new Map<NodeEntry, { readonly to: string; readonly until: number }>();

  constructor(state: ClusterState, firm: FirmReservations) {
    this.#firm = firm;
    this.#state = state;
  }

  /** Whether such a replica waits, or may wait since places have changed. */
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

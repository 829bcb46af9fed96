/*
 * The services and their instances in memory (model/service.ts). The *places* of the services,
 * which reserve room for their replicas (model/services/replica-places.ts), are also indexed by
 * node.
 */

import type { NodeId, TaskId } from '../../../model/ids.ts';
import type { Instance, Service } from '../../../model/service.ts';
import { isGoingBack, isRollingOut, parsePortKind } from '../../../model/service.ts';
import { DEVICE_PREFIX, type ReplicaPlaces } from '../../../model/services/replica-places.ts';
import type { TaskSpec } from '../../../model/task.ts';

/** The size of an instance, including its status, whose size the API bounds. */
const INSTANCE_BYTES = 2048;
const SERVICE_BYTES = 2048;
const NO_PLACES: ReadonlyMap<string, ReplicaPlaces> = new Map();
const NO_INSTANCES: ReadonlyMap<TaskId, Instance> = new Map();

/** What a service, or a part of one, counts towards the limit of the state. */
export const serviceBytes = (value: object): number =>
  SERVICE_BYTES + 2 * JSON.stringify(value).length;

function hasUnprovenWorkers(service: Service): boolean {
  const { probation, stableVersion, update, replicas } = service;
  if (probation === undefined || probation.version === stableVersion) return false;
  return isRollingOut(service) && update.probation !== false && replicas !== 0;
}

function isReturningWorker(service: Service): boolean {
  const { application, rollout, route, update, version, stableVersion } = service;
  if (!isGoingBack(service) || version === stableVersion) return false;

  // An instance with a route would keep serving requests with the outgoing version.
  const runsOnlyHandlers = rollout.previousHandlers !== undefined && !route;
  return Boolean(application) && runsOnlyHandlers && update.probation !== false;
}

/** All services and their instances. The objects are immutable: a change replaces them. */
export class Services {
  readonly byId = new Map<string, Service>();
  readonly instances = new Map<TaskId, Instance>();
  /**
   * The services in a rollout that may have workers of an unproven version
   * (model/services/probation.ts).
   */
  readonly onProbation = new Map<string, Service>();
  /**
   * The services in a rollback that may keep a worker on standby
   * (queries/services/standby-workers.ts).
   */
  readonly returningWorkers = new Map<string, Service>();
  readonly #byService = new Map<string, Map<TaskId, Instance>>();
  /** The node of each application with `singleNode`, or null until one is chosen. */
  readonly applicationNodes = new Map<string, NodeId | null>();
  readonly #placesByNode = new Map<NodeId, Map<string, ReplicaPlaces>>();
  readonly #sizes = new Map<string, number>();
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<string, Service | null>();
  readonly dirtyInstances = new Map<TaskId, Instance | null>();
  #serviceBytes = 0;
  /** Caches the result of `listStaticPorts`. It is null after a change. */
  #staticPorts: readonly number[] | null = null;
  #changeCount = 0;

  /**
   * Grows with each change of a service or instance. It is not stored, so `apply` must not read it.
   */
  get changeCount(): number {
    return this.#changeCount;
  }

  get bytes(): number {
    return this.#serviceBytes + this.instances.size * INSTANCE_BYTES;
  }

  /** A service's instances. Their order differs after a restart, so no outcome may depend on it. */
  instancesOf(id: string): ReadonlyMap<TaskId, Instance> {
    return this.#byService.get(id) ?? NO_INSTANCES;
  }

  /** The places on a node, by service. No outcome may depend on their order. */
  placesOn(nodeId: NodeId): ReadonlyMap<string, ReplicaPlaces> {
    return this.#placesByNode.get(nodeId) ?? NO_PLACES;
  }

  /** Another service whose place on the node has a static port of this instance, or null. */
  findPortHolder(nodeId: NodeId, { options }: TaskSpec): [holder: Service, kind: string] | null {
    // A static port is requested as a kind of device.
    for (const kind in options.devices) {
      const isPort = parsePortKind(kind) !== null;
      if (!isPort) continue;

      for (const [id, { room }] of this.placesOn(nodeId)) {
        const holdsPort = `${DEVICE_PREFIX}${kind}` in room;
        if (holdsPort && id !== options.serviceId) return [this.byId.get(id) as Service, kind];
      }
    }
    return null;
  }

  /** The static ports of all versions of all services, sorted. */
  listStaticPorts(): readonly number[] {
    if (this.#staticPorts !== null) return this.#staticPorts;

    const versions = [...this.byId.values()].flatMap((service) => service.versions);
    const ports = versions.flatMap(({ template }) => template.ports);
    const numbers = new Set(ports.flatMap((port) => port.static ?? []));
    this.#staticPorts = [...numbers].sort((a, b) => a - b);
    return this.#staticPorts;
  }

  #indexPlaces(id: string, places: Service['places']): void {
    const before = this.byId.get(id)?.places;
    if (before === places) return;
    for (const { nodeId } of before ?? []) {
      this.#placesByNode.get(nodeId)?.delete(id);
      if (this.placesOn(nodeId).size === 0) this.#placesByNode.delete(nodeId);
    }
    for (const place of places ?? [])
      this.#placesByNode.getOrInsertComputed(place.nodeId, () => new Map()).set(id, place);
  }

  /**
   * Only `putWithPlaces` may change a service's places, because it also updates the nodes' kept
   * room.
   */
  put(service: Service): void {
    this.#indexPlaces(service.id, service.places);
    // `applicationNodeId` is undefined unless the service's application has `singleNode`.
    const { application = '', applicationNodeId } = service;
    if (applicationNodeId === undefined) this.applicationNodes.delete(application);
    else this.applicationNodes.set(application, applicationNodeId);
    if (this.byId.get(service.id)?.versions !== service.versions) this.#staticPorts = null;

    const bytes = serviceBytes(service);
    this.#serviceBytes += bytes - (this.#sizes.get(service.id) ?? 0);
    this.#sizes.set(service.id, bytes);
    this.byId.set(service.id, service);
    if (hasUnprovenWorkers(service)) this.onProbation.set(service.id, service);
    else this.onProbation.delete(service.id);
    if (isReturningWorker(service)) this.returningWorkers.set(service.id, service);
    else this.returningWorkers.delete(service.id);
    this.dirty.set(service.id, service);
    this.#changeCount++;
  }

  remove(id: string): void {
    this.#indexPlaces(id, []);
    this.#staticPorts = null;
    this.#serviceBytes -= this.#sizes.get(id) ?? 0;
    this.#sizes.delete(id);
    const { application = '' } = this.byId.get(id) ?? {};
    this.byId.delete(id);
    this.onProbation.delete(id);
    this.returningWorkers.delete(id);

    const hasSiblings = [...this.byId.values()].some((other) => other.application === application);
    if (!hasSiblings) this.applicationNodes.delete(application);
    this.dirty.set(id, null);
    this.#changeCount++;
  }

  putInstance(instance: Instance): void {
    const { id, serviceId } = instance;
    this.#byService.getOrInsertComputed(serviceId, () => new Map()).set(id, instance);
    this.instances.set(id, instance);
    this.dirtyInstances.set(id, instance);
    this.#changeCount++;
  }

  removeInstance({ id, serviceId }: Instance): void {
    const siblings = this.#byService.get(serviceId);
    siblings?.delete(id);
    if (siblings?.size === 0) this.#byService.delete(serviceId);
    this.instances.delete(id);
    this.dirtyInstances.set(id, null);
    this.#changeCount++;
  }
}

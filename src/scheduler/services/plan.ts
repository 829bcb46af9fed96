import { hasOutdatedReference } from '../../cluster/queries/addresses.js';
import { listUncheckedNodes } from '../../cluster/queries/preflights.js';
import {
  awaitsAdoption,
  getRestartTime,
  isAvailable,
  isLeaving,
  type ObservedInstance,
  observeAll,
} from '../../cluster/queries/services.js';
import { findAwaitedMember } from '../../cluster/queries/update-groups.js';
import { ALL_SERVICES } from '../../cluster/state/queues/paused.js';
import type { ClusterState, TaskEntry } from '../../cluster/state/state.js';
import { hasRoomForInstance } from '../../cluster/state/usage.js';
import type { NodeId, TaskId } from '../../model/ids.js';
import type { TaskSpec } from '../../model/model.js';
import {
  findFallback,
  getVersion,
  type InstancePlacement,
  isSingleWriter,
  type Service,
  type ServiceChange,
  type ServiceVersion,
  toInstanceSpec,
  withoutSurge,
} from '../../model/service.js';
import { volumesOf } from '../../model/volume.js';
import { Room } from './room.js';
import type { ServiceContext } from './spread.js';

/**
 * These limit the size of one change. Starts are also limited by the number of nodes, because each
 * start needs a look at every node.
 */
export const MAX_CHANGES = 256;
const MAX_NODE_VISITS = 50_000;
export const getMaxStarts = ({ nodes }: ClusterState): number =>
  Math.min(MAX_CHANGES, Math.ceil(MAX_NODE_VISITS / nodes.size));
/**
 * After an outage of the managers, instances that a proxy may know are not stopped for this long.
 * After errors, Traefik does not poll for up to 21 s, so it would not notice that an instance is no
 * longer listed.
 */
const HOLD_AFTER_OUTAGE_MS = 30_000;
/** An instance that has been pending for this long is assumed to lack room. */
export const PATIENCE_MS = 5000;

/**
 * Collects one change of a service while the change is being planned, and holds the facts that the
 * planning rules need.
 */
export class Plan {
  readonly context: ServiceContext;
  readonly service: Service;
  /**
   * Whether a newer version is held at its gate. If so, no healthy instance is stopped for an
   * update.
   */
  readonly isAtGate: boolean;
  readonly version: ServiceVersion;
  readonly spec: TaskSpec;
  /** All instances of the service, except for those in `silent`. */
  readonly all: readonly ObservedInstance[];
  /**
   * The instances on lost nodes. An instance of a replicated single writer is not included, because
   * it keeps its place and is not replaced elsewhere.
   */
  readonly silent: readonly ObservedInstance[];
  /** The version that replaces lost instances while the desired version has no room, or null. */
  readonly fallback: ServiceVersion | null;
  /**
   * Whether the desired version, or any version that still has an instance, has a single-writer
   * mount. If so, there is no surge, and no instance starts on a node that has another instance.
   */
  readonly isSingleWriter: boolean;
  readonly update: Service['update'];
  readonly maxStarts: number;
  readonly stops = new Map<ObservedInstance, ServiceChange['stop'][number]>();
  readonly forgotten = new Set<TaskId>();
  readonly starts: InstancePlacement[] = [];
  /** How many instances must stay healthy, provided that so many are healthy now. */
  minHealthy = 0;
  #isUnchecked: boolean | undefined;
  readonly #rooms = new Map<ServiceVersion, Room>();

  constructor(context: ServiceContext, service: Service, isAtGate = false) {
    const { state } = context;
    this.context = context;
    this.service = service;
    this.isAtGate = isAtGate;
    this.version = getVersion(service);
    this.spec = toInstanceSpec(service, this.version);

    const observed = observeAll(state, service.id);
    const isSilent = (each: ObservedInstance): boolean =>
      each.state === 'unknown' && !(service.replicas && isSingleWriter(this.versionOf(each)));
    this.all = observed.filter((each) => !isSilent(each));
    this.silent = observed.filter(isSilent);
    this.fallback = service.isRemoving ? null : findFallback(service);

    const live = this.live();
    this.isSingleWriter =
      isSingleWriter(this.version) || live.some((each) => isSingleWriter(this.versionOf(each)));
    const update = this.isSingleWriter ? withoutSurge(service.update) : service.update;

    // If an update has made room for itself by stopping instances first, its rollback may need to
    // do the same, even though the old version has `maxUnavailable` 0.
    const mustGiveWay =
      update.maxUnavailable === 0 &&
      live.some((each) => this.lacksRoom(each)) &&
      live.some(
        (each) =>
          each.instance.version > service.version &&
          this.versionOf(each).settings.update.maxUnavailable > 0,
      );
    this.update = mustGiveWay ? { ...update, maxUnavailable: 1 } : update;

    this.maxStarts = hasRoomForInstance(state, this.spec) ? getMaxStarts(state) : 0;
  }

  /** The room for a version before this change. PERF: the first call is O(nodes). */
  room(version = this.version): Room {
    const room = this.#rooms.get(version) ?? new Room(this.context.state, this.service, version);
    this.#rooms.set(version, room);
    return room;
  }

  /** Whether the desired version, or else the fallback, fits once this instance has ended. */
  isReplaceable(each: ObservedInstance): boolean {
    return [this.version, this.fallback].some(
      (version) => version !== null && this.room(version).fitsInstead(each),
    );
  }

  /**
   * Adds the stop of an instance to the change. Shortly after an outage, this does nothing if a
   * proxy may have listed the instance since before the outage (HOLD_AFTER_OUTAGE_MS).
   */
  stop(each: ObservedInstance, reason: string, isFailure = false): void {
    if (this.stops.has(each) || this.stops.size >= 2 * MAX_CHANGES) return;

    const { id, status, createdAt } = each.instance;
    const { nowMs, outageEndedAt } = this.context;
    const isHeld = nowMs < outageEndedAt + HOLD_AFTER_OUTAGE_MS && createdAt < outageEndedAt;
    if (isHeld && status?.wasHealthy)
      if (Object.keys(status.ports).length > 0 || this.#isRemovedWithDependent()) return;

    this.stops.set(each, {
      id,
      reason,
      ...(isFailure && { isFailure }),
      ...(each.state === 'pending' && { isPending: true }),
      ...(each.state === 'healthy' && { isHealthy: true }),
    });
  }

  /**
   * Whether this service is being removed together with a service that depends on it. If so, this
   * service must not stop before the dependent, whose stop may be delayed because it has ports.
   * PERF: O(services).
   */
  #isRemovedWithDependent(): boolean {
    const { id, isRemoving } = this.service;
    const { byId } = this.context.state.services;
    return (
      isRemoving &&
      [...byId.values()].some((each) => each.isRemoving && each.dependsOn?.includes(id))
    );
  }

  /**
   * Stops an instance that is outdated or must leave its node, unless the stop has to wait. If the
   * instance's own node has no room for the replacement, `nextNodeId` names a node that has.
   */
  stopOutdated(each: ObservedInstance, nextNodeId?: NodeId): void {
    const { state, nowMs } = this.context;
    // During a pause no replacement would start.
    if (each.state !== 'pending' && state.paused.has(ALL_SERVICES)) return;
    const hasOldAddress = hasOutdatedReference(this.service, each.instance);
    if (this.isAtGate && each.state === 'healthy' && !this.isMoving(each) && !hasOldAddress) return;
    if (each.state === 'healthy' && findAwaitedMember(state, this.service.id, nowMs)) return;
    if (each.state === 'healthy' && this.#awaitsPreflight(each)) return;

    const update = hasOldAddress
      ? 'the address in one of its references has changed'
      : `version ${this.service.version} replaces it`;
    const move = this.#isApart(each)
      ? `its application moves to node ${this.service.applicationNodeId}`
      : `node ${each.nodeId} is draining`;
    this.stop(each, this.isMoving(each) ? move : update);

    const stop = this.stops.get(each);
    if (stop?.isHealthy)
      this.stops.set(each, { ...stop, needsGroup: true, ...(nextNodeId && { nextNodeId }) });
  }

  /**
   * Whether the instance must keep running until the preflights have passed. An instance that is
   * leaving its node need not wait unless it is exclusive, because only an exclusive instance stops
   * before its replacement serves.
   */
  #awaitsPreflight(each: ObservedInstance): boolean {
    if (this.isMoving(each) && !this.versionOf(each).template.task.exclusive) return false;
    this.#isUnchecked ??= listUncheckedNodes(this.context.state, this.service).length > 0;
    return this.#isUnchecked && !this.isAtGate;
  }

  /** The instances that are unfinished after this change. A stopped pending task ends at once. */
  live(instances = this.all): ObservedInstance[] {
    return instances.filter(
      (each) => each.state !== 'failed' && !(each.state === 'pending' && this.stops.has(each)),
    );
  }

  /** The instances that are active and not being stopped, by this change or an earlier one. */
  active(instances = this.all): ObservedInstance[] {
    return instances.filter(
      (each) => each.state !== 'failed' && each.state !== 'stopping' && !this.stops.has(each),
    );
  }

  versionOf({ instance }: ObservedInstance): ServiceVersion {
    return getVersion(this.service, instance.version);
  }

  /**
   * Whether the instance runs the desired version with current references. A tag can move, so an
   * instance is also outdated if it runs another image than its version has pinned.
   */
  isCurrent({ instance }: ObservedInstance): boolean {
    if (hasOutdatedReference(this.service, instance)) return false;
    const { version, imageDigest } = instance;
    const { number, imageDigest: pinned } = this.version;
    return version === number && (imageDigest ?? pinned) === (pinned ?? imageDigest);
  }

  isFallback({ instance }: ObservedInstance): boolean {
    return instance.version === this.fallback?.number;
  }

  /**
   * Whether the instance must leave its node. An instance with data on the node cannot leave, and
   * an instance that the node's next worker will adopt does not need to.
   */
  isMoving(each: ObservedInstance): boolean {
    const { nodes, tasks } = this.context.state;
    if (each.nodeId === null) return false;
    const node = nodes.get(each.nodeId);
    if (!isLeaving(node) && !this.#isApart(each)) return false;
    if (this.service.replicas !== null && isSingleWriter(this.versionOf(each))) return false;
    if (volumesOf(this.versionOf(each).template.task).length > 0) return false;
    return !(
      node?.state === 'ready' && awaitsAdoption(node, tasks.get(each.instance.id) as TaskEntry)
    );
  }

  /**
   * Whether the service's application runs on a single node, and the instance is not on that node.
   */
  #isApart({ nodeId }: ObservedInstance): boolean {
    return (this.service.applicationNodeId ?? nodeId) !== nodeId;
  }

  isAvailable(each: ObservedInstance): boolean {
    return isAvailable(this.service, each, this.context.nowMs);
  }

  /**
   * Whether an update may count the instance as serving. A current instance must have become
   * available, whereas an old instance only needs to be healthy.
   */
  isServing(each: ObservedInstance): boolean {
    return this.isCurrent(each) ? this.isAvailable(each) : each.state === 'healthy';
  }

  /** Whether the backoff of a failed instance is over. */
  isDue({ instance }: ObservedInstance): boolean {
    return getRestartTime(instance) <= this.context.nowMs;
  }

  lacksRoom({ state, instance }: ObservedInstance): boolean {
    return state === 'pending' && this.context.nowMs - instance.createdAt >= PATIENCE_MS;
  }
}

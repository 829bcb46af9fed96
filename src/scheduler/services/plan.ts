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

/** Limits of one change. Each start looks at every node. */
export const MAX_CHANGES = 256;
const MAX_NODE_VISITS = 50_000;
export const getMaxStarts = ({ nodes }: ClusterState): number =>
  Math.min(MAX_CHANGES, Math.ceil(MAX_NODE_VISITS / nodes.size));
/** After errors, Traefik does not poll for up to 21 s, so it would not notice an unlisting. */
const HOLD_AFTER_OUTAGE_MS = 30_000;
/** An instance that is pending for this long lacks room. */
export const PATIENCE_MS = 5000;

/** One change of a service while it is being planned, and what its rules need to know. */
export class Plan {
  readonly context: ServiceContext;
  readonly service: Service;
  /** Whether a newer version is held. Then no healthy instance is stopped for an update. */
  readonly isAtGate: boolean;
  readonly version: ServiceVersion;
  readonly spec: TaskSpec;
  /** Without `silent`. */
  readonly all: readonly ObservedInstance[];
  /** Instances on lost nodes. A replicated single writer is not among them: it keeps its place. */
  readonly silent: readonly ObservedInstance[];
  /** The version that replaces lost instances while the desired one has no room, or null. */
  readonly fallback: ServiceVersion | null;
  /**
   * Whether the desired version, or one that still has an instance, has a mount for a single writer.
   * Then there is no surge, and no instance starts on a node that has another.
   */
  readonly isSingleWriter: boolean;
  readonly update: Service['update'];
  readonly maxStarts: number;
  readonly stops = new Map<ObservedInstance, ServiceChange['stop'][number]>();
  readonly forgotten = new Set<TaskId>();
  readonly starts: InstancePlacement[] = [];
  /** How many must stay healthy, if that many are. */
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
    // An update that has made room for itself by stopping instances is undone in the same way.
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

  /** It has no effect on an instance that a proxy may have listed since before an outage. */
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

  /** Then it must not stop sooner than that dependent, which may have ports. PERF: O(services). */
  #isRemovedWithDependent(): boolean {
    const { id, isRemoving } = this.service;
    const { byId } = this.context.state.services;
    return (
      isRemoving &&
      [...byId.values()].some((each) => each.isRemoving && each.dependsOn?.includes(id))
    );
  }

  /** `nextNodeId` has room for its replacement, if its own node has none. */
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

  /** In a drain, only an exclusive instance stops before its replacement serves. */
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

  /** An instance that has found another image under the tag than its version's first is not. */
  isCurrent({ instance }: ObservedInstance): boolean {
    if (hasOutdatedReference(this.service, instance)) return false;
    const { version, imageDigest } = instance;
    const { number, imageDigest: pinned } = this.version;
    return version === number && (imageDigest ?? pinned) === (pinned ?? imageDigest);
  }

  isFallback({ instance }: ObservedInstance): boolean {
    return instance.version === this.fallback?.number;
  }

  /** Whether it must leave its node. One with data there cannot, and an adopted one need not. */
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

  /** Whether its application has another node. */
  #isApart({ nodeId }: ObservedInstance): boolean {
    return (this.service.applicationNodeId ?? nodeId) !== nodeId;
  }

  isAvailable(each: ObservedInstance): boolean {
    return isAvailable(this.service, each, this.context.nowMs);
  }

  /** Whether an update may count on it. Only new instances must first prove themselves. */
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

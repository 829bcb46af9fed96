/*
 * What the rules for services need to know about one service and its instances. Nothing here
 * changes while a plan is being made. plan.ts adds the stops and starts that the rules decide on.
 *
 * Suppose that a service is being updated from v1 to v2:
 *
 * - v2 is the *desired* version. Its instances are *current*, and those of v1 are *outdated*.
 * - v1 is the *fallback*. If an instance is lost while v2 has yet to serve, or fits on no node, v1
 *   replaces it.
 * - An instance is *available* once it has been healthy for `minHealthyTime`.
 * - A version is a *single writer* if it writes to a mount that instances cannot share. Each of its
 *   replicas needs a node of its own, and stays on the node that has its data.
 */

import { hasOutdatedReference } from '../../cluster/queries/services/addresses.ts';
import { findDraining, isSlowToStop } from '../../cluster/queries/services/draining.ts';
import {
  awaitsAdoption,
  countDesired,
  fitsLater,
  getInstanceLoad,
  getRestartTime,
  hasDataOnNode,
  hasUnsuitableNode,
  isAvailable,
  isLeaving,
  type ObservedInstance,
  observeAll,
} from '../../cluster/queries/services/services.ts';
import type { TaskEntry } from '../../cluster/state/state.ts';
import type { NodeId, TaskId } from '../../model/ids.ts';
import {
  findFallback,
  getVersion,
  isSingleWriter,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
  withoutSurge,
} from '../../model/service.ts';
import type { TaskSpec } from '../../model/task.ts';
import { Room } from './free-capacity.ts';
import { fitInstances, type ServiceContext } from './spread.ts';

/** An instance that has been pending for this long is assumed to lack room. */
export const PATIENCE_MS = 5000;

export const isExclusive = ({ template }: ServiceVersion): boolean =>
  template.task.exclusive === true;

/** Whether the service's application must run on a single node, which is not this node. */
export const isApplicationElsewhere = (
  { applicationNodeId }: Service,
  nodeId: NodeId | null,
): boolean => applicationNodeId != null && applicationNodeId !== nodeId;

export class ServiceFacts {
  readonly context: ServiceContext;
  readonly service: Service;
  /** The desired version. */
  readonly version: ServiceVersion;
  /** The task that an instance of the desired version runs. */
  readonly spec: TaskSpec;
  readonly fallback: ServiceVersion | null;
  /** The instances of the service, including failed instances, but without those in `lost`. */
  readonly instances: readonly ObservedInstance[];
  /** The instances on lost nodes that no longer count as replicas. They may still be running. */
  readonly lost: readonly ObservedInstance[];
  /** The stopping instances for which a rollout does not wait (queries/services/draining.ts). */
  readonly draining: ReadonlySet<ObservedInstance>;
  /**
   * Whether the desired version, or any version that still has an instance, is a single writer. If
   * so, no instance starts on a node that has another instance.
   */
  readonly hasSingleWriter: boolean;
  /** The update settings that apply now, which can differ from those of the service. */
  readonly update: Service['update'];
  readonly #rooms = new Map<ServiceVersion, Room>();
  /** The instances on unsuitable nodes for which a suitable node has room. Set on first use. */
  #movableIds: ReadonlySet<TaskId> | undefined;

  constructor(context: ServiceContext, service: Service) {
    this.context = context;
    this.service = service;
    this.version = getVersion(service);
    this.spec = toInstanceSpec(service, this.version);
    this.fallback = service.isRemoving ? null : findFallback(service);

    const all = observeAll(context.state, service.id);
    this.instances = all.filter((observed) => !this.#isLost(observed));
    this.lost = all.filter((observed) => this.#isLost(observed));
    this.draining = findDraining(service, all, context.nowMs);

    const live = this.instances.filter(({ state }) => state !== 'failed');
    this.hasSingleWriter =
      isSingleWriter(this.version) ||
      live.some((observed) => isSingleWriter(this.versionOf(observed)));
    this.update = this.#chooseUpdateSettings(live);
  }

  versionOf({ instance }: ObservedInstance): ServiceVersion {
    return getVersion(this.service, instance.version);
  }

  /** Whether the instance runs the desired version, with up-to-date addresses of other services. */
  isCurrent({ instance }: ObservedInstance): boolean {
    if (hasOutdatedReference(this.service, instance)) return false;

    // A tag can move, so an instance may run another image than its version has pinned.
    const { imageDigest } = instance;
    const pinned = this.version.imageDigest;
    const hasOtherImage = imageDigest !== null && pinned !== null && imageDigest !== pinned;
    return instance.version === this.version.number && !hasOtherImage;
  }

  isFallback({ instance }: ObservedInstance): boolean {
    return instance.version === this.fallback?.number;
  }

  isAvailable(observed: ObservedInstance): boolean {
    return isAvailable(this.context.state, this.service, observed, this.context.nowMs);
  }

  /**
   * Whether an update may count the instance as serving. A current instance must have become
   * available, whereas an outdated instance only needs to be healthy.
   */
  isServing(observed: ObservedInstance): boolean {
    return this.isCurrent(observed) ? this.isAvailable(observed) : observed.state === 'healthy';
  }

  /** Whether the instance is slow to stop, and no instance may start beside it. */
  delaysStarts(observed: ObservedInstance): boolean {
    const { nowMs } = this.context;
    return isSlowToStop(this.service, observed, nowMs) && !this.draining.has(observed);
  }

  /** Whether a failed instance may be restarted now. */
  isBackoffOver({ instance }: ObservedInstance): boolean {
    return getRestartTime(instance) <= this.context.nowMs;
  }

  lacksRoom({ state, instance }: ObservedInstance): boolean {
    return state === 'pending' && this.context.nowMs - instance.createdAt >= PATIENCE_MS;
  }

  /**
   * Whether the instance must move, because its node is leaving, its application has moved, or its
   * node's labels no longer suit it.
   */
  mustLeaveNode(observed: ObservedInstance): boolean {
    const { nodes, tasks } = this.context.state;
    const { nodeId, instance } = observed;
    if (nodeId === null) return false;

    const node = nodes.get(nodeId);
    const hasReasonToLeave =
      isLeaving(node) ||
      isApplicationElsewhere(this.service, nodeId) ||
      this.#hasMoreSuitableNode(observed);
    if (!hasReasonToLeave || hasDataOnNode(this.service, observed)) return false;

    // If the worker is only restarting, the node's next worker may take the instance over.
    const willBeAdopted =
      node?.state === 'ready' && awaitsAdoption(node, tasks.get(instance.id) as TaskEntry);
    return !willBeAdopted;
  }

  /** Where a version fits now, before any planned change. PERF: the first call is O(nodes). */
  room(version = this.version): Room {
    const { context, service } = this;
    return this.#rooms.getOrInsertComputed(
      version,
      () => new Room(context.state, service, version),
    );
  }

  /** Whether the desired version, or else the fallback, will fit once this instance has ended. */
  isReplaceable(observed: ObservedInstance): boolean {
    if (this.room().fitsReplacementOf(observed)) return true;
    return this.fallback !== null && this.room(this.fallback).fitsReplacementOf(observed);
  }

  #hasMoreSuitableNode(observed: ObservedInstance): boolean {
    if (!hasUnsuitableNode(this.context.state, this.service, observed)) return false;

    this.#movableIds ??= this.#findMovableIds();
    return this.#movableIds.has(observed.instance.id);
  }

  /**
   * Suppose that three replicas must leave their node, and the suitable nodes can hold only two. The
   * third replica then stays without a replacement, because that replacement would be pending forever.
   */
  #findMovableIds(): Set<TaskId> {
    const { service, spec } = this;
    const { state } = this.context;
    const unsuitedIds = this.instances
      .filter((observed) => hasUnsuitableNode(state, service, observed))
      .map(({ instance }) => instance.id);

    const desired = countDesired(state, service);
    const nodes = [...this.room().nodes.values()].filter((node) => fitsLater(node, service, spec));
    const loads = new Map(nodes.map((node) => [node, getInstanceLoad(node, service.id)]));
    const fitting = fitInstances(nodes, spec, loads, desired);

    const otherReplicas = Math.max(0, desired - unsuitedIds.length);
    return new Set(unsuitedIds.sort().slice(0, Math.max(0, fitting - otherReplicas)));
  }

  #isLost(observed: ObservedInstance): boolean {
    if (observed.state !== 'unknown') return false;

    // The instance's node is lost. A single writer still counts as a replica, because no other node
    // has the data to replace it.
    const hasReplicas = (this.service.replicas ?? 0) > 0;
    const waitsForNodeWithData = hasReplicas && isSingleWriter(this.versionOf(observed));
    return !waitsForNodeWithData;
  }

  #chooseUpdateSettings(live: readonly ObservedInstance[]): Service['update'] {
    const { service } = this;
    const update = this.hasSingleWriter ? withoutSurge(service.update) : service.update;
    if (update.maxUnavailable > 0) return update;

    // Suppose that v2 made room for itself by stopping instances of v1 first, and is now rolled
    // back. v1 may need to do the same, even though it has `maxUnavailable` 0.
    const isNewerAndStopsFirst = (observed: ObservedInstance): boolean =>
      observed.instance.version > service.version &&
      this.versionOf(observed).settings.update.maxUnavailable > 0;
    const isRollbackBlocked =
      live.some((observed) => this.lacksRoom(observed)) && live.some(isNewerAndStopsFirst);
    return isRollbackBlocked ? { ...update, maxUnavailable: 1 } : update;
  }
}

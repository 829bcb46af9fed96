import {
  findEligibleNodes,
  fitsSomeNode,
  getRestartTime,
  isAvailable,
  isLeaving,
  type ObservedInstance,
  observeAll,
  wasStable,
} from '../../cluster/queries/services.js';
import { findHold } from '../../cluster/state/queues/holds.js';
import type { NodeEntry, TaskEntry } from '../../cluster/state/state.js';
import { hasRoomForInstance } from '../../cluster/state/usage.js';
import type { NodeId, TaskId } from '../../model/ids.js';
import type { TaskSpec } from '../../model/model.js';
import {
  findSingleWriterMount,
  getVersion,
  type InstancePlacement,
  type Service,
  type ServiceStep,
  toInstanceSpec,
  withoutSurge,
} from '../../model/service.js';
import { type ServiceContext, Spread } from './spread.js';

/** Limits of one step. Each start looks at every node. */
const MAX_CHANGES = 256;
const MAX_NODE_VISITS = 50_000;
/** An instance that has not started on its node, or in its zone, by then is placed again. */
const NODE_PATIENCE_MS = 2000;
const ZONE_PATIENCE_MS = 5000;
/** For this long, new instances avoid a node on which one has failed. */
const AVOID_MS = 300_000;

/**
 * The next step towards what a service should be (docs/services.md), or null if there is none now.
 * It follows from the state alone, so a new leader continues a rollout. PERF: O(instances), and
 * O(nodes) for a global service, a single writer or a start.
 */
export function planService(context: ServiceContext, service: Service): ServiceStep | null {
  return new Planner(context, service).plan();
}

class Planner {
  readonly #context: ServiceContext;
  readonly #service: Service;
  readonly #spec: TaskSpec;
  readonly #all: readonly ObservedInstance[];
  readonly #stop = new Map<ObservedInstance, ServiceStep['stop'][number]>();
  readonly #forget: TaskId[] = [];
  readonly #start: InstancePlacement[] = [];
  readonly #maxStarts: number;
  /**
   * Whether the desired version, or one that still has an instance, has a mount for a single writer.
   * Then there is no surge, and no instance starts on a node that has another.
   */
  readonly #isSingleWriter: boolean;
  readonly #update: Service['update'];
  /** How many must stay healthy, if that many are. */
  #minHealthy = 0;

  constructor(context: ServiceContext, service: Service) {
    const { state } = context;
    this.#context = context;
    this.#service = service;
    this.#spec = toInstanceSpec(service, getVersion(service));
    this.#all = observeAll(state, service.id);
    this.#isSingleWriter = service.versions.some(
      ({ number, template }) =>
        findSingleWriterMount(template.task) !== undefined &&
        (number === service.version ||
          this.#live().some(({ instance }) => instance.version === number)),
    );
    this.#update = this.#isSingleWriter ? withoutSurge(service.update) : service.update;
    this.#maxStarts = hasRoomForInstance(state, this.#spec)
      ? Math.min(MAX_CHANGES, Math.ceil(MAX_NODE_VISITS / state.nodes.size))
      : 0;
  }

  plan(): ServiceStep | null {
    const { isRemoving, replicas, rollout, version, stableVersion } = this.#service;
    for (const each of this.#all)
      if (each.state === 'unhealthy')
        this.#stopInstance(each, `it is unhealthy: ${each.instance.status?.message}`, true);
      else if (each.state === 'failed' && (isRemoving || !this.#isCurrent(each)))
        this.#forget.push(each.instance.id);
    let isDone: boolean;
    if (isRemoving) {
      for (const each of this.#active()) this.#stopInstance(each, 'its service is being removed');
      isDone = this.#all.length === 0;
    } else {
      const isAtGoal = replicas === null ? this.#planGlobal() : this.#planReplicated(replicas);
      // A version that has never had an instance is unproven, and must not become the stable one.
      const hasRun = this.#all.length > 0 || stableVersion === version;
      isDone = isAtGoal && hasRun && rollout.state !== 'complete' && rollout.state !== 'rolledBack';
    }
    if (!isDone && this.#stop.size + this.#forget.length + this.#start.length === 0) return null;
    const healthy = this.#active().filter(({ state }) => state === 'healthy').length;
    return {
      stop: [...this.#stop.values()],
      minHealthy: Math.min(this.#minHealthy, healthy),
      forget: this.#forget,
      start: this.#start,
      isDone,
    };
  }

  /** Returns whether the service is as it should be. */
  #planReplicated(replicas: number): boolean {
    const update = this.#update;
    // An exclusive instance never exists beside another, whichever of the two is the exclusive one.
    const isExclusive =
      this.#spec.options.exclusive ||
      this.#live().some(
        ({ instance }) => getVersion(this.#service, instance.version).template.task.exclusive,
      );
    const desired = isExclusive ? Math.min(1, replicas) : replicas;
    const spread = new Spread(this.#context, this.#spec, this.#service.spreadBy);
    this.#minHealthy = isExclusive ? 0 : Math.max(0, desired - update.maxUnavailable);
    if (this.#isSingleWriter) {
      const taken = new Set(this.#live().map(({ nodeId }) => nodeId));
      spread.exclude(taken);
      // When an update removes the single-writer mount and no node is free, lower the minimum. It
      // would otherwise wait for replicas that the old restriction keeps from starting.
      if (spread.nodeCount === 0 && findSingleWriterMount(this.#spec) === undefined)
        this.#minHealthy = Math.min(
          this.#minHealthy,
          Math.max(0, taken.size - update.maxUnavailable),
        );
    }

    const avoided = new Set<NodeId | null>();
    /** The `restarts` that the next instances inherit. */
    const inherited: number[] = [];
    for (const each of this.#active())
      if (each.state === 'pending' && this.#isMisplaced(each, spread)) {
        this.#stopInstance(each, 'it is placed again');
        avoided.add(each.nodeId);
        inherited.push(each.instance.restarts);
      }

    const isKept = (each: ObservedInstance) => this.#isCurrent(each) && !this.#isMoving(each);
    const kept = this.#active().filter(isKept);
    const failed = this.#all.filter((each) => each.state === 'failed' && this.#isCurrent(each));
    for (const { instance } of failed.splice(Math.max(0, desired - kept.length)))
      this.#forget.push(instance.id);
    this.#scaleDown(kept, kept.length - desired);
    this.#stopOutdated(
      this.#active().filter((each) => !isKept(each)),
      desired,
      isExclusive,
    );

    const due = failed.filter(({ instance }) => getRestartTime(instance) <= this.#context.nowMs);
    const stopsFirst = isExclusive || this.#isSingleWriter;
    const counted = this.#live().filter((each) => stopsFirst || !this.#isMoving(each)).length;
    const failing = this.#all.filter(
      (each) =>
        each.state !== 'failed' &&
        this.#isCurrent(each) &&
        (each.state === 'unhealthy' || each.instance.failure !== null),
    );
    // An unhealthy instance is replaced while it is still stopping, unless it is in a crash loop.
    const looping = failing.filter(
      ({ instance }) => instance.restarts > 0 && !wasStable(instance, this.#context.nowMs),
    ).length;
    const starts = Math.min(
      desired - kept.length - looping - (failed.length - due.length),
      desired + (isExclusive ? 0 : update.maxSurge) - counted,
      this.#maxStarts,
      this.#isSingleWriter ? spread.nodeCount : Number.POSITIVE_INFINITY,
    );
    if (starts > 0) {
      for (const { instance, nodeId } of kept) spread.add(nodeId, instance.zone);
      for (const { nodeId, at } of this.#service.failures)
        if (this.#context.nowMs - at < AVOID_MS) avoided.add(nodeId);
      for (const { instance } of due.slice(0, starts)) {
        this.#forget.push(instance.id);
        inherited.push(instance.restarts + 1);
      }
      for (let left = failing.length - looping; left > 0; left--) inherited.unshift(1);
      while (this.#start.length < starts) {
        const place = this.#isSingleWriter ? spread.placeAlone(avoided) : spread.place(avoided);
        this.#start.push({ ...place, restarts: inherited.pop() ?? 0 });
      }
    }
    return (
      this.#all.length === desired &&
      this.#all.every((each) => this.#isCurrent(each) && this.#isAvailable(each))
    );
  }

  /** Stops those that serve least, and then those in the most crowded places. */
  #scaleDown(kept: ObservedInstance[], count: number): void {
    if (count <= 0) return;
    const rank = (each: ObservedInstance): number =>
      this.#isAvailable(each) ? 3 : ['pending', 'starting', 'healthy'].indexOf(each.state);
    const spread = this.#count(kept);
    for (let left = Math.min(count, MAX_CHANGES); left > 0; left--)
      this.#stopInstance(this.#takeFirst(kept, spread, rank), 'its service has too many instances');
  }

  #stopOutdated(outdated: ObservedInstance[], desired: number, isExclusive: boolean): void {
    if (outdated.length === 0) return;
    const getReason = (each: ObservedInstance): string =>
      this.#isMoving(each) ? `node ${each.nodeId} is draining` : this.#updateReason;
    for (const each of outdated)
      if (isExclusive || each.state !== 'healthy') this.#stopInstance(each, getReason(each));
    const serving = outdated.filter((each) => !this.#stop.has(each));
    const healthy = this.#active().filter(({ state }) => state === 'healthy');
    let available = healthy.filter(
      (each) => !this.#isCurrent(each) || this.#isMoving(each) || this.#isAvailable(each),
    ).length;
    const spread = this.#count(healthy);
    const moving = serving.filter((each) => this.#isMoving(each));
    const isHopeless =
      this.#isSingleWriter && !fitsSomeNode(this.#context.state, this.#service.id, this.#spec);
    const old = isHopeless ? [] : serving.filter((each) => !this.#isMoving(each));
    // Unlike an update, a drain ignores `maxUnavailable` and keeps all replicas available. The
    // exception is a single writer, which must stop before its replacement starts.
    for (const [candidates, min] of [
      [moving, this.#isSingleWriter ? this.#minHealthy : desired],
      [old, this.#minHealthy],
    ] as const)
      for (
        ;
        candidates.length > 0 && available > min && this.#stop.size < MAX_CHANGES;
        available--
      ) {
        const each = this.#takeFirst(candidates, spread, () => 0);
        this.#stopInstance(each, getReason(each));
      }
  }

  #count(instances: readonly ObservedInstance[]): Spread {
    const spread = new Spread(this.#context, this.#spec, this.#service.spreadBy);
    for (const { instance, nodeId } of instances) spread.add(nodeId, instance.zone);
    return spread;
  }

  /** Removes the instance of the lowest rank; among those, the newest in the most crowded place. */
  #takeFirst(
    instances: ObservedInstance[],
    spread: Spread,
    rank: (each: ObservedInstance) => number,
  ): ObservedInstance {
    const first = instances.reduce((a, b) =>
      (rank(a) - rank(b) ||
        spread.compare(b.nodeId, a.nodeId) ||
        b.instance.createdAt - a.instance.createdAt) <= 0
        ? a
        : b,
    );
    instances.splice(instances.indexOf(first), 1);
    spread.add(first.nodeId, first.instance.zone, -1);
    return first;
  }

  #isMisplaced({ instance }: ObservedInstance, spread: Spread): boolean {
    const { state, nowMs } = this.#context;
    if (instance.nodeId !== null && isLeaving(state.nodes.get(instance.nodeId))) return true;
    if (findHold(state, state.tasks.get(instance.id) as TaskEntry, nowMs) !== null) return false;
    const waitedMs = nowMs - instance.createdAt;
    // A single writer is always pinned to a node, so it is placed again only if another has room.
    if (instance.nodeId !== null)
      return (
        waitedMs >= NODE_PATIENCE_MS &&
        (!this.#isSingleWriter || spread.findNode(new Set()) !== null)
      );
    if (instance.zone === null || waitedMs < ZONE_PATIENCE_MS) return false;
    return !spread.feasibleZones.includes(instance.zone) || spread.findNode(new Set()) !== null;
  }

  /** Returns whether the service is as it should be. */
  #planGlobal(): boolean {
    const { state, nowMs } = this.#context;
    const { maxSurge, maxUnavailable } = this.#update;
    const byNode = new Map<NodeId | null, ObservedInstance[]>(
      findEligibleNodes(state, this.#spec).map(({ id }) => [id, []]),
    );
    const strays: ObservedInstance[] = [];
    for (const each of this.#all) (byNode.get(each.nodeId) ?? strays).push(each);
    const isServing = (each: ObservedInstance): boolean =>
      this.#isCurrent(each) ? this.#isAvailable(each) : each.state === 'healthy';
    let surge = 0;
    let unavailable = 0;
    for (const instances of byNode.values()) {
      surge += Math.max(0, this.#live(instances).length - 1);
      if (!instances.some(isServing)) unavailable++;
    }
    this.#minHealthy = Math.max(0, byNode.size - maxUnavailable);
    let updated = 0;
    for (const [nodeId, instances] of byNode) {
      const [current, ...extra] = this.#active(instances)
        .filter((each) => this.#isCurrent(each))
        .sort((a, b) => Number(this.#isAvailable(b)) - Number(this.#isAvailable(a)));
      const isUpdated = current !== undefined && this.#isAvailable(current);
      const failed = instances.find((each) => each.state === 'failed' && this.#isCurrent(each));
      if (isUpdated) updated++;
      for (const each of extra) this.#stopInstance(each, 'its node has another instance');
      for (const each of this.#active(instances)) {
        if (this.#isCurrent(each)) continue;
        const isSpare = isUpdated || each.state !== 'healthy';
        if (!isSpare && unavailable >= maxUnavailable) continue;
        if (!isSpare) unavailable++;
        this.#stopInstance(each, this.#updateReason);
      }
      if (current !== undefined) {
        if (failed !== undefined) this.#forget.push(failed.instance.id);
        continue;
      }
      const live = this.#live(instances);
      const mustWait =
        (failed !== undefined && getRestartTime(failed.instance) > nowMs) ||
        live.some((each) => this.#isCurrent(each)) ||
        (live.length > 0 && surge >= maxSurge) ||
        this.#start.length >= (this.#maxStarts && MAX_CHANGES);
      if (mustWait) continue;
      if (live.length > 0) surge++;
      if (failed !== undefined) this.#forget.push(failed.instance.id);
      this.#start.push({ nodeId, zone: null, restarts: (failed?.instance.restarts ?? -1) + 1 });
    }
    const isComplete = updated === byNode.size;
    for (const each of strays) this.#planStray(each, isComplete && updated > 0);
    return isComplete && this.#all.every((each) => this.#isCurrent(each));
  }

  /** An instance of a global service on a node that should have none. */
  #planStray(each: ObservedInstance, isUpdated: boolean): void {
    const { nodes, services } = this.#context.state;
    const node = nodes.get(each.nodeId as NodeId);
    const isGlobal = (id: TaskId): boolean =>
      services.byId.get(services.instances.get(id)?.serviceId ?? '')?.replicas === null;
    if (each.state === 'failed') {
      if (this.#isCurrent(each)) this.#forget.push(each.instance.id);
    } else if (each.state === 'stopping') return;
    else if (each.state !== 'healthy') this.#stopInstance(each, 'its node does not match any more');
    // Stop it last on a draining node, because it may serve the other tasks there, like a log
    // shipper.
    else if (isLeaving(node)) {
      if ([...(node as NodeEntry).assigned.keys()].every(isGlobal))
        this.#stopInstance(each, `node ${each.nodeId} is draining`);
    } else if (isUpdated || this.#isCurrent(each))
      this.#stopInstance(each, 'its node does not match any more');
  }

  get #updateReason(): string {
    return `version ${this.#service.version} replaces it`;
  }

  #stopInstance(each: ObservedInstance, reason: string, isFailure = false): void {
    if (this.#stop.has(each) || this.#stop.size >= 2 * MAX_CHANGES) return;
    const { id } = each.instance;
    this.#stop.set(each, {
      id,
      reason,
      ...(isFailure && { isFailure }),
      ...(each.state === 'pending' && { isPending: true }),
    });
  }

  /** The instances that are unfinished after this step. A stopped pending task ends at once. */
  #live(instances = this.#all): ObservedInstance[] {
    return instances.filter(
      (each) => each.state !== 'failed' && !(each.state === 'pending' && this.#stop.has(each)),
    );
  }

  /** The instances that are active and not being stopped, by this step or an earlier one. */
  #active(instances = this.#all): ObservedInstance[] {
    return instances.filter(
      (each) => each.state !== 'failed' && each.state !== 'stopping' && !this.#stop.has(each),
    );
  }

  #isCurrent({ instance }: ObservedInstance): boolean {
    return instance.version === this.#service.version;
  }

  #isMoving({ nodeId }: ObservedInstance): boolean {
    return nodeId !== null && isLeaving(this.#context.state.nodes.get(nodeId));
  }

  #isAvailable(each: ObservedInstance): boolean {
    return isAvailable(this.#service, each, this.#context.nowMs);
  }
}

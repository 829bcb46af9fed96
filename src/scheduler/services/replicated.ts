/*
 * Plans one step towards the desired replicas of a service. Suppose that three instances of v1 must
 * be replaced by v2, with `maxSurge` 1 and `maxUnavailable` 0. The first plan starts one instance
 * of v2. When that instance is *available* (it has been healthy for `minHealthyTime`), another plan
 * stops one instance of v1. When the old instance has ended, another plan starts the next instance
 * of v2.
 *
 * A plan remembers nothing of earlier plans. Each plan looks only at the state, and takes these
 * steps:
 *
 * 1. Give up the instances on lost nodes, once other instances are available in their place.
 * 2. Stop the pending instances that should be placed again.
 * 3. Stop surplus instances of the desired version, beginning with the instances that serve least.
 * 4. Stop outdated instances, and instances that must leave their node.
 * 5. If there is no room for the desired version, replace missing instances with the old version,
 *    which is called the *fallback*.
 * 6. Start missing instances of the desired version. After an instance has failed, its replacement
 *    first waits for the backoff.
 *
 * Every plan obeys these rules:
 *
 * - An update keeps `replicas - maxUnavailable` instances serving, except that an update of an
 *   exclusive service keeps none. A drain keeps all instances serving, unless an instance must stop
 *   before its replacement starts.
 * - A healthy outdated instance is stopped only if its replacement is serving, or will have room.
 * - No start takes the number of instances above `replicas + maxSurge`. Instances that are stopping
 *   count towards that number. Instances that must leave their node do not count, unless they stop
 *   before their replacement starts.
 * - An instance of an exclusive service never exists beside another instance, and a single writer
 *   returns to the node that has its data.
 *
 * `maxSurge` and `maxUnavailable` are the same bounds as in a Kubernetes Deployment.
 * Rules: docs/reference/service-rules.md.
 */

import { keepsFailing } from '../../cluster/queries/places.js';
import {
  fitsLater,
  isLeaving,
  type ObservedInstance,
  wasStable,
} from '../../cluster/queries/services.js';
import { findStartBlocker } from '../../cluster/state/queues/start-blockers.js';
import type { NodeEntry, TaskEntry } from '../../cluster/state/state.js';
import type { NodeId } from '../../model/ids.js';
import { groupBy } from '../../model/multimap.js';
import {
  getDataNodeIds,
  isBoundToData,
  isSingleWriter,
  listPortKinds,
  type Place,
  type ServiceVersion,
} from '../../model/service.js';
import { MAX_CHANGES, PATIENCE_MS, type Plan } from './plan.js';
import { Room } from './room.js';
import { Spread } from './spread.js';

/** An instance that is still pending on its chosen node after this long may be placed again. */
const NODE_PATIENCE_MS = 2000;
/** For this long, new instances avoid a node on which an instance of the service has failed. */
const AVOID_MS = 300_000;
/** The order in which surplus instances are stopped. Available ones come last. */
const SURPLUS_ORDER = ['pending', 'unknown', 'unhealthy', 'starting', 'healthy'];

/** Returns whether the service is as it should be. `unhealthy` is the instance to replace next. */
export const planReplicated = (plan: Plan, replicas: number, unhealthy?: ObservedInstance) =>
  new ReplicatedPlanner(plan, replicas, unhealthy).run();

class ReplicatedPlanner {
  readonly #plan: Plan;
  readonly #byNode: ReadonlyMap<NodeId | null, readonly ObservedInstance[]>;
  /**
   * The unhealthy instance that keeps running while its replacement starts, if a surge is allowed.
   */
  readonly #unhealthy: ObservedInstance | undefined;
  /** The old version to start because the desired version has no room, or null. */
  readonly #fallback: ServiceVersion | null;
  /**
   * Whether only one instance may exist at a time. That is the case if either the old version or
   * the new version is exclusive.
   */
  readonly #isExclusive: boolean;
  readonly #desired: number;
  /** Whether no node could run the desired version even without jobs and old instances. */
  readonly #isHopeless: boolean;
  /**
   * How many instances of any version to keep. If the desired version is hopeless, this is at least
   * as many as the old version had.
   */
  readonly #strength: number;
  readonly #avoided = new Set<NodeId | null>();
  /** The `restarts` that the next instances inherit. */
  readonly #inherited: number[] = [];
  /** PERF: caches, for each version, whether pending instances could go to another node. */
  readonly #alternatives = new Map<ServiceVersion, { spread: Spread; hasRoom: boolean }>();

  constructor(plan: Plan, replicas: number, unhealthy?: ObservedInstance) {
    const { fallback, spec, service } = plan;
    const isExclusive = ({ template }: ServiceVersion): boolean => template.task.exclusive === true;
    const running = plan.live().filter(({ state }) => state !== 'pending');
    const canFallBack =
      fallback !== null &&
      !plan.room().fits(null) &&
      !(isExclusive(fallback) && running.some((each) => plan.isCurrent(each)));

    this.#plan = plan;
    this.#byNode = groupBy(plan.all, (each) => each.nodeId);
    this.#unhealthy = plan.update.maxSurge > 0 ? unhealthy : undefined;
    this.#fallback = canFallBack ? fallback : null;

    const wasExclusive =
      (canFallBack && isExclusive(fallback)) ||
      plan.live().some((each) => isExclusive(plan.versionOf(each)));
    this.#isExclusive = spec.options.exclusive || wasExclusive;
    this.#desired = this.#isExclusive ? Math.min(1, replicas) : replicas;

    const fits = (node: NodeEntry): boolean => fitsLater(node, service, spec);
    this.#isHopeless = canFallBack && replicas > 0 && !this.#count([]).nodes.some(fits);
    const old = this.#isHopeless && !isExclusive(fallback as ServiceVersion) ? fallback : null;
    const before = old && (old.settings.replicas ?? this.#count([], old).nodes.length);
    this.#strength = Math.max(this.#desired, before ?? 0);
  }

  run(): boolean {
    const plan = this.#plan;
    const desired = this.#desired;
    plan.minHealthy = this.#getMinHealthy();
    this.#giveUpSilent();

    for (const each of plan.active())
      if (each.state === 'pending' && this.#isMisplaced(each)) {
        plan.stop(each, 'it is placed again');
        this.#avoided.add(each.nodeId);
        this.#inherited.push(each.instance.restarts);
      }

    const spare = plan.service.dataNodeIds.slice(
      Math.max(this.#strength, plan.service.replicas ?? 0),
    );
    for (const each of plan.active())
      if (spare.includes(each.nodeId as NodeId) && isBoundToData(plan.versionOf(each)))
        plan.stop(each, 'its service has too many instances');

    const isKept = (each: ObservedInstance) => plan.isCurrent(each) && !plan.isMoving(each);
    const kept = plan.active().filter((each) => isKept(each) && each !== this.#unhealthy);
    const failed = plan.all.filter((each) => each.state === 'failed' && plan.isCurrent(each));
    for (const { instance } of failed.splice(Math.max(0, desired - kept.length)))
      plan.forgotten.add(instance.id);

    this.#scaleDown(kept, kept.length - desired);
    this.#stopOutdated(plan.active().filter((each) => !isKept(each)));
    if (this.#fallback !== null) this.#startFallback(this.#fallback);
    this.#startCurrent(
      kept.filter((each) => !plan.stops.has(each)),
      failed,
    );

    const live = plan.live();
    return (
      live.length === desired &&
      failed.length + plan.starts.length === 0 &&
      live.every((each) => plan.isCurrent(each) && plan.isAvailable(each))
    );
  }

  #getMinHealthy(): number {
    const plan = this.#plan;
    let count = this.#isExclusive ? 0 : this.#desired;
    // An update that removes the single-writer mount would otherwise wait for replicas that the old
    // restriction keeps from starting.
    if (plan.isSingleWriter && !isSingleWriter(plan.version)) {
      const spread = this.#count([]);
      const taken = new Set(plan.live().map(({ nodeId }) => nodeId));
      spread.exclude(taken);
      if (spread.nodes.length === 0) count = Math.min(count, taken.size);
    }
    return Math.max(0, count - plan.update.maxUnavailable);
  }

  #giveUpSilent(): void {
    const plan = this.#plan;
    if (plan.silent.length === 0) return;

    const serving = plan.all.filter((each) => plan.isAvailable(each) && !plan.isMoving(each));
    const isAlone = this.#isExclusive && !this.#isHopeless;
    const needed = isAlone ? 0 : Math.max(0, this.#strength - serving.length);
    const newestFirst = plan.silent.toSorted((a, b) => b.instance.createdAt - a.instance.createdAt);
    for (const each of newestFirst.slice(needed)) plan.stop(each, `node ${each.nodeId} was lost`);
  }

  /**
   * Stops `count` instances, and removes them from `kept`. The instances that serve least go first,
   * and among equals, the instances in the most crowded zones and nodes.
   */
  #scaleDown(kept: ObservedInstance[], count: number): void {
    if (count <= 0) return;

    const plan = this.#plan;
    const rank = (each: ObservedInstance): number =>
      plan.isAvailable(each) ? SURPLUS_ORDER.length : SURPLUS_ORDER.indexOf(each.state);
    const spread = this.#count(kept);
    for (let left = Math.min(count, MAX_CHANGES); left > 0; left--) {
      const each = findFirst(kept, spread, rank);
      kept.splice(kept.indexOf(each), 1);
      plan.stop(each, 'its service has too many instances');
    }
  }

  #stopOutdated(outdated: readonly ObservedInstance[]): void {
    if (outdated.length === 0) return;
    const plan = this.#plan;
    for (const each of outdated) {
      if (each.state !== 'pending' && each.state !== 'starting') continue;
      const isStandIn = plan.isFallback(each) && !plan.isMoving(each);
      if (!isStandIn || plan.room().fitsInstead(each)) plan.stopOutdated(each);
    }

    const inState = (state: string) => outdated.filter((each) => each.state === state);
    const [healthy, unhealthy] = [inState('healthy'), inState('unhealthy')];
    const stopsFirst = this.#isExclusive || plan.isSingleWriter;
    const minInDrain =
      stopsFirst && this.#strength === this.#desired ? plan.minHealthy : this.#strength;
    const moving = healthy.filter((each) => plan.isMoving(each));
    const staying = healthy.filter((each) => !plan.isMoving(each));

    this.#stopDownTo(unhealthy, plan.minHealthy, plan.active(unhealthy).length);
    this.#stopDownTo(moving, minInDrain);
    this.#stopDownTo(staying, plan.minHealthy);
  }

  /**
   * Stops instances from `given` for as long as more than `min` instances are serving. `others` is
   * a number of further instances to count as serving. An instance is stopped only if its
   * replacement is already serving, or will have room after the stop.
   */
  #stopDownTo(given: readonly ObservedInstance[], min: number, others = 0): void {
    const plan = this.#plan;
    const candidates = plan.active(given);
    const active = plan.active();
    const healthy = active.filter(({ state }) => state === 'healthy');
    let serving = healthy.filter((each) => plan.isServing(each) || plan.isMoving(each)).length;
    serving += others;
    if (candidates.length === 0 || serving <= min) return;

    const room = new Room(plan.context.state, plan.service, plan.version);
    for (const each of plan.live())
      if (each.state === 'stopping' || plan.stops.has(each)) room.free(each);
    const placed = active.filter(({ state }) => state !== 'pending').length;
    for (let left = Math.min(this.#desired - placed, MAX_CHANGES); left > 0 && room.take(); )
      left--;

    const hasReplacement = (each: ObservedInstance): boolean =>
      room.fitsInstead(each) || (plan.isMoving(each) && plan.isReplaceable(each));
    const spread = this.#count(healthy);
    for (let left = MAX_CHANGES; left > 0 && serving > min; left--, serving--) {
      const isSurplus = serving > this.#strength;
      const choice = isSurplus ? candidates : candidates.filter(hasReplacement);
      if (choice.length === 0) return;
      // Among surplus instances, first stop those whose end makes room for the next replacement.
      const each = findFirst(choice, spread, (one) => Number(isSurplus && !room.fitsInstead(one)));
      candidates.splice(candidates.indexOf(each), 1);

      const mustMove = !isSurplus && !room.fitsInPlaceOf(each);
      const nextNodeId = mustMove ? this.#findNextNode(room, spread) : undefined;
      plan.stopOutdated(each, nextNodeId);
      room.free(each);
      if (!isSurplus) room.take(nextNodeId);
    }
  }

  /**
   * Finds a node for a replacement. The node must have room both now, and after the stops and
   * starts that `room` assumes. A node that has a preflight is preferred.
   */
  #findNextNode(room: Room, spread: Spread): NodeId | undefined {
    const checked = new Set(this.#plan.service.preflights?.map(({ nodeId }) => nodeId));
    return spread.nodes
      .map(({ id }) => id)
      .filter((id) => room.fits(id) && this.#plan.room().fits(id))
      .sort((a, b) => Number(checked.has(b)) - Number(checked.has(a)) || spread.compare(a, b))[0];
  }

  /**
   * Replaces lost instances with instances of the old version. Pending instances of the new version
   * are stopped if they are in the way.
   */
  #startFallback(fallback: ServiceVersion): void {
    const plan = this.#plan;
    const isWaiting = (each: ObservedInstance) => each.state === 'pending' && plan.isCurrent(each);
    const waiting = plan.active().filter(isWaiting);
    const placed = this.#counted().filter((each) => !isWaiting(each));
    const failed = plan.all.filter((each) => each.state === 'failed' && plan.isFallback(each));
    const due = failed.filter((each) => plan.isDue(each));
    const intact = placed.filter((each) => each !== this.#unhealthy && !each.instance.failure);

    const count = Math.min(
      this.#strength - intact.length - (failed.length - due.length),
      this.#strength + this.#maxSurge - placed.length,
    );
    if (count <= 0 || !plan.room(fallback).fits(null)) return;

    const room = this.#desired + this.#maxSurge - placed.length - count;
    for (const each of waiting.slice(plan.isSingleWriter ? 0 : Math.max(0, room)))
      plan.stop(each, `version ${fallback.number} runs until there is room for it`);

    const inherited = due.map(({ instance }) => instance.restarts + 1);
    for (const place of this.#place(fallback, count, intact))
      plan.starts.push({ ...place, version: fallback.number, restarts: inherited.pop() ?? 0 });
  }

  #startCurrent(kept: readonly ObservedInstance[], failed: readonly ObservedInstance[]): void {
    const plan = this.#plan;
    const due = failed.filter((each) => plan.isDue(each));
    const failing = plan
      .live()
      .filter(
        (each) =>
          plan.isCurrent(each) && (each.instance.failure ?? plan.stops.get(each)?.isFailure),
      );
    // A failing instance is replaced while it is still stopping, unless it is in a crash loop.
    const looping = failing.filter(
      ({ instance }) => instance.restarts > 0 && !wasStable(instance, plan.context.nowMs),
    ).length;

    const count = Math.min(
      this.#desired - kept.length - looping - (failed.length - due.length),
      this.#desired + this.#maxSurge - this.#counted().length - plan.starts.length,
    );
    if (count <= 0 || (plan.starts.length > 0 && plan.isSingleWriter)) return;
    // An instance on a lost node may still be running, so an exclusive instance must not start yet.
    if (this.#isExclusive && plan.silent.length > 0) return;

    const places = this.#place(plan.version, count, kept);
    const inherited = this.#inherited;
    for (const { instance } of due.slice(0, places.length)) {
      plan.forgotten.add(instance.id);
      inherited.push(instance.restarts + 1);
    }
    const replaced = failing.length - looping + Number(this.#unhealthy !== undefined);
    for (let left = replaced; left > 0; left--) inherited.unshift(1);

    for (const place of places)
      plan.starts.push({ ...place, version: plan.version.number, restarts: inherited.pop() ?? 0 });
  }

  /** Places up to `wanted` instances. A single writer returns to the nodes that have its data. */
  #place(version: ServiceVersion, wanted: number, beside: readonly ObservedInstance[]): Place[] {
    const plan = this.#plan;
    const { context, service } = plan;
    const dataNodeIds = getDataNodeIds(service, version);
    const count = Math.min(wanted, plan.maxStarts);
    const spread = this.#count(beside, version);

    for (const { nodeId, at } of service.failures)
      if (context.nowMs - at < AVOID_MS) this.#avoided.add(nodeId);

    const hasPort = listPortKinds(version.template).length > 0;
    if (hasPort && spread.nodes.length === 0) return [];
    // If there is a choice of nodes, an instance with a static port is not pinned, so that it can
    // take the first node that has room.
    const method = hasPort && spread.feasibleNodes.length <= count ? 'pin' : 'place';

    if (!plan.isSingleWriter && !isSingleWriter(version)) {
      const places = this.#takeVacant(version, count, spread);
      while (places.length < count) places.push(spread[method](this.#avoided));
      return places;
    }

    const taken = new Set(plan.live().map(({ nodeId }) => nodeId));
    const places: Place[] = [];
    let maxNew = count;
    if (isSingleWriter(version)) {
      const own = plan.live().filter((each) => plan.versionOf(each) === version);
      const occupied = new Set([...dataNodeIds, ...own.map(({ nodeId }) => nodeId)]);
      maxNew = this.#strength - occupied.size;

      for (const each of plan.all)
        if (each.state === 'failed' && plan.isCurrent(each) && !plan.isDue(each))
          if (dataNodeIds.includes(each.nodeId as NodeId)) taken.add(each.nodeId);
      for (const nodeId of dataNodeIds.slice(0, this.#strength))
        if (!taken.has(nodeId) && places.length < count && plan.room(version).nodes.has(nodeId))
          places.push({ nodeId, zone: null });
      for (const nodeId of dataNodeIds) taken.add(nodeId);
    }

    spread.exclude(taken);
    for (; maxNew > 0 && places.length < count && spread.nodes.length > 0; maxNew--) {
      places.push(spread.pin(this.#avoided));
      spread.exclude(new Set(places.map(({ nodeId }) => nodeId)));
    }
    return places;
  }

  /**
   * Picks up to `max` of the service's places that have no instance, so that replicas return to
   * their own nodes. A surge instance has no such place.
   */
  #takeVacant(version: ServiceVersion, max: number, spread: Spread): Place[] {
    const plan = this.#plan;
    const { places = [], rollout, stableVersion } = plan.service;
    const staying = plan.active().filter((each) => !plan.isMoving(each));
    const count = Math.min(max, this.#strength - staying.length);
    const hasPort = listPortKinds(version.template).length > 0;
    const isFreeToMove = rollout.state === 'progressing' && (!hasPort || stableVersion === null);

    const taken: Place[] = [];
    for (const { nodeId } of places) {
      const here = this.#byNode.get(nodeId) ?? [];
      // One broken node must not fail a rollout, so a version that cannot start on its node tries
      // another node.
      const isSkipped = (each: ObservedInstance): boolean =>
        each.state === 'failed' &&
        plan.versionOf(each) === version &&
        !plan.forgotten.has(each.instance.id) &&
        (!plan.isDue(each) ||
          keepsFailing(each) ||
          (isFreeToMove && !each.instance.status?.wasHealthy));

      let vacant = this.#countVacant(nodeId) - here.filter(isSkipped).length;
      vacant -= plan.starts.filter((each) => each.nodeId === nodeId).length;
      for (; vacant > 0 && taken.length < count && this.#canReturn(version, nodeId); vacant--) {
        if (isFreeToMove && spread.hasEmptierZone(nodeId)) break;
        spread.add(nodeId, null);
        taken.push({ nodeId, zone: null });
      }
    }
    return taken;
  }

  /**
   * Counts the service's places on the node that have no active instance. The result is negative if
   * the node has more active instances than places.
   */
  #countVacant(nodeId: NodeId): number {
    const { context, service } = this.#plan;
    const places = context.state.services.placesOn(nodeId).get(service.id);
    return (places?.replicas ?? 0) - this.#plan.active(this.#byNode.get(nodeId) ?? []).length;
  }

  #canReturn(version: ServiceVersion, nodeId: NodeId): boolean {
    const room = this.#plan.room(version);
    return room.isOwned(nodeId) && room.nodes.get(nodeId)?.paused === false;
  }

  get #maxSurge(): number {
    return this.#isExclusive ? 0 : this.#plan.update.maxSurge;
  }

  /** The instances that count towards `maxSurge`. */
  #counted(): ObservedInstance[] {
    const plan = this.#plan;
    const stopsFirst = this.#isExclusive || plan.isSingleWriter;
    return plan.live().filter((each) => stopsFirst || !plan.isMoving(each));
  }

  #count(instances: readonly ObservedInstance[], version = this.#plan.version): Spread {
    const spread = new Spread(this.#plan.context, this.#plan.service, version);
    for (const { instance, nodeId } of instances) spread.add(nodeId, instance.zone);
    return spread;
  }

  #isMisplaced(each: ObservedInstance): boolean {
    const plan = this.#plan;
    const { state, nowMs } = plan.context;
    const { id, nodeId, zone, createdAt } = each.instance;
    const version = plan.versionOf(each);
    const dataNodeIds = getDataNodeIds(plan.service, version);

    if (nodeId !== null && dataNodeIds.includes(nodeId)) return false;
    if (nodeId !== null && isLeaving(state.nodes.get(nodeId))) return true;
    if (findStartBlocker(state, state.tasks.get(id) as TaskEntry, nowMs) !== null) return false;
    if (nowMs - createdAt < (nodeId === null ? PATIENCE_MS : NODE_PATIENCE_MS)) return false;
    if (nodeId !== null && this.#countVacant(nodeId) >= 0 && this.#canReturn(version, nodeId))
      return false;

    const isPinned = plan.isSingleWriter || listPortKinds(version.template).length > 0;
    if (nodeId === null ? zone === null : !isPinned) return nodeId !== null;

    let found = this.#alternatives.get(version);
    if (found === undefined) {
      const spread = this.#count([], version);
      // An instance that is always pinned to a node is placed again only if another node has room.
      if (plan.isSingleWriter)
        spread.exclude(new Set([...dataNodeIds, ...plan.live().map((other) => other.nodeId)]));
      found = { spread, hasRoom: spread.findNode(new Set()) !== null };
      this.#alternatives.set(version, found);
    }
    return found.hasRoom || (zone !== null && !found.spread.feasibleZones.includes(zone));
  }
}

/**
 * Picks the instance with the lowest rank. Ties go to the most crowded zone and node, and then to
 * the newest instance. The picked instance is subtracted from the counts in `spread`.
 */
function findFirst(
  instances: readonly ObservedInstance[],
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
  spread.add(first.nodeId, first.instance.zone, -1);
  return first;
}

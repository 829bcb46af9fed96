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
 * 4. Until the desired version has served, give old instances that have ended an old successor
 *    (old-version.ts).
 * 5. Stop outdated instances, and instances that must leave their node.
 * 6. If there is no room for the desired version, replace missing instances with the old version,
 *    which is called the *fallback*.
 * 7. Start missing instances of the desired version. After an instance has failed, its replacement
 *    first waits for the backoff.
 *
 * Every plan obeys these rules:
 *
 * - An update keeps `replicas - maxUnavailable` instances serving, except that an update of an
 *   exclusive service keeps none. A drain keeps all instances serving, unless an instance must stop
 *   before its replacement starts.
 * - A healthy outdated instance is stopped only if its replacement is serving, or will have room.
 * - No start takes the number of instances above `replicas + maxSurge`. Instances that are stopping
 *   count towards that number until they are *draining* (queries/services/draining.ts). Instances
 *   that must leave their node do not count, unless they stop before their replacement starts.
 * - An instance of an exclusive service never exists beside another instance, and a single writer
 *   returns to the node that has its data.
 *
 * `maxSurge` and `maxUnavailable` are the same bounds as in a Kubernetes Deployment.
 * targets.ts computes the numbers to aim at, stops.ts chooses the instances to stop, and placer.ts
 * chooses the nodes. facts.ts explains the terms. Rules: docs/guides/services.md.
 */

import { type ObservedInstance, wasStable } from '../../cluster/queries/services/services.ts';
import type { NodeId } from '../../model/ids.ts';
import { type Destination, isBoundToData, type ServiceVersion } from '../../model/service.ts';
import {
  findVersionToKeep,
  hasServed,
  keepOldVersion,
  NO_OLD_REPLICAS,
  type OldReplicas,
} from './old-version.ts';
import { Placer } from './placer.ts';
import type { Plan } from './plan.ts';
import { scaleDown, stopOutdated } from './stops.ts';
import { computeTargets, type Targets } from './targets.ts';

/** Returns whether the service is as it should be. `unhealthy` is the instance to replace next. */
export const planReplicated = (plan: Plan, replicas: number, unhealthy?: ObservedInstance) =>
  new ReplicatedPlanner(plan, replicas, unhealthy).run();

class ReplicatedPlanner {
  readonly #plan: Plan;
  readonly #targets: Targets;
  readonly #placer: Placer;
  /**
   * The unhealthy instance that keeps running while its replacement starts, if there is a surge.
   */
  readonly #unhealthy: ObservedInstance | undefined;

  constructor(plan: Plan, replicas: number, unhealthy?: ObservedInstance) {
    this.#plan = plan;
    this.#targets = computeTargets(plan, replicas);
    this.#placer = new Placer(plan, this.#targets.total);
    this.#unhealthy = plan.update.maxSurge > 0 ? unhealthy : undefined;
  }

  run(): boolean {
    const plan = this.#plan;
    const { desired, minHealthy, fallback } = this.#targets;
    plan.minHealthy = minHealthy;

    this.#giveUpLost();
    const misplaced = this.#stopMisplaced();
    this.#stopOnSurplusDataNodes();

    const mayStay = (observed: ObservedInstance): boolean =>
      plan.isCurrent(observed) && !plan.mustLeaveNode(observed);
    const candidates = plan
      .active()
      .filter((observed) => mayStay(observed) && observed !== this.#unhealthy);
    const failed = this.#keepFailed(Math.max(0, desired - candidates.length));
    const kept = scaleDown(plan, candidates, desired);

    const old = this.#keepOldVersion();
    const keptOld = new Set(old.kept);
    const outdated = plan.active().filter((each) => !mayStay(each) && !keptOld.has(each));
    stopOutdated(plan, this.#targets, outdated);

    if (fallback !== null && old.started === 0) this.#startFallback(fallback);
    this.#startCurrent(plan.active(kept), failed, misplaced, old.inBackoff);

    const counted = plan.counted();
    const awaitsRestart = failed.length > 0 || old.inBackoff > 0;
    const isSettled = counted.length === desired && !awaitsRestart && plan.starts.length === 0;
    return (
      isSettled &&
      counted.every((observed) => plan.isCurrent(observed) && plan.isAvailable(observed))
    );
  }

  /** An instance on a lost node may still be serving, so it is kept until it has been replaced. */
  #giveUpLost(): void {
    const plan = this.#plan;
    const { total, isExclusive, isHopeless } = this.#targets;
    if (plan.lost.length === 0) return;

    const serving = plan.instances.filter(
      (observed) => plan.isAvailable(observed) && !plan.mustLeaveNode(observed),
    );
    // An exclusive replacement cannot start while the lost instance exists. But if the new version
    // fits on no node (`isHopeless`), giving that instance up would gain nothing.
    const blocksReplacement = isExclusive && !isHopeless;
    const needed = blocksReplacement ? 0 : Math.max(0, total - serving.length);

    // If a node had an old instance and its unproven replacement, the old instance is kept.
    const { servedVersions } = plan.service;
    const rank = ({ instance }: ObservedInstance): number =>
      Number(instance.status?.health === 'healthy' && servedVersions.includes(instance.version));
    const bestFirst = plan.lost.toSorted(
      (a, b) => rank(b) - rank(a) || b.instance.createdAt - a.instance.createdAt,
    );
    for (const lost of bestFirst.slice(needed)) plan.stop(lost, `node ${lost.nodeId} was lost`);
  }

  /** Stops and returns the pending instances that have better chances elsewhere. */
  #stopMisplaced(): ObservedInstance[] {
    const misplaced: ObservedInstance[] = [];
    for (const observed of this.#plan.active()) {
      if (observed.state !== 'pending' || !this.#placer.isMisplaced(observed)) continue;
      this.#plan.stop(observed, 'it is placed again');
      this.#placer.avoid(observed.nodeId);
      misplaced.push(observed);
    }
    return misplaced;
  }

  /** If a service with data on nodes A, B and C scales down to two, it always keeps A and B. */
  #stopOnSurplusDataNodes(): void {
    const plan = this.#plan;
    const { dataNodeIds, replicas } = plan.service;
    const surplusNodeIds = dataNodeIds.slice(Math.max(this.#targets.total, replicas ?? 0));

    for (const observed of plan.active()) {
      const isOnSurplusNode = surplusNodeIds.includes(observed.nodeId as NodeId);
      if (isOnSurplusNode && isBoundToData(plan.versionOf(observed)))
        plan.stop(observed, 'its service has too many instances');
    }
  }

  /** Returns up to `max` failed current instances, which will be restarted. Forgets the rest. */
  #keepFailed(max: number): ObservedInstance[] {
    const plan = this.#plan;
    const failed = plan.instances.filter(
      (observed) => observed.state === 'failed' && plan.isCurrent(observed),
    );
    for (const { instance } of failed.slice(max)) plan.forgotten.add(instance.id);
    return failed.slice(0, max);
  }

  #keepOldVersion(): OldReplicas {
    const plan = this.#plan;
    const old = findVersionToKeep(plan);
    if (old === null) return NO_OLD_REPLICAS;

    const { total, maxSurge } = this.#targets;
    // Probation needs only one old worker. The replicas that the update adds had no old instance.
    const oldReplicas = hasServed(plan.service) ? 1 : (old.settings.replicas ?? 0);
    return keepOldVersion(plan, old, {
      instances: plan.instances,
      wanted: Math.min(total, oldReplicas),
      allowed: total + maxSurge - this.#listCountedForSurge().length,
    });
  }

  /** Replaces missing instances with the old version, because the desired version has no room. */
  #startFallback(fallback: ServiceVersion): void {
    const plan = this.#plan;
    const { desired, total, maxSurge } = this.#targets;
    const waitsForRoom = (observed: ObservedInstance): boolean =>
      observed.state === 'pending' && plan.isCurrent(observed);
    const placed = this.#listCountedForSurge().filter((observed) => !waitsForRoom(observed));
    const intact = placed.filter(
      (observed) => observed !== this.#unhealthy && !observed.instance.failure,
    );

    const failed = plan.instances.filter(
      (observed) => observed.state === 'failed' && plan.isFallback(observed),
    );
    const restartable = failed.filter((observed) => plan.isBackoffOver(observed));
    const inBackoff = failed.length - restartable.length;

    const missing = total - intact.length - inBackoff;
    const allowed = total + maxSurge - placed.length;
    const count = Math.min(missing, allowed);
    if (count <= 0 || !plan.room(fallback).fitsAnywhere()) return;

    // Instances of the desired version may go on waiting only as far as `maxSurge` allows.
    const unusedSurge = Math.max(0, desired + maxSurge - placed.length - count);
    const maxWaiting = plan.hasSingleWriter ? 0 : unusedSurge;
    for (const waiting of plan.active().filter(waitsForRoom).slice(maxWaiting))
      plan.stop(waiting, `version ${fallback.number} runs until there is room for it`);

    const restartCounts = restartable.map(({ instance }) => instance.restarts + 1);
    this.#start(fallback, this.#placer.place(fallback, count, intact), restartCounts);
  }

  /**
   * Starts the missing instances of the desired version. `kept` are the instances that stay,
   * `failed` wait for their restart, and `misplaced` were just stopped to be placed again.
   * `reserved` is the number of old instances that will start after their backoff.
   */
  #startCurrent(
    kept: readonly ObservedInstance[],
    failed: readonly ObservedInstance[],
    misplaced: readonly ObservedInstance[],
    reserved: number,
  ): void {
    const plan = this.#plan;
    const { desired, maxSurge } = this.#targets;
    const restartable = failed.filter((observed) => plan.isBackoffOver(observed));
    const inBackoff = failed.length - restartable.length;

    // A failing instance is replaced while it is still stopping, unless it is in a crash loop.
    const failing = plan.live().filter((observed) => this.#isFailingCurrent(observed));
    const inCrashLoop = failing.filter(
      ({ instance }) => instance.restarts > 0 && !wasStable(instance, plan.context.nowMs),
    ).length;

    const missing = desired - kept.length - inCrashLoop - inBackoff;
    const taken = this.#listCountedForSurge().length + plan.starts.length + reserved;
    const allowed = desired + maxSurge - taken;
    const count = Math.min(missing, allowed);
    if (count <= 0 || this.#mayCollide()) return;

    const destinations = this.#placer.place(plan.version, count, kept);
    const restarted = restartable.slice(0, destinations.length);
    for (const { instance } of restarted) plan.forgotten.add(instance.id);

    // The successor of a failing or unhealthy instance is restart number 1. The successor of a
    // misplaced instance keeps the count, because nothing has failed.
    const firstRestarts = failing.length - inCrashLoop + (this.#unhealthy === undefined ? 0 : 1);
    this.#start(plan.version, destinations, [
      ...new Array<number>(firstRestarts).fill(1),
      ...misplaced.map(({ instance }) => instance.restarts),
      ...restarted.map(({ instance }) => instance.restarts + 1),
    ]);
  }

  /**
   * Starts an instance in each place. A replacement continues its predecessor's count of restarts,
   * so that the backoff grows. If there are too few destinations, the last `restartCounts` win.
   */
  #start(
    version: ServiceVersion,
    destinations: readonly Destination[],
    restartCounts: number[],
  ): void {
    for (const destination of destinations) {
      const restarts = restartCounts.pop() ?? 0;
      this.#plan.starts.push({ ...destination, version: version.number, restarts });
    }
  }

  /** Whether a new instance could end up beside another instance, although it must run alone. */
  #mayCollide(): boolean {
    const plan = this.#plan;
    const mayMeetFallback = plan.hasSingleWriter && plan.starts.length > 0;
    const mayMeetLost = this.#targets.isExclusive && plan.lost.length > 0;
    return mayMeetFallback || mayMeetLost;
  }

  /** Whether a current instance is being stopped for a failure, by this plan or an earlier one. */
  #isFailingCurrent(observed: ObservedInstance): boolean {
    if (!this.#plan.isCurrent(observed)) return false;
    return Boolean(observed.instance.failure ?? this.#plan.stops.get(observed)?.isFailure);
  }

  /** The instances that count towards the limit of `replicas + maxSurge`. */
  #listCountedForSurge(): ObservedInstance[] {
    const counted = this.#plan.counted();
    if (this.#targets.stopsFirst) return counted;
    return counted.filter((observed) => !this.#plan.mustLeaveNode(observed));
  }
}

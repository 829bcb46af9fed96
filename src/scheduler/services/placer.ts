/*
 * Chooses the nodes for the new instances of a replicated service, during one plan.
 *
 * Each replica has a *place*: room on a node that stays reserved while one instance is replaced by
 * the next. A place without an active instance is *vacant*. A new instance goes to the first of
 * these that exists:
 *
 * 1. The node that has its data, if the version is a single writer (facts.ts), or else a vacant
 *    place.
 * 2. The least crowded node with room (spread.ts).
 *
 * If no node has room, the instance stays pending. It is then either *pinned*, which means that it
 * waits for one particular node, or it takes the first room that the scheduler finds.
 */

import { keepsFailing } from '../../cluster/queries/services/replica-places.ts';
import { isLeaving, type ObservedInstance } from '../../cluster/queries/services/services.ts';
import { findStartBlocker } from '../../cluster/state/queues/start-blockers.ts';
import type { TaskEntry } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import {
  type Destination,
  getDataNodeIds,
  isSingleWriter,
  type ServiceVersion,
} from '../../model/service.ts';
import { PATIENCE_MS } from './facts.ts';
import { hasStaticPort } from './free-capacity.ts';
import type { Plan } from './plan.ts';
import { Spread } from './spread.ts';

/** An instance that is still pending on its chosen node after this long may be placed again. */
const NODE_PATIENCE_MS = 2000;
/** For this long, new instances avoid a node on which an instance of the service has failed. */
const AVOID_MS = 300_000;

/** Where else the pending instances of a version could go. */
interface Alternatives {
  readonly spread: Spread;
  readonly hasRoom: boolean;
}

/** Counts these instances by zone and by node. */
export function createSpread(
  plan: Plan,
  instances: readonly ObservedInstance[],
  version = plan.version,
): Spread {
  const spread = new Spread(plan.context, plan.service, version);
  for (const { instance, nodeId } of instances) spread.add(nodeId, instance.zone);
  return spread;
}

const toNodeIds = (items: readonly { readonly nodeId: NodeId | null }[]) =>
  items.map(({ nodeId }) => nodeId);

export class Placer {
  readonly #plan: Plan;
  /** How many instances the service should have, not counting a surge. */
  readonly #replicas: number;
  readonly #instancesByNode: ReadonlyMap<NodeId | null, readonly ObservedInstance[]>;
  readonly #avoided = new Set<NodeId | null>();
  /** PERF: cached, because finding the alternatives is O(nodes). */
  readonly #alternatives = new Map<ServiceVersion, Alternatives>();

  constructor(plan: Plan, replicas: number) {
    this.#plan = plan;
    this.#replicas = replicas;
    this.#instancesByNode = Map.groupBy(plan.instances, ({ nodeId }) => nodeId);
  }

  /** Makes new instances prefer any other node that has room. */
  avoid(nodeId: NodeId | null): void {
    this.#avoided.add(nodeId);
  }

  /** Places up to `wanted` instances, so that they are spread evenly together with `existing`. */
  place(
    version: ServiceVersion,
    wanted: number,
    existing: readonly ObservedInstance[],
  ): Destination[] {
    const plan = this.#plan;
    const count = Math.min(wanted, plan.maxStarts);
    const spread = createSpread(plan, existing, version);

    for (const { nodeId, at } of plan.service.failures) {
      if (plan.context.nowMs - at < AVOID_MS) this.avoid(nodeId);
    }

    if (hasStaticPort(version) && spread.nodes.length === 0) return [];
    if (isSingleWriter(version)) return this.#placeSingleWriters(version, count, spread);
    if (plan.hasSingleWriter) return this.#pinToUnusedNodes(count, spread);
    return this.#placeOrdinary(version, count, spread);
  }

  /** Whether a pending instance should give up its node or zone, and be placed again. */
  isMisplaced(pending: ObservedInstance): boolean {
    const plan = this.#plan;
    const { state, nowMs } = plan.context;
    const { id, nodeId, zone, createdAt } = pending.instance;
    const version = plan.versionOf(pending);

    if (nodeId !== null) {
      if (getDataNodeIds(plan.service, version).includes(nodeId)) return false;
      if (isLeaving(state.nodes.get(nodeId))) return true;
    }

    const isBlockedEverywhere =
      findStartBlocker(state, state.tasks.get(id) as TaskEntry, nowMs) !== null;
    const patienceMs = nodeId === null ? PATIENCE_MS : NODE_PATIENCE_MS;
    if (isBlockedEverywhere || nowMs - createdAt < patienceMs) return false;
    if (nodeId === null) return zone !== null && this.#hasAlternative(version, zone);

    const isInOwnPlace = this.#countVacant(nodeId) >= 0 && this.#canReturn(version, nodeId);
    if (isInOwnPlace) return false;

    // Without an alternative, a pinned successor would only wait in the same way.
    const mayBePinnedAgain = plan.hasSingleWriter || hasStaticPort(version);
    return !mayBePinnedAgain || this.#hasAlternative(version, zone);
  }

  #placeOrdinary(version: ServiceVersion, count: number, spread: Spread): Destination[] {
    // If there is a choice of nodes, an instance with a static port is not pinned, so that it can
    // take the first node that has room.
    const mustPin = hasStaticPort(version) && spread.feasibleNodes.length <= count;

    const destinations = this.#takeVacant(version, count, spread);
    while (destinations.length < count)
      destinations.push(mustPin ? spread.pin(this.#avoided) : spread.place(this.#avoided));
    return destinations;
  }

  #placeSingleWriters(version: ServiceVersion, count: number, spread: Spread): Destination[] {
    const plan = this.#plan;
    const dataNodeIds = getDataNodeIds(plan.service, version);

    // Replicas that have data return to it, unless they are still running or waiting to restart.
    const inBackoff = plan.instances.filter(
      (observed) =>
        observed.state === 'failed' && plan.isCurrent(observed) && !plan.isBackoffOver(observed),
    );
    const busyNodeIds = new Set(toNodeIds([...plan.live(), ...inBackoff]));
    const returning: Destination[] = [];
    for (const nodeId of dataNodeIds.slice(0, this.#replicas)) {
      if (returning.length >= count || busyNodeIds.has(nodeId)) continue;
      if (plan.room(version).nodes.has(nodeId)) returning.push({ nodeId, zone: null });
    }

    // Only the replicas that have neither data nor an instance get a new node.
    const ofVersion = plan.live().filter((observed) => plan.versionOf(observed) === version);
    const replicasWithNode = new Set([...dataNodeIds, ...toNodeIds(ofVersion)]).size;
    const newCount = Math.min(this.#replicas - replicasWithNode, count - returning.length);
    spread.exclude(new Set(dataNodeIds));
    return [...returning, ...this.#pinToUnusedNodes(newCount, spread)];
  }

  /** Pins up to `count` instances, each to a node that has no other instance of the service. */
  #pinToUnusedNodes(count: number, spread: Spread): Destination[] {
    spread.exclude(new Set(toNodeIds(this.#plan.live())));

    const destinations: Destination[] = [];
    while (destinations.length < count && spread.nodes.length > 0) {
      const destination = spread.pin(this.#avoided);
      destinations.push(destination);
      spread.exclude(new Set([destination.nodeId]));
    }
    return destinations;
  }

  /** Picks up to `max` vacant places. An extra instance during an update gets no such place. */
  #takeVacant(version: ServiceVersion, max: number, spread: Spread): Destination[] {
    const plan = this.#plan;
    const staying = plan.active().filter((observed) => !plan.mustLeaveNode(observed));
    const count = Math.min(max, this.#replicas - staying.length);
    const isFreeToMove = this.#isFreeToMove(version);

    const taken: Destination[] = [];
    for (const { nodeId } of plan.service.places ?? []) {
      const blocking = this.#instancesOn(nodeId).filter((observed) =>
        this.#blocksPlace(observed, version),
      );
      const starting = plan.starts.filter((start) => start.nodeId === nodeId);
      const usable = this.#countVacant(nodeId) - blocking.length - starting.length;

      for (let i = 0; i < usable && taken.length < count; i++) {
        if (!this.#canReturn(version, nodeId)) break;
        if (isFreeToMove && spread.hasEmptierZone(nodeId)) break;
        spread.add(nodeId, null);
        taken.push({ nodeId, zone: null });
      }
    }
    return taken;
  }

  /** Replicas may change nodes during a rollout, unless clients already rely on a static port. */
  #isFreeToMove(version: ServiceVersion): boolean {
    const { rollout, stableVersion } = this.#plan.service;
    const hasEstablishedPort = hasStaticPort(version) && stableVersion !== null;
    return rollout.state === 'progressing' && !hasEstablishedPort;
  }

  /** Whether this instance has failed in such a way that its place must not be used now. */
  #blocksPlace(observed: ObservedInstance, version: ServiceVersion): boolean {
    const plan = this.#plan;
    const { state, instance } = observed;
    if (state !== 'failed' || plan.versionOf(observed) !== version) return false;
    if (plan.forgotten.has(instance.id)) return false;
    if (!plan.isBackoffOver(observed) || keepsFailing(observed)) return true;

    // One broken node must not fail a rollout, so a version that cannot start tries another node.
    return this.#isFreeToMove(version) && !instance.status?.wasHealthy;
  }

  #instancesOn(nodeId: NodeId): readonly ObservedInstance[] {
    return this.#instancesByNode.get(nodeId) ?? [];
  }

  /** The result is negative if the node has more active instances than places. */
  #countVacant(nodeId: NodeId): number {
    const { context, service } = this.#plan;
    const places = context.state.services.placesOn(nodeId).get(service.id);
    return (places?.replicas ?? 0) - this.#plan.active(this.#instancesOn(nodeId)).length;
  }

  #canReturn(version: ServiceVersion, nodeId: NodeId): boolean {
    const room = this.#plan.room(version);
    const hasDraining = this.#instancesOn(nodeId).some((each) => this.#plan.draining.has(each));
    if (hasDraining && !room.fitsOn(nodeId) && room.fitsAnywhere()) return false;

    return room.isReservedOn(nodeId) && room.nodes.get(nodeId)?.paused === false;
  }

  /** Whether some node has room now, or waiting in `zone` is futile. */
  #hasAlternative(version: ServiceVersion, zone: string | null): boolean {
    const { spread, hasRoom } = this.#alternatives.get(version) ?? this.#findAlternatives(version);
    return hasRoom || (zone !== null && !spread.feasibleZones.includes(zone));
  }

  #findAlternatives(version: ServiceVersion): Alternatives {
    const plan = this.#plan;
    const spread = createSpread(plan, [], version);
    if (plan.hasSingleWriter)
      spread.exclude(
        new Set([...getDataNodeIds(plan.service, version), ...toNodeIds(plan.live())]),
      );

    const alternatives = { spread, hasRoom: spread.findNode(new Set()) !== null };
    this.#alternatives.set(version, alternatives);
    return alternatives;
  }
}

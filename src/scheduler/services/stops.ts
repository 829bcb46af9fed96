/*
 * Chooses which instances of a replicated service to stop, when it scales down or is updated.
 *
 * Suppose that four old instances serve, and at least three must keep serving. The update may then
 * stop one instance. It takes an instance whose replacement will have room, from the most crowded
 * zone and node. If a fifth instance is already serving, one old instance is *surplus*: it needs no
 * replacement, so it can be stopped whether or not there is room.
 */

import { getRole } from '../../cluster/queries/services/probation.ts';
import type { ObservedInstance } from '../../cluster/queries/services/services.ts';
import type { NodeId } from '../../model/ids.ts';
import { Room } from './free-capacity.ts';
import { createSpread } from './placer.ts';
import { MAX_CHANGES, type Plan } from './plan.ts';
import type { Spread } from './spread.ts';
import type { Targets } from './targets.ts';

/**
 * The order in which surplus instances are stopped. Available instances come after all of these.
 */
const SURPLUS_ORDER = ['pending', 'unknown', 'unhealthy', 'starting', 'healthy'];

/** Stops the least useful instances until `desired` are left, and returns the rest. */
export function scaleDown(
  plan: Plan,
  instances: readonly ObservedInstance[],
  desired: number,
): readonly ObservedInstance[] {
  const count = Math.min(instances.length - desired, MAX_CHANGES);
  if (count <= 0) return instances;

  const rank = (observed: ObservedInstance): number =>
    plan.isAvailable(observed) ? SURPLUS_ORDER.length : SURPLUS_ORDER.indexOf(observed.state);
  const kept = [...instances];
  const spread = createSpread(plan, kept);
  for (let i = 0; i < count; i++) {
    const surplus = takeFromSpread(kept, spread, rank);
    kept.splice(kept.indexOf(surplus), 1);
    plan.stop(surplus, 'its service has too many instances');
  }
  return kept;
}

/** Stops as many as possible of these instances, which are outdated or must leave their nodes. */
export function stopOutdated(
  plan: Plan,
  targets: Targets,
  outdated: readonly ObservedInstance[],
): void {
  if (outdated.length === 0) return;

  // An instance that does not serve yet can stop at once, unless it was started because the desired
  // version has no room.
  for (const old of outdated) {
    if (old.state !== 'pending' && old.state !== 'starting') continue;
    const isStandIn = plan.isFallback(old) && !plan.mustLeaveNode(old);
    if (!isStandIn || plan.room().fitsReplacementOf(old)) plan.stopOutdated(old);
  }

  // Unhealthy instances are replaced at the same pace as if they were serving.
  const unhealthy = outdated.filter(({ state }) => state === 'unhealthy');
  stopDownTo(plan, targets, unhealthy, plan.minHealthy, plan.active(unhealthy).length);

  const healthy = outdated.filter(({ state }) => state === 'healthy');
  // A drain keeps all replicas serving, unless an instance must stop before its replacement starts.
  // `total` exceeds `desired` if old instances are kept because the new version fits nowhere.
  const moving = healthy.filter((old) => plan.mustLeaveNode(old));
  const mayDrainInterrupt = targets.stopsFirst && targets.total === targets.desired;
  stopDownTo(plan, targets, moving, mayDrainInterrupt ? plan.minHealthy : targets.total);

  // If an earlier rollout has left an instance behind, a stop would not let a replacement start.
  const live = plan.live();
  const isStartDelayed =
    live.length > targets.total && live.some((observed) => plan.delaysStarts(observed));
  const staying = healthy.filter((old) => !plan.mustLeaveNode(old));
  stopDownTo(plan, targets, staying, isStartDelayed ? targets.total : plan.minHealthy);
}

/**
 * Stops instances from `outdated` for as long as more than `minServing` instances are serving.
 * `extraServing` is a number of unhealthy instances to count as serving.
 */
function stopDownTo(
  plan: Plan,
  targets: Targets,
  outdated: readonly ObservedInstance[],
  minServing: number,
  extraServing = 0,
): void {
  const candidates = plan.active(outdated);
  const healthy = plan.active().filter(({ state }) => state === 'healthy');
  const serving = healthy.filter(
    (observed) => plan.isServing(observed) || plan.mustLeaveNode(observed),
  );
  const servingCount = serving.length + extraServing;
  const maxStops = Math.min(servingCount - minServing, MAX_CHANGES);
  if (candidates.length === 0 || maxStops <= 0) return;

  const room = foreseeRoom(plan, targets);
  const spread = createSpread(plan, healthy);
  for (let stopped = 0; stopped < maxStops && candidates.length > 0; stopped++) {
    const hasSurplus = servingCount - stopped > targets.total;
    const old = hasSurplus
      ? stopSurplus(plan, candidates, room, spread)
      : stopReplaceable(plan, candidates, room, spread);
    if (old === null) return;
    candidates.splice(candidates.indexOf(old), 1);
  }
}

/**
 * The room that will be left when the stopping instances have ended and the missing ones run. A
 * draining instance may keep its room for hours, so that room does not count.
 */
function foreseeRoom(plan: Plan, { desired }: Targets): Room {
  const room = new Room(plan.context.state, plan.service, plan.version);
  for (const observed of plan.counted()) {
    if (observed.state === 'stopping' || plan.stops.has(observed)) room.assumeEnded(observed);
  }

  const placed = plan.active().filter(({ state }) => state !== 'pending');
  const missing = Math.min(desired - placed.length, MAX_CHANGES);
  for (let i = 0; i < missing; i++) {
    const hasFoundRoom = room.assumeStart();
    if (!hasFoundRoom) break;
  }
  return room;
}

/** If v3 is applied while v2 is on probation, v2 must stop first, because only v1 is known to work. */
function preferAbandoned({ service }: Plan, candidates: readonly ObservedInstance[]) {
  if (service.probation === undefined) return candidates;
  const abandoned = candidates.filter(
    ({ instance }) => getRole(service, instance.version) === 'abandoned',
  );
  return abandoned.length > 0 ? abandoned : candidates;
}

/** Stops and returns a candidate, preferably one whose end makes room for the next new instance. */
function stopSurplus(
  plan: Plan,
  candidates: readonly ObservedInstance[],
  room: Room,
  spread: Spread,
): ObservedInstance {
  const rank = (candidate: ObservedInstance): number => (room.fitsReplacementOf(candidate) ? 0 : 1);
  const old = takeFromSpread(preferAbandoned(plan, candidates), spread, rank);
  plan.stopOutdated(old);
  room.assumeEnded(old);
  return old;
}

/**
 * Stops and returns a candidate whose replacement will have room. Returns null if there is none.
 */
function stopReplaceable(
  plan: Plan,
  candidates: readonly ObservedInstance[],
  room: Room,
  spread: Spread,
): ObservedInstance | null {
  // In a drain, it is enough if the fallback version has room.
  const hasReplacement = (old: ObservedInstance): boolean =>
    room.fitsReplacementOf(old) || (plan.mustLeaveNode(old) && plan.isReplaceable(old));
  const replaceable = candidates.filter(hasReplacement);
  if (replaceable.length === 0) return null;

  const old = takeFromSpread(preferAbandoned(plan, replaceable), spread);
  const nextNodeId = room.fitsInPlaceOf(old) ? undefined : findNextNode(plan, room, spread);
  plan.stopOutdated(old, nextNodeId);
  room.assumeEnded(old);
  room.assumeStart(nextNodeId);
  return old;
}

/**
 * Finds a node for a replacement. The node must have room both now, and after the stops and starts
 * that `room` assumes. A node on which a preflight checks the new version is preferred.
 */
function findNextNode(plan: Plan, room: Room, spread: Spread): NodeId | undefined {
  const checked = new Set(plan.service.preflights?.map(({ nodeId }) => nodeId));
  const nodeIds = spread.nodes.map(({ id }) => id);
  const withRoom = nodeIds.filter((id) => room.fitsOn(id) && plan.room().fitsOn(id));
  withRoom.sort((a, b) => Number(checked.has(b)) - Number(checked.has(a)) || spread.compare(a, b));
  return withRoom[0];
}

/**
 * Picks the instance with the lowest rank. Ties go to the most crowded zone and node, and then to
 * the newest instance. The picked instance is subtracted from the counts in `spread`.
 */
function takeFromSpread(
  instances: readonly ObservedInstance[],
  spread: Spread,
  rank: (observed: ObservedInstance) => number = () => 0,
): ObservedInstance {
  const compare = (a: ObservedInstance, b: ObservedInstance): number =>
    rank(a) - rank(b) ||
    spread.compare(b.nodeId, a.nodeId) ||
    b.instance.createdAt - a.instance.createdAt;
  const picked = instances.reduce((best, other) => (compare(best, other) <= 0 ? best : other));
  spread.add(picked.nodeId, picked.instance.zone, -1);
  return picked;
}

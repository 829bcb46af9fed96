import { followReferences } from '../../cluster/queries/addresses.js';
import { findApplicationMove } from '../../cluster/queries/application-node.js';
import { findPlaces } from '../../cluster/queries/places.js';
import { isPreflightRunning } from '../../cluster/queries/preflights.js';
import {
  findAwaitedService,
  findBeforeRollout,
  findFailedDependency,
  findGateAction,
  findLostBeforeRollout,
  findPreflightChange,
  isInCycle,
} from '../../cluster/queries/rollout-gates.js';
import { isSame, type ObservedInstance } from '../../cluster/queries/services.js';
import { listOtherMembers } from '../../cluster/queries/update-groups.js';
import { formatExactDuration } from '../../model/durations.js';
import {
  asRunning,
  getVersion,
  isRollingOut,
  type Service,
  type ServiceChange,
} from '../../model/service.js';
import { planGlobal } from './global.js';
import { findObstacle } from './obstacles.js';
import { planPlaces } from './places.js';
import { Plan } from './plan.js';
import { planReplicated } from './replicated.js';
import type { ServiceContext } from './spread.js';

/**
 * Returns the next change that brings a service closer to its desired state
 * (docs/guides/services.md), or null if there is nothing to do now. The change follows from the
 * state alone, so a new leader can continue a rollout. PERF: O(instances), and O(nodes) for a
 * global service, an update or a start.
 */
export function planService(context: ServiceContext, service: Service): ServiceChange | null {
  const applicationNodeId = planApplicationMove(context, service);
  if (applicationNodeId !== null) return { ...NO_CHANGE, applicationNodeId };

  const { hold: gate } = getVersion(service);
  const hasHoldAction =
    findGateAction(context.state, service) !== null ||
    findPreflightChange(context.state, service, context.nowMs) !== null;
  const change =
    gate === undefined || service.isRemoving
      ? planInstances(new Plan(context, service))
      : planAtGate(context, service, hasHoldAction);

  const newPlaces = change?.start.length ? [] : planPlaces(context, service);
  // Applying any change updates the service's places and references. So if those are outdated, even
  // an empty change is needed.
  const hasItsPlaces = (): boolean =>
    isSame(findPlaces(context.state, service, newPlaces), service.places ?? []);
  const hasItsReferences = followReferences(context.state, service, context.nowMs) === service;
  if (change === null && !hasHoldAction && hasItsReferences && hasItsPlaces()) return null;

  return {
    ...(change ?? NO_CHANGE),
    ...(newPlaces.length > 0 && { newPlaces }),
    ...(hasHoldAction && { hasHoldAction }),
  };
}

/**
 * An application's volumes will be created on the node that is chosen here, so a node with a nearly
 * full disk is the last resort.
 */
function planApplicationMove({ state, isConnected, hasLowDisk }: ServiceContext, service: Service) {
  const best = findApplicationMove(state, service, isConnected);
  if (best === null || !hasLowDisk?.(best)) return best;
  return findApplicationMove(state, service, (id) => isConnected(id) && !hasLowDisk(id)) ?? best;
}

export const NO_CHANGE: ServiceChange = {
  stop: [],
  minHealthy: 0,
  forget: [],
  start: [],
  isDone: false,
  hasServed: false,
  failure: null,
};

/** Keeps the previous version running while the desired version is held at its gate. */
function planAtGate(
  context: ServiceContext,
  service: Service,
  isDue: boolean,
): ServiceChange | null {
  const failure =
    findFailedDependency(context.state, service) ?? findLostBeforeRollout(context.state, service);
  if (failure !== null) return { ...NO_CHANGE, failure };
  if (!isDue && isGateOverdue(context, service))
    return { ...NO_CHANGE, failure: describeOverdue(context, service) };

  const running = asRunning(service);
  return running === service ? null : planInstances(new Plan(context, running, true));
}

/**
 * Whether a held version has missed its progress deadline. That deadline does not apply while the
 * `beforeRollout` task is running, or while a dependency is being rolled out, because both have
 * deadlines of their own.
 */
function isGateOverdue(context: ServiceContext, service: Service): boolean {
  const { state, nowMs } = context;
  if (service.rollout.state !== 'progressing' || !isPastDeadline(context, service)) return false;

  const status = findBeforeRollout(state, service)?.status;
  if (status === undefined)
    return (
      findAwaitedService(state, service)?.problem !== 'is being rolled out' ||
      isInCycle(state, service)
    );

  const waitedMs =
    nowMs - (status.attempts.findLast((each) => each.outcome === 'lost')?.finishedAt ?? 0);
  return status.state === 'pending' && waitedMs >= service.update.progressDeadline;
}

function planInstances(plan: Plan): ServiceChange | null {
  const { context, service, isAtGate } = plan;
  const { isRemoving, replicas, rollout, version, stableVersion, servedVersions } = service;
  const { all, silent, stops, forgotten, starts } = plan;

  for (const each of all)
    if (each.state === 'unhealthy' && !each.instance.status?.wasHealthy) stopUnhealthy(plan, each);
    else if (each.state === 'failed' && (isRemoving || !plan.isCurrent(each)))
      if (!plan.isFallback(each) || plan.isDue(each)) forgotten.add(each.instance.id);

  let isDone: boolean;
  let failure: string | null = null;
  if (isRemoving) {
    for (const each of [...plan.active(), ...silent])
      plan.stop(each, 'its service is being removed');
    isDone = all.length + silent.length === 0 && !findBeforeRollout(context.state, service);
    isDone &&= !service.preflights?.length;
  } else {
    const unhealthy = replaceUnhealthy(plan);
    const isAtGoal =
      replicas === null ? planGlobal(plan) : planReplicated(plan, replicas, unhealthy);
    // A version that has never had an instance is unproven, and must not become the stable version.
    const hasRun = plan.live().length > 0 || stableVersion === version;
    isDone = isAtGoal && hasRun && rollout.state !== 'complete' && rollout.state !== 'rolledBack';
    if (isAtGate) isDone = false;
    else if (!isDone && isOverdue(plan)) {
      isDone = isNoWorse(plan);
      if (!isDone && rollout.state === 'progressing') failure = giveUp(plan);
    }
  }

  const hasServed =
    !isAtGate &&
    servedVersions.at(-1) !== version &&
    all.some((each) => plan.isCurrent(each) && plan.isAvailable(each));
  const changes = stops.size + forgotten.size + starts.length;
  if (!isDone && !hasServed && failure === null && changes === 0) return null;

  const healthy = plan.active().filter(({ state }) => state === 'healthy').length;
  return {
    stop: [...stops.values()],
    minHealthy: Math.min(plan.minHealthy, healthy),
    forget: [...forgotten],
    start: starts,
    isDone,
    hasServed,
    failure,
  };
}

const stopUnhealthy = (plan: Plan, each: ObservedInstance): void =>
  plan.stop(each, `it is unhealthy: ${each.instance.status?.message}`, true);

/**
 * Replaces the instances that have turned unhealthy. They are replaced one at a time, because the
 * cause may lie outside them, as with a database that is down. The next instance is stopped once
 * its replacement serves, or after `healthyDeadline`. Returns that next instance.
 */
function replaceUnhealthy(plan: Plan): ObservedInstance | undefined {
  const { replicas, update } = plan.service;
  const since = ({ instance }: ObservedInstance): number => instance.status?.since ?? 0;
  const active = plan.active();
  const unhealthy = active
    .filter(({ state }) => state === 'unhealthy')
    .sort((a, b) => since(a) - since(b) || (a.instance.id < b.instance.id ? -1 : 1));
  const next = unhealthy.find((each) => plan.isReplaceable(each)) ?? unhealthy[0];
  if (next === undefined) return undefined;

  const serving = active.filter((each) => plan.isServing(each) && !plan.isMoving(each)).length;
  const isReplaced = replicas !== null && serving + unhealthy.length > replicas;

  // A replacement that keeps failing delays the other replacements only if no instance is serving,
  // because all failures may then have the same cause.
  const waitsForCrashLoop = serving === 0 && unhealthy.length > 1;
  const isUnderWay = (each: ObservedInstance): boolean => {
    const { failure, restarts } = each.instance;
    if (each.state === 'unhealthy' && !plan.stops.has(each)) return false;
    if (plan.isServing(each) || (failure === null && restarts === 0)) return false;
    if (plan.lacksRoom(each) && !plan.room().fits(each.nodeId)) return false;
    if (['unknown', 'failed'].includes(each.state) && !plan.isReplaceable(each)) return false;
    return restarts <= 1 || waitsForCrashLoop;
  };

  const isDue = plan.context.nowMs - since(next) >= update.healthyDeadline;
  if (isReplaced || (isDue && !plan.all.some(isUnderWay) && plan.isReplaceable(next)))
    stopUnhealthy(plan, next);
  return next;
}

function isPastDeadline(context: ServiceContext, service: Service) {
  const { state, nowMs, outageEndedAt, pausedAt } = context;
  if (isPreflightRunning(state, service)) return false;
  const { rollout, update, replicas } = service;
  const since = Math.max(rollout.progressAt, outageEndedAt, pausedAt);
  return isRollingOut(service) && replicas !== 0 && nowMs - since >= update.progressDeadline;
}

function describeOverdue({ state, nowMs }: ServiceContext, service: Service): string {
  const obstacle = findObstacle(state, service, nowMs, [service.queue]);
  return `no progress for ${formatExactDuration(service.update.progressDeadline)}: ${obstacle ?? 'its instances do not stay healthy'}`;
}

/**
 * Whether the rollout has missed its progress deadline. The services of an update group wait for
 * each other, so progress of any member counts for all members.
 */
function isOverdue(plan: Plan): boolean {
  const { context, service } = plan;
  if (!isStalled(plan)) return false;
  return listOtherMembers(context.state, service.id).every((other) =>
    isRollingOut(other) && other.replicas !== 0 && !getVersion(other).hold
      ? isStalled(new Plan(context, other))
      : context.nowMs - other.rollout.progressAt >= service.update.progressDeadline,
  );
}

/**
 * Whether this service alone has made no progress within its deadline. That deadline does not apply
 * while an instance is starting or stopping, because starts and stops have their own deadlines.
 */
function isStalled(plan: Plan): boolean {
  const { state } = plan.context;
  const { update } = plan.service;
  if (!isPastDeadline(plan.context, plan.service)) return false;
  return !plan.all.some((each) => {
    const { id, status, restarts } = each.instance;
    if (each.state === 'stopping') return state.tasks.get(id)?.status.stuckAt === 0;
    const isStarting = each.state === 'starting' && status?.health !== 'waiting';
    return isStarting && plan.isCurrent(each) && restarts <= update.maxFailures;
  });
}

/**
 * Whether an overdue rollout may count as done although replicas are missing. All instances must be
 * current, and at least as many must be available as a rollback would bring. If the rollout is
 * itself a rollback, one available instance is enough.
 */
function isNoWorse(plan: Plan): boolean {
  const live = plan.live();
  const isRollback = plan.service.rollout.state === 'rollingBack';
  const before = isRollback ? 1 : plan.fallback?.settings.replicas || Number.POSITIVE_INFINITY;
  return (
    live.every((each) => plan.isCurrent(each)) &&
    live.filter((each) => plan.isAvailable(each)).length >= before
  );
}

/**
 * Gives up an overdue rollout. Returns the reason for the failure, or null if instances must be
 * stopped first, so that the failure has to wait for the next change.
 */
function giveUp(plan: Plan): string | null {
  const reason = describeOverdue(plan.context, plan.service);
  plan.starts.length = 0;

  // Stop the instances that are waiting for a mount first, because only the end of such an instance
  // proves that it has never started.
  const waiting = plan.active().filter(({ instance }) => instance.status?.health === 'waiting');
  if (plan.fallback === null || waiting.length === 0) return reason;
  for (const each of waiting) plan.stop(each, reason, true);
  return null;
}

/*
 * Finds the next change that brings a service closer to its desired state. Suppose that a user
 * applies v2 of a service. Over many calls of `planService`, the rollout goes through these stages:
 *
 * 1. v2 may first wait at its *gate*, for example for a dependency or its `beforeRollout` task. In
 *    the meantime, v1 is kept running.
 * 2. The instances are replaced, a few at a time (replicated.ts or global.ts).
 * 3. The rollout is done when v2 is available everywhere. It fails if it makes no progress for too
 *    long (progress-deadline.ts).
 *
 * Each change follows from the state alone, so a new leader can continue a rollout.
 * Rules: docs/guides/services.md.
 */

import { isAboutToReturn } from '../../cluster/queries/deployments/deployments.ts';
import { findApplicationMove } from '../../cluster/queries/deployments/single-node.ts';
import { followReferences } from '../../cluster/queries/services/addresses.ts';
import { findPlaces } from '../../cluster/queries/services/replica-places.ts';
import {
  findBeforeRollout,
  findFailedDependency,
  findGateAction,
  findLostBeforeRollout,
  findPreflightChange,
} from '../../cluster/queries/services/rollout-gates.ts';
import { isSame, type ObservedInstance } from '../../cluster/queries/services/services.ts';
import type { NodeId } from '../../model/ids.ts';
import {
  asRunning,
  findCurrentProbation,
  getVersion,
  type Service,
  type ServiceChange,
} from '../../model/service.ts';
import { findVerdict } from '../../model/services/probation.ts';
import { planGlobal } from './global.ts';
import { Plan } from './plan.ts';
import { describeOverdue, isGateOverdue, isOverdue } from './progress-deadline.ts';
import { planPlaces } from './replica-places.ts';
import { planReplicated } from './replicated.ts';
import type { ServiceContext } from './spread.ts';
import { replaceUnhealthy, stopUnhealthy } from './unhealthy.ts';

export const NO_CHANGE: ServiceChange = {
  stop: [],
  minHealthy: 0,
  forget: [],
  start: [],
  isDone: false,
  hasServed: false,
  failure: null,
};

/** Whether a change ends the rollout or the removal, and how. */
type Outcome = Pick<ServiceChange, 'isDone' | 'failure'>;
const DONE: Outcome = { isDone: true, failure: null };
const NO_OUTCOME: Outcome = { isDone: false, failure: null };

/**
 * Returns null if there is nothing to do now. PERF: O(instances), and O(nodes) for a global
 * service, an update or a start.
 */
export function planService(context: ServiceContext, service: Service): ServiceChange | null {
  const { state, nowMs } = context;
  const applicationNodeId = planApplicationMove(context, service);
  if (applicationNodeId !== null) return { ...NO_CHANGE, applicationNodeId };

  const isAtGate = getVersion(service).hold !== undefined && !service.isRemoving;
  // Whether the gate or a *preflight*, which checks the new version on a node, has a step to take.
  const hasGateAction =
    findGateAction(state, service) !== null || findPreflightChange(state, service, nowMs) !== null;
  const change = isAtGate
    ? planAtGate(context, service, hasGateAction)
    : planInstances(new Plan(context, service));

  const startsInstances = change !== null && change.start.length > 0;
  const newPlaces = startsInstances ? [] : planPlaces(context, service);

  const isNeeded = change !== null || hasGateAction || isRecordStale(context, service, newPlaces);
  if (!isNeeded) return null;
  return {
    ...(change ?? NO_CHANGE),
    ...(newPlaces.length > 0 && { newPlaces }),
    ...(hasGateAction && { hasHoldAction: true }),
  };
}

/**
 * Whether the service has outdated addresses of other services, or outdated *places* (the room that
 * nodes reserve for its replicas). Applying any change, even an empty one, refreshes both.
 */
function isRecordStale(
  { state, nowMs }: ServiceContext,
  service: Service,
  newPlaces: readonly NodeId[],
): boolean {
  if (followReferences(state, service, nowMs) !== service) return true;
  return !isSame(findPlaces(state, service, newPlaces), service.places ?? []);
}

/**
 * Returns the node to which a single-node application should move, or null. Its volumes will be
 * created there, so a node with a nearly full disk is the last resort.
 */
function planApplicationMove({ state, isConnected, hasLowDisk }: ServiceContext, service: Service) {
  const best = findApplicationMove(state, service, isConnected);
  if (best === null || !hasLowDisk?.(best)) return best;
  return findApplicationMove(state, service, (id) => isConnected(id) && !hasLowDisk(id)) ?? best;
}

/** Keeps the previous version running while the desired version waits at its gate. */
function planAtGate(
  context: ServiceContext,
  service: Service,
  hasGateAction: boolean,
): ServiceChange | null {
  const failure =
    findFailedDependency(context.state, service) ?? findLostBeforeRollout(context.state, service);
  if (failure !== null) return { ...NO_CHANGE, failure };
  if (!hasGateAction && isGateOverdue(context, service))
    return { ...NO_CHANGE, failure: describeOverdue(context, service) };

  const previous = asRunning(service);
  const hasPreviousVersion = previous !== service;
  return hasPreviousVersion ? planInstances(new Plan(context, previous, { isAtGate: true })) : null;
}

function planInstances(plan: Plan): ServiceChange | null {
  for (const observed of plan.instances) {
    const hasFailedToStart =
      observed.state === 'unhealthy' && !observed.instance.status?.wasHealthy;
    if (hasFailedToStart) stopUnhealthy(plan, observed);
    else if (isObsoleteFailure(plan, observed)) plan.forgotten.add(observed.instance.id);
  }

  const outcome = plan.service.isRemoving ? planRemoval(plan) : planRollout(plan);
  return toChange(plan, outcome);
}

/** The record of a failed instance is needed only for as long as it determines a restart. */
function isObsoleteFailure(plan: Plan, observed: ObservedInstance): boolean {
  if (observed.state !== 'failed') return false;
  if (plan.service.isRemoving) return true;
  if (plan.isCurrent(observed)) return false;
  return !plan.isFallback(observed) || plan.isBackoffOver(observed);
}

function planRemoval(plan: Plan): Outcome {
  const { context, service, instances, lost } = plan;
  for (const observed of [...plan.active(), ...lost])
    plan.stop(observed, 'its service is being removed');

  if (instances.length > 0 || lost.length > 0) return NO_OUTCOME;
  const hasPreflights = (service.preflights?.length ?? 0) > 0;
  return findBeforeRollout(context.state, service) || hasPreflights ? NO_OUTCOME : DONE;
}

/** Keeps the desired instances running, and decides whether that ends a rollout. */
function planRollout(plan: Plan): Outcome {
  const { replicas, rollout, version, stableVersion } = plan.service;
  const probation = plan.isAtGate ? null : findCurrentProbation(plan.service);
  const verdict = probation && findVerdict(probation);
  if (verdict !== null) return { isDone: false, failure: verdict.reason };

  const unhealthy = replaceUnhealthy(plan);
  const isAtGoal = replicas === null ? planGlobal(plan) : planReplicated(plan, replicas, unhealthy);
  if (plan.isAtGate) return NO_OUTCOME;

  // A version that has never had an instance is unproven, and must not become the stable version.
  const hasRun = plan.counted().length > 0 || stableVersion === version;
  const hasEnded = rollout.state === 'complete' || rollout.state === 'rolledBack';
  // An unhealthy instance can fail a rollout when its replacement is already serving. Completing
  // that rollout at once would erase the failure before the deployment has acted on it.
  const mustStayFailed =
    rollout.state === 'failed' && isAboutToReturn(plan.context.state, plan.service);
  if (isAtGoal && hasRun && !hasEnded && !mustStayFailed) return DONE;

  if (!isOverdue(plan)) return NO_OUTCOME;
  if (isNoWorseThanRollback(plan)) return DONE;
  return rollout.state === 'progressing' ? giveUp(plan) : NO_OUTCOME;
}

/**
 * Whether an overdue rollout may count as done although replicas are missing. All instances must be
 * current, and at least as many must be available as a rollback would bring. If the rollout is
 * itself a rollback, one available instance is enough.
 */
function isNoWorseThanRollback(plan: Plan): boolean {
  const counted = plan.counted();
  if (!counted.every((observed) => plan.isCurrent(observed))) return false;

  const available = counted.filter((observed) => plan.isAvailable(observed)).length;
  if (plan.service.rollout.state === 'rollingBack') return available >= 1;
  const oldReplicas = plan.fallback?.settings.replicas ?? 0;
  return oldReplicas > 0 && available >= oldReplicas;
}

/** Fails an overdue rollout. If instances must be stopped first, a later change will fail it. */
function giveUp(plan: Plan): Outcome {
  const failure = describeOverdue(plan.context, plan.service);
  plan.starts.length = 0;

  // Stop the instances that are waiting for a mount first, because only the end of such an instance
  // proves that it has never started.
  const waiting = plan.active().filter(({ instance }) => instance.status?.health === 'waiting');
  if (plan.fallback === null || waiting.length === 0) return { isDone: false, failure };
  for (const observed of waiting) plan.stop(observed, failure, { isFailure: true });
  return NO_OUTCOME;
}

function toChange(plan: Plan, { isDone, failure }: Outcome): ServiceChange | null {
  const { stops, forgotten, starts } = plan;
  const hasServed = hasBegunToServe(plan);
  const changesRollout = isDone || hasServed || failure !== null;
  const changesInstances = stops.size + forgotten.size + starts.length > 0;
  if (!changesRollout && !changesInstances) return null;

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

/** Whether the desired version has an available instance, which the service has yet to record. */
function hasBegunToServe(plan: Plan): boolean {
  const { servedVersions, version } = plan.service;
  if (plan.isAtGate || servedVersions.at(-1) === version) return false;
  return plan.instances.some((observed) => plan.isCurrent(observed) && plan.isAvailable(observed));
}

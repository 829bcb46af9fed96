/*
 * Replaces the instances that were healthy and have turned unhealthy. Suppose that a database is
 * down, so that all web servers fail their health checks. Restarting all of them would not help.
 * They are therefore replaced one at a time. The next instance is stopped once its replacement
 * serves, or once it has been unhealthy for `healthyDeadline` and no other restart is under way.
 */

import type { ObservedInstance } from '../../cluster/queries/services/services.ts';
import type { Plan } from './plan.ts';

export function stopUnhealthy(plan: Plan, observed: ObservedInstance): void {
  plan.stop(observed, `it is unhealthy: ${observed.instance.status?.message}`, { isFailure: true });
}

const unhealthySince = ({ instance }: ObservedInstance): number => instance.status?.since ?? 0;

const longestUnhealthyFirst = (a: ObservedInstance, b: ObservedInstance): number =>
  unhealthySince(a) - unhealthySince(b) || (a.instance.id < b.instance.id ? -1 : 1);

/** Returns the unhealthy instance to replace next, and stops it if its time has come. */
export function replaceUnhealthy(plan: Plan): ObservedInstance | undefined {
  const { replicas, update } = plan.service;
  const active = plan.active();
  const unhealthy = active.filter(({ state }) => state === 'unhealthy').sort(longestUnhealthyFirst);
  const next = unhealthy.find((observed) => plan.isReplaceable(observed)) ?? unhealthy[0];
  if (next === undefined) return undefined;

  const serving = active.filter(
    (observed) => plan.isServing(observed) && !plan.mustLeaveNode(observed),
  );
  const isReplaced = replicas !== null && serving.length + unhealthy.length > replicas;
  if (isReplaced) {
    stopUnhealthy(plan, next);
    return next;
  }

  const isDue = plan.context.nowMs - unhealthySince(next) >= update.healthyDeadline;
  if (!isDue) return next;

  // A replacement that keeps failing delays the other replacements only if no instance is serving,
  // because all failures may then have the same cause.
  const waitsForCrashLoop = serving.length === 0 && unhealthy.length > 1;
  const restarting = plan.instances.filter((observed) => isRestartUnderWay(plan, observed));
  const mustWait = restarting.some(({ instance }) => instance.restarts <= 1 || waitsForCrashLoop);
  if (!mustWait && plan.isReplaceable(next)) stopUnhealthy(plan, next);
  return next;
}

/** Whether this instance has failed or replaces a failed instance, and the restart can succeed. */
function isRestartUnderWay(plan: Plan, observed: ObservedInstance): boolean {
  const { state, instance, nodeId } = observed;
  const waitsForOwnTurn = state === 'unhealthy' && !plan.stops.has(observed);
  const isPartOfRestart = instance.failure !== null || instance.restarts > 0;
  if (waitsForOwnTurn || !isPartOfRestart || plan.isServing(observed)) return false;

  if (plan.draining.has(observed) && !plan.isCurrent(observed)) return false;
  if (plan.lacksRoom(observed))
    return nodeId === null ? plan.room().fitsAnywhere() : plan.room().fitsOn(nodeId);
  if (state === 'unknown' || state === 'failed') return plan.isReplaceable(observed);
  return true;
}

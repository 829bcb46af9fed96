import type { ObservedInstance } from '../../cluster/queries/services.js';
import { formatExactDuration } from '../../model/durations.js';
import { isRollingOut, type Service, type ServiceStep } from '../../model/service.js';
import { planGlobal } from './global.js';
import { findObstacle } from './obstacles.js';
import { Plan } from './plan.js';
import { planReplicated } from './replicated.js';
import type { ServiceContext } from './spread.js';

/**
 * The next step towards what a service should be (docs/services.md), or null if there is none now.
 * It follows from the state alone, so a new leader continues a rollout. PERF: O(instances), and
 * O(nodes) for a global service, an update or a start.
 */
export function planService(context: ServiceContext, service: Service): ServiceStep | null {
  const plan = new Plan(context, service);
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
    isDone = all.length + silent.length === 0;
  } else {
    const unhealthy = replaceUnhealthy(plan);
    const isAtGoal =
      replicas === null ? planGlobal(plan) : planReplicated(plan, replicas, unhealthy);
    // A version that has never had an instance is unproven, and must not become the stable one.
    const hasRun = plan.live().length > 0 || stableVersion === version;
    isDone = isAtGoal && hasRun && rollout.state !== 'complete' && rollout.state !== 'rolledBack';
    if (!isDone && isOverdue(plan)) {
      isDone = isNoWorse(plan);
      if (!isDone && rollout.state === 'progressing') failure = giveUp(plan);
    }
  }
  const hasServed =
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
 * Instances that have turned unhealthy are replaced one at a time, because the cause may lie outside
 * them. The next is stopped once its replacement serves, or after `healthyDeadline`. Returns it.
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
  // A replacement that keeps failing holds the others back only while all may have the same cause.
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

/** The deadline does not run while an instance starts or stops, which has deadlines of its own. */
function isOverdue(plan: Plan): boolean {
  const { state, nowMs, outageEndedAt, pausedAt } = plan.context;
  const { rollout, update, replicas } = plan.service;
  const since = Math.max(rollout.progressAt, outageEndedAt, pausedAt);
  if (!isRollingOut(plan.service) || replicas === 0 || nowMs - since < update.progressDeadline)
    return false;
  return !plan.all.some((each) => {
    const { id, status, restarts } = each.instance;
    if (each.state === 'stopping') return state.tasks.get(id)?.status.stuckAt === 0;
    const isStarting = each.state === 'starting' && status?.health !== 'waiting';
    return isStarting && plan.isCurrent(each) && restarts <= update.maxFailures;
  });
}

/** Whether only replicas are missing that a rollback would not bring, or has failed to bring. */
function isNoWorse(plan: Plan): boolean {
  const live = plan.live();
  const isRollback = plan.service.rollout.state === 'rollingBack';
  const before = isRollback ? 1 : plan.fallback?.settings.replicas || Number.POSITIVE_INFINITY;
  return (
    live.every((each) => plan.isCurrent(each)) &&
    live.filter((each) => plan.isAvailable(each)).length >= before
  );
}

/** Returns why the rollout fails, or null if that must wait for the next step. */
function giveUp(plan: Plan): string | null {
  const { context, service } = plan;
  const obstacle = findObstacle(context.state, service, context.nowMs);
  const deadline = formatExactDuration(service.update.progressDeadline);
  const reason = `no progress for ${deadline}: ${obstacle ?? 'its instances do not stay healthy'}`;
  plan.starts.length = 0;
  // Only the end of an instance that waits for a mount proves that it has never started.
  const waiting = plan.active().filter(({ instance }) => instance.status?.health === 'waiting');
  if (plan.fallback === null || waiting.length === 0) return reason;
  for (const each of waiting) plan.stop(each, reason, true);
  return null;
}

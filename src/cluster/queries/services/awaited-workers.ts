/*
 * Suppose that v1 of a service runs a worker, and v2 has a wrong address for the managers. The
 * process of v2 is healthy, but replacing v1 would leave no worker. So a rollout remembers which
 * handlers the service has served, and a new instance is available only once its worker has
 * registered. If that never happens, the rollout fails at its progress deadline.
 *
 * A release that means to run no worker says `probation: false`. Without the rule
 * `alwaysAwaitedWorkers`, the rollout also guesses that, and a wrong guess lets a broken release pass.
 *
 * Reasons: docs/decisions/services.md#waiting-for-a-worker.
 */
import { getVersion, type Instance, isJudged, type Service } from '../../../model/service.ts';
import { hasRule } from '../../../model/versions.ts';
import type { ClusterState } from '../../state/state.ts';
import { listVersionHandlers } from './instance-workers.ts';

/** Bounds the record of a service. Further handlers are not remembered. */
const MAX_PREVIOUS_HANDLERS = 1000;

/** The `previousHandlers` of a rollout that begins now. */
export function listPreviousHandlers(state: ClusterState, id: string): readonly string[] {
  const service = state.services.byId.get(id);
  if (service === undefined || service.isRemoving) return [];

  // An unfinished rollout may already have stopped the last old worker.
  const { rollout, update } = service;
  const hasEnded = rollout.state === 'complete' || rollout.state === 'rolledBack';
  if (!hasEnded) return rollout.previousHandlers ?? [];

  // If only some instances run a worker, such as an elected one, a new instance need not run any.
  const hasInstanceWithoutWorker = [...state.services.instancesOf(id).values()].some(
    ({ version, registeredAt, status, failedAt }) =>
      version === service.version &&
      registeredAt === undefined &&
      failedAt === 0 &&
      status?.health === 'healthy' &&
      state.nowMs - status.since >= update.minHealthyTime,
  );
  if (hasInstanceWithoutWorker && !hasRule(state, 'alwaysAwaitedWorkers')) return [];
  return listVersionHandlers(state, service).slice(0, MAX_PREVIOUS_HANDLERS);
}

/** Whether the rollout expects a worker in this instance, be it registered or not. */
export function expectsWorker(service: Service, { version }: Instance): boolean {
  const { rollout, update } = service;
  if (rollout.previousHandlers === undefined || version !== service.version) return false;

  // A rollout that could not be rolled back completes as soon as its instances are available.
  const mayRecover = rollout.state === 'failed' && !rollout.isRollback;
  return isJudged(service) || (mayRecover && update.probation !== false);
}

export const awaitsWorker = (state: ClusterState, service: Service, instance: Instance): boolean =>
  instance.registeredAt === undefined &&
  expectsWorker(service, instance) &&
  (hasRule(state, 'alwaysAwaitedWorkers') || !hasMovedHandlers(state, service));

/** Whether other services of the application take over all handlers. PERF: O(services). */
function hasMovedHandlers(state: ClusterState, service: Service): boolean {
  const { id, application, rollout } = service;
  const others = [...state.services.byId.values()].filter(
    (other) => other.application === application && other.id !== id && !other.isRemoving,
  );

  // A new service that starts only after this rollout cannot show its handlers yet.
  const mayTakeOverLater = (other: Service): boolean =>
    other.stableVersion === null &&
    (getVersion(other).hold?.appliedWith ?? []).some((awaited) => awaited.id === id);
  if (others.some(mayTakeOverLater)) return true;

  const served = new Set(others.flatMap((other) => listTakenOver(state, other, service)));
  return (rollout.previousHandlers ?? []).every((name) => served.has(name));
}

/**
 * Two pools of workers may always have had the same handlers, and one must not hide that the other
 * is broken. So a handler counts only if `other` is the younger service, or has just gained it.
 */
function listTakenOver(state: ClusterState, other: Service, from: Service): string[] {
  const handlers = listVersionHandlers(state, other);
  if (other.createdAt > from.createdAt) return handlers;

  const before = new Set(other.version === 1 ? handlers : other.rollout.previousHandlers);
  return handlers.filter((name) => !before.has(name));
}

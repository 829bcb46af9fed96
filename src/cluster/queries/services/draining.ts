/*
 * Suppose that a queue worker has `stopTimeout: 1h`, and gets its stop signal in the middle of a
 * long job. That instance is *draining*: it gets no new work, but it may run for another hour. If
 * the service allows a surge, a rollout does not wait for a draining instance, and does not count
 * the instance towards `maxSurge`. The instance's room stays taken until it ends.
 *
 * An instance is not draining during its `shutdownDelay`, because a proxy may still send requests
 * to it. Reasons: docs/decisions/services.md#draining-instances.
 */

import { getVersion, mustRunAlone, type Service } from '../../../model/service.ts';
import type { ObservedInstance } from './services.ts';

/** Most programs end within this time after their stop signal, so a rollout still waits for them. */
const PROMPT_EXIT_MS = 3000;

/** The stopping instances for which nothing waits. `all` are the instances of the service. */
export function findDraining(
  service: Service,
  all: readonly ObservedInstance[],
  nowMs: number,
): ReadonlySet<ObservedInstance> {
  const slow = all.filter((observed) => isSlowToStop(service, observed, nowMs));
  // Whoever scales a service to zero or removes it needs to know when its last process has ended.
  const mustEndAll = service.replicas === 0 || service.isRemoving;
  return new Set(slow.length === 0 || mustEndAll || !mayOverlap(service, all) ? [] : slow);
}

/** Whether the instance has had its stop signal, and has not ended promptly. */
export function isSlowToStop(service: Service, observed: ObservedInstance, nowMs: number): boolean {
  if (observed.state !== 'stopping') return false;

  // If a user or a worker has stopped the instance, the time is unknown, and there is no wait.
  const { version, stopRequestedAt } = observed.instance;
  if (stopRequestedAt === undefined) return true;
  const signalAt = stopRequestedAt + getVersion(service, version).template.shutdownDelay;
  return nowMs >= signalAt + PROMPT_EXIT_MS;
}

function mayOverlap(service: Service, all: readonly ObservedInstance[]): boolean {
  if (service.update.maxSurge === 0 || mustRunAlone(getVersion(service))) return false;
  return all.every(
    ({ state, instance }) =>
      state === 'failed' || !mustRunAlone(getVersion(service, instance.version)),
  );
}

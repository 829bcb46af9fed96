/*
 * Suppose that v2 of a web server submits a kind of input that only v2 of the worker accepts, and
 * that the application goes back to v1. Workers are replaced sooner than web servers, so the last
 * jobs of v2 would fail. The last worker of v2 therefore stays on *standby*:
 *
 * - Standby begins when all replicas of v1 are healthy, so it never delays or displaces them.
 * - v2 may be going back because its worker is broken. So a worker on standby gets only the tasks
 *   that no worker of v1 can run (probation.ts).
 * - The worker stops when the other services have gone back too, or when those services are stuck.
 *
 * Only a version that has completed its rollout is kept. Reasons:
 * docs/decisions/services.md#deployments.
 */

import { type Instance, isGoingBack, type Service } from '../../../model/service.ts';
import type { ClusterState } from '../../state/state.ts';
import { isSlowToStop } from './draining.ts';
import { observeAll } from './services.ts';

/** An instance that has been pending for this long may need the room of the worker on standby. */
const MAX_PENDING_MS = 5000;

/** The version whose workers are on standby, or null. PERF: O(replicas) in a rollback, else O(1). */
export function findStandbyVersion(state: ClusterState, serviceId: string): number | null {
  const service = state.services.returningWorkers.get(serviceId);
  if (!service?.replicas) return null;

  const restored = observeAll(state, serviceId).filter(
    (observed) => observed.state === 'healthy' && observed.instance.version === service.version,
  );
  return restored.length >= service.replicas ? service.stableVersion : null;
}

export function isOnStandby(state: ClusterState, { serviceId, version }: Instance): boolean {
  const isOutgoing = state.services.returningWorkers.get(serviceId)?.stableVersion === version;
  return isOutgoing && findStandbyVersion(state, serviceId) !== null;
}

/** The services for which this service's worker may stay on standby. PERF: O(services). */
export function listPossibleSubmitters(
  { services }: ClusterState,
  { id, application }: Service,
): Service[] {
  if (!services.returningWorkers.has(id)) return [];
  return [...services.byId.values()].filter(
    (other) => other.application === application && other.id !== id,
  );
}

/** Another service that is going back, and whose outgoing version may still submit tasks. */
export function findOutgoingSubmitter(state: ClusterState, service: Service, nowMs: number) {
  return listPossibleSubmitters(state, service).find((other) => {
    if (!isGoingBack(other)) return false;
    const all = observeAll(state, other.id);

    // The wait must end well before it could fail the rollback of either service.
    const maxWaitMs = Math.min(service.update.progressDeadline, other.update.progressDeadline) / 2;
    const lacksRoom = all.some(
      (observed) =>
        observed.state === 'pending' && nowMs - observed.instance.createdAt >= MAX_PENDING_MS,
    );
    if (lacksRoom || nowMs - other.rollout.progressAt >= maxWaitMs) return false;

    return all.some((observed) => {
      const { instance } = observed;
      if (instance.version === other.version || isOnStandby(state, instance)) return false;
      const isInLastRequests =
        observed.state === 'stopping' && !isSlowToStop(other, observed, nowMs);
      return observed.state === 'healthy' || isInLastRequests;
    });
  });
}

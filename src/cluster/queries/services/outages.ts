/*
 * An update may leave a service without instances for a while, and raises no alert for that. But if
 * the service was down before, the update is a repair, and the outage lasts until the repair works.
 * The old instances are soon deleted, so a rollout records at its start whether it is a repair.
 */
import { getVersion, type Service } from '../../../model/service.ts';
import type { ClusterState } from '../../state/state.ts';
import { countDesired, isAvailable, observeAll } from './services.ts';

/** Whether the service is down, for another reason than an update that is going as planned. */
export function isInOutage(state: ClusterState, id: string): boolean {
  const service = state.services.byId.get(id);
  if (service === undefined || !isDown(state, service, state.nowMs)) return false;

  const { rollout, stableVersion, update } = service;
  if (rollout.state !== 'progressing' || rollout.failures > 0 || isRepair(service)) return true;

  const isOverdue = state.nowMs - rollout.startedAt >= update.healthyDeadline;
  // A held version has stopped nothing yet.
  const wasServing = stableVersion !== null && !rollout.startsFromZero;
  if (wasServing) return isOverdue || Boolean(getVersion(service).hold);

  // A first start may take long to pull its image, but not to find a node.
  return isOverdue && observeAll(state, id).some((instance) => instance.state === 'pending');
}

/** Scaling a service to zero ends its outage. */
export const isRepair = ({ rollout }: Service): boolean =>
  rollout.beganInOutage === true && !rollout.startsFromZero;

/** An instance in a crash loop can be healthy for a moment, which does not count. */
export function isDown(state: ClusterState, service: Service, nowMs: number): boolean {
  const isServing = observeAll(state, service.id).some((observed) =>
    observed.instance.restarts === 0
      ? observed.state === 'healthy'
      : isAvailable(state, service, observed, nowMs),
  );
  return !isServing && countDesired(state, service) > 0;
}

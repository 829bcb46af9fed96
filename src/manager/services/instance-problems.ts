/*
 * Finds out why a service's instances do not serve now. The service's latest failure need not be
 * the cause. Suppose that an instance crashed five minutes ago, its replacement has served since,
 * and now fails its health check. Then only that check is a problem.
 */

import {
  isAvailable,
  MAX_BACKOFF_MS,
  type ObservedInstance,
} from '../../cluster/queries/services/services.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { InstanceFailure, Service } from '../../model/service.ts';
import type { InstanceProblem } from '../../protocol/schemas/services.ts';
import type { Replica } from '../replica/replica.ts';
import { failureView, toDate } from '../summaries/services.ts';

/** A replacement that needs longer than this to become healthy has a problem of its own. */
const REPLACEMENT_START_MS = 60_000;

/** At most one problem of each kind, for which an instance of the desired version is preferred. */
export function listInstanceProblems(
  replica: Replica,
  service: Service,
  all: readonly ObservedInstance[],
): InstanceProblem[] {
  const nowMs = replica.clusterMs();
  const isOld = ({ instance }: ObservedInstance) => Number(instance.version !== service.version);
  const unavailable = all
    .filter((observed) => !isAvailable(replica.state, service, observed, nowMs))
    .sort((a, b) => isOld(a) - isOld(b) || (a.instance.id < b.instance.id ? -1 : 1));

  const problems: InstanceProblem[] = [];
  const failure = service.failures.findLast((one) =>
    unavailable.some((observed) => stillSuffersFrom(one, observed, nowMs)),
  );
  if (failure !== undefined) {
    const { instanceId, version, nodeId, at, reason } = failureView(replica, failure);
    problems.push({ code: 'failed', instanceId, version, nodeId, at, reason });
  }

  const checked = unavailable.find((observed) => failsCheck(replica.state, observed));
  if (checked?.instance.status) {
    const { health, since, message } = checked.instance.status;
    const code = health === 'starting' ? 'notHealthyYet' : 'unhealthy';
    problems.push({ code, ...identify(checked), at: toDate(replica, since), reason: `${message}` });
  }

  const lost = unavailable.find(({ state }) => state === 'unknown');
  const node = lost?.nodeId && replica.state.nodes.get(lost.nodeId);
  if (lost && node) {
    const reason = `the worker of node ${node.id} does not respond`;
    problems.push({
      code: 'nodeLost',
      ...identify(lost),
      at: toDate(replica, node.updatedAt),
      reason,
    });
  }
  return problems;
}

const identify = ({ instance: { id, version }, nodeId }: ObservedInstance) => ({
  instanceId: id,
  version,
  nodeId,
});

/** Whether this is the instance that has failed, or a replacement that has yet to prove itself. */
function stillSuffersFrom(
  failure: InstanceFailure,
  { state, instance }: ObservedInstance,
  nowMs: number,
): boolean {
  if (state === 'failed') return failure.instanceId === instance.id;

  const isStarting = state === 'pending' || state === 'starting';
  const isNew = nowMs - instance.createdAt < REPLACEMENT_START_MS;
  if (state !== 'healthy' && !(isStarting && isNew)) return false;
  if (instance.restarts === 0 || instance.version !== failure.version) return false;
  // The leader needs a moment to create the replacement once its backoff has ended.
  const gapMs = instance.createdAt - failure.at;
  return gapMs >= 0 && gapMs < 2 * MAX_BACKOFF_MS;
}

/** Other messages say why an instance waits or restarts, or are about an earlier attempt. */
function failsCheck({ tasks }: ClusterState, { state, instance }: ObservedInstance): boolean {
  const { id, status } = instance;
  if (status === null || status.message === null || status.health !== state) return false;
  const isChecked = state === 'starting' || state === 'unhealthy';
  return isChecked && status.epoch === tasks.get(id)?.status.epoch;
}

/**
 * Updates the instance of a service when a worker registers (queries/services/instance-workers.ts).
 */
import type { Instance, Service } from '../../../model/service.ts';
import { hasRule } from '../../../model/versions.ts';
import { awaitsWorker } from '../../queries/services/awaited-workers.ts';
import {
  findInstanceOf,
  listOfferedHandlers,
  listWorkersOf,
} from '../../queries/services/instance-workers.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';
import { withProgress } from './instances.ts';

export function onWorkerRegistered(
  state: ClusterState,
  node: NodeEntry,
  { isNewProcess }: { readonly isNewProcess: boolean },
): void {
  const isUnnamed = node.instance === undefined && isNewProcess;
  if (isUnnamed && !hasRule(state, 'alwaysAwaitedWorkers')) acceptUnnamedWorker(state, node);

  const instance = findInstanceOf(state, node);
  if (instance === undefined || instance.workerIds?.includes(node.id)) return;
  const workerIds = [...listWorkersOf(state, instance), node].map(({ id }) => id);
  markRegistered(state, { ...instance, workerIds });
}

/**
 * A third-party worker might not name its instance. If such a worker starts during a rollout, and
 * may run one of the service's handlers, the running instances get the benefit of the doubt.
 */
function acceptUnnamedWorker(state: ClusterState, node: NodeEntry): void {
  const offered = new Set(listOfferedHandlers(node));
  if (offered.size === 0) return;

  for (const service of state.services.byId.values()) {
    if (!service.rollout.previousHandlers?.some((name) => offered.has(name))) continue;
    for (const instance of state.services.instancesOf(service.id).values()) {
      const isOnNode = state.tasks.get(instance.id)?.status.nodeId != null;
      if (isOnNode && awaitsWorker(state, service, instance)) markRegistered(state, instance);
    }
  }
}

function markRegistered(state: ClusterState, instance: Instance): void {
  const { services, nowMs } = state;
  const service = services.byId.get(instance.serviceId) as Service;
  if (awaitsWorker(state, service, instance))
    services.put(withProgress(service, nowMs + service.update.minHealthyTime));
  services.putInstance({ ...instance, registeredAt: instance.registeredAt ?? nowMs });
}

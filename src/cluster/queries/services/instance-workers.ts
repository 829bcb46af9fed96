/*
 * A worker can itself run in an instance of a service. Its node then names that instance, and the
 * instance lists the node, so that a rollout knows which version has run a task. An instance may
 * contain several workers. manager/keys/instance-proof.ts keeps other workers from naming it.
 */

import { inScope, toScope } from '../../../model/access/scope.ts';
import type { Node } from '../../../model/node.ts';
import type { Instance, Service } from '../../../model/service.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';

/** The instance in which the node's worker runs, unless that instance has ended. PERF: O(1). */
export function findInstanceOf(
  { tasks, services }: ClusterState,
  { instance }: Pick<Node, 'instance'>,
): Instance | undefined {
  if (!instance || tasks.get(instance.taskId)?.status.epoch !== instance.epoch) return undefined;
  return services.instances.get(instance.taskId);
}

/** The nodes of the workers in an instance, in the order of their arrival, without lost nodes. */
export const listWorkersOf = (state: ClusterState, { id, workerIds = [] }: Instance): NodeEntry[] =>
  workerIds
    .flatMap((nodeId) => state.nodes.get(nodeId) ?? [])
    .filter((node) => node.state !== 'lost' && findInstanceOf(state, node)?.id === id);

/** The workers in all instances of a service. No outcome may depend on their order. */
export const listServiceWorkers = (state: ClusterState, serviceId: string) =>
  [...state.services.instancesOf(serviceId).values()].flatMap((instance) =>
    listWorkersOf(state, instance).map((node) => ({ node, instance })),
  );

/** The handlers that the node has declared, and that its token allows it to run. Sorted. */
export const listOfferedHandlers = ({ capabilities, queues }: Node): string[] =>
  (capabilities?.handlers ?? []).filter((name) => inScope(toScope(queues), name));

/** The handlers that the workers of the service's desired version offer. Sorted. */
export function listVersionHandlers(state: ClusterState, { id, version }: Service): string[] {
  const workers = listServiceWorkers(state, id).filter(
    ({ instance }) => instance.version === version,
  );
  return [...new Set(workers.flatMap(({ node }) => listOfferedHandlers(node)))].sort();
}

/** The warnings about the handlers of a service whose instances run workers. */
import {
  findInstanceOf,
  listOfferedHandlers,
  listVersionHandlers,
} from '../../cluster/queries/services/instance-workers.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { inScope, type Scope } from '../../model/access/scope.ts';
import type { Service } from '../../model/service.ts';
import { formatNames, pluralize } from '../../model/text/counts.ts';
import type { ServiceView } from '../../protocol/schemas/services.ts';

type Warnings = NonNullable<ServiceView['warnings']>;

/** PERF: O(nodes + scheduling classes) for a service with handlers, which is too much for a list. */
export function listHandlerWarnings(state: ClusterState, service: Service, scope: Scope): Warnings {
  const own = new Set(listVersionHandlers(state, service));
  return [
    ...describeMissing(state, service, own, scope),
    ...describeShared(state, service, own, scope),
  ];
}

/** The handlers that the new version has dropped, whose tasks no other worker will run. */
function describeMissing(
  state: ClusterState,
  { rollout, version }: Service,
  own: ReadonlySet<string>,
  scope: Scope,
): Warnings {
  const knowsNewHandlers = own.size > 0 || rollout.state === 'complete';
  const dropped = new Set(rollout.previousHandlers?.filter((name) => !own.has(name)));
  if (!knowsNewHandlers || dropped.size === 0) return [];

  for (const node of state.nodes.values()) {
    const instance = findInstanceOf(state, node);
    const service = instance && state.services.byId.get(instance.serviceId);
    const isOutgoing = node.instance && (!service || service.version !== instance?.version);
    if (node.state === 'lost' || node.stopping || isOutgoing) continue;
    for (const name of listOfferedHandlers(node)) dropped.delete(name);
  }

  const names = new Set<string>();
  let count = 0;
  for (const { name: queue, classes } of state.queues.byName.values()) {
    for (const { run, tasks } of inScope(scope, queue) ? classes : []) {
      if (run.type !== 'handler' || !dropped.has(run.name) || tasks === 0) continue;
      names.add(run.name);
      count += tasks;
    }
  }
  if (count === 0) return [];

  const text = `no worker of version ${version} or elsewhere has ${formatNames('handler', [...names])}, which ${pluralize(count, 'waiting or sleeping task')} will need: bring such a worker back, or cancel the tasks`;
  return [{ code: 'handlerMissing', text }];
}

/** Handlers belong to the whole cluster, so a preview can take the jobs of production. */
function describeShared(
  state: ClusterState,
  { application }: Service,
  own: ReadonlySet<string>,
  scope: Scope,
): Warnings {
  if (own.size === 0) return [];

  const names = new Set<string>();
  const visibleIds: string[] = [];
  for (const other of state.services.byId.values()) {
    if (other.application === application || other.isRemoving) continue;
    const shared = listVersionHandlers(state, other).filter((name) => own.has(name));
    for (const name of shared) names.add(name);
    if (shared.length > 0 && inScope(scope, other.queue)) visibleIds.push(other.id);
  }
  if (names.size === 0) return [];

  const where = visibleIds.length > 0 ? ` (${formatNames('service', visibleIds)})` : '';
  const text = `another application${where} also serves ${formatNames('handler', [...names])}, so either application may run the other's jobs: use different handler names, or separate clusters`;
  return [{ code: 'handlerShared', text }];
}

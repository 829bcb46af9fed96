import type { ClusterState } from '../../../../cluster/state/state.js';
import { inScope } from '../../../../model/scope.js';
import { getVersion } from '../../../../model/service.js';
import { type FieldPath, fieldError } from '../../../../protocol/errors.js';
import { didYouMean } from '../../../../protocol/nearest.js';
import type { ServiceDefinition } from '../../../../protocol/schemas/services.js';
import type { Caller } from '../../access/roles.js';
import { toDefinition } from './definition.js';
import { forEachReference, type ServiceFinder } from './run-config.js';

/** Finds a service in the file, or else in the cluster. Those of other teams do not exist. */
export function createServiceFinder(
  { services }: ClusterState,
  file: ReadonlyMap<string, ServiceDefinition>,
  caller: Caller | null,
): ServiceFinder {
  return (id) => {
    const found = services.byId.get(id);
    const stored = found && inScope(caller?.queues, found.queue) ? found : undefined;
    const kept = stored?.isRemoving ? undefined : stored;
    const definition =
      file.get(id) ?? (kept && toDefinition({ ...getVersion(kept), settings: kept }));
    return definition && { queue: stored?.queue ?? id, ...definition, host: stored?.host };
  };
}

/** The services for which a new version waits: its `dependsOn`, and those with no address yet. */
function listAwaited(id: string, find: ServiceFinder): Map<string, FieldPath> {
  const definition: ServiceDefinition = find(id) ?? {};
  const awaited = new Map<string, FieldPath>(
    definition.dependsOn?.map((name, index) => [name, ['dependsOn', index]]),
  );
  forEachReference(definition, (name, path) => {
    const [kind, other = ''] = name.split('.');
    if (kind === 'services' && !awaited.has(other) && !find(other)?.host) awaited.set(other, path);
  });
  return awaited;
}

/** Throws unless service `id` waits only for known services, and not for itself. */
export function checkDependencies(id: string, find: ServiceFinder, ids: readonly string[]): void {
  const visited = new Set<string>();
  const findPathBack = (name: string): string[] | null => {
    if (name === id) return [name];
    if (visited.has(name)) return null;
    visited.add(name);
    for (const next of listAwaited(name, find).keys()) {
      const path = findPathBack(next);
      if (path !== null) return [name, ...path];
    }
    return null;
  };
  for (const [name, field] of listAwaited(id, find)) {
    if (find(name) === undefined) {
      const advice =
        didYouMean(name, ids.filter(find)) || ': add it to the file, or apply it first';
      throw fieldError(field, `there is no service ${name}${advice}`);
    }
    const cycle = findPathBack(name)?.join(' -> ');
    if (cycle) throw fieldError(field, `${id} -> ${cycle} is a cycle: remove one dependency`);
  }
}

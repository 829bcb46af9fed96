import type { ClusterState } from '../../../../cluster/state/state.js';
import { inScope } from '../../../../model/scope.js';
import { fieldError } from '../../../../protocol/errors.js';
import { didYouMean } from '../../../../protocol/nearest.js';
import type { ServiceDefinition } from '../../../../protocol/schemas/services.js';
import type { Caller } from '../../access/roles.js';

/** Throws unless the `dependsOn` of service `id` names known services, and forms no cycle. */
export function checkDependencies(
  { services }: ClusterState,
  file: ReadonlyMap<string, ServiceDefinition>,
  id: string,
  caller: Caller | null,
): void {
  // The services of other teams do not exist for the caller.
  const findStored = (name: string) => {
    const service = services.byId.get(name);
    const isVisible = service && !service.isRemoving && inScope(caller?.queues, service.queue);
    return isVisible ? service : undefined;
  };
  const find = (name: string) => file.get(name) ?? findStored(name);
  const visited = new Set<string>();
  const findPathBack = (name: string): string[] | null => {
    if (name === id) return [name];
    if (visited.has(name)) return null;
    visited.add(name);
    for (const next of find(name)?.dependsOn ?? []) {
      const path = findPathBack(next);
      if (path !== null) return [name, ...path];
    }
    return null;
  };
  for (const [index, name] of (find(id)?.dependsOn ?? []).entries()) {
    const field = ['dependsOn', index];
    if (find(name) === undefined) {
      const known = [...file.keys(), ...services.byId.keys()].filter(find);
      const advice = didYouMean(name, known) || ': add it to the file, or apply it first';
      throw fieldError(field, `there is no service ${name}${advice}`);
    }
    const cycle = findPathBack(name)?.join(' -> ');
    if (cycle) throw fieldError(field, `${id} -> ${cycle} is a cycle: remove one dependency`);
  }
}

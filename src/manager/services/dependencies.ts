/** Resolves the names by which services refer to each other, and checks `dependsOn`. */

import type { ClusterState } from '../../cluster/state/state.ts';
import { inScope, scopeOf } from '../../model/access/scope.ts';
import { getVersion } from '../../model/service.ts';
import { didYouMean } from '../../protocol/did-you-mean.ts';
import { fieldError } from '../../protocol/errors.ts';
import type { ServiceDefinition } from '../../protocol/schemas/services.ts';
import type { Caller } from '../shared/roles.ts';
import { findServiceId } from './application-names.ts';
import { toDefinition } from './definition.ts';
import type { FoundService, ServiceFinder } from './run-config.ts';

/** The services of a file. */
export interface FileServices {
  readonly application: string | undefined;
  /** Maps the name of each service in the file to its id. */
  readonly ids: ReadonlyMap<string, string>;
  readonly byId: ReadonlyMap<string, ServiceDefinition>;
  /** The ids of the services that the request removes. */
  readonly pruned: ReadonlySet<string>;
}

/** Finds a service in the file, or else in the cluster. Services of other teams are not found. */
export function createServiceFinder(
  state: ClusterState,
  file: FileServices,
  caller: Caller | null,
): ServiceFinder {
  return (name, from) => {
    // A name is relative to the application of the service that uses it (`from`).
    const { application } = from ?? file;
    const idInFile = application === file.application ? file.ids.get(name) : undefined;
    const id = idInFile ?? findServiceId(state, application, name);

    const found = state.services.byId.get(id);
    const stored = found && inScope(scopeOf(caller), found.queue) ? found : undefined;
    const queue = stored?.queue ?? id;

    const given = file.byId.get(id);
    if (given !== undefined) return { queue, ...given, id, application: file.application };

    const willExist = stored !== undefined && !stored.isRemoving && !file.pruned.has(id);
    if (!willExist) return undefined;
    const definition = toDefinition({ ...getVersion(stored), settings: stored });
    return { queue, ...definition, id, application: stored.application };
  };
}

/**
 * Throws unless the service waits only for known services, and not for itself. `names` are the
 * candidates to suggest for a misspelt name.
 */
export function checkDependencies(
  own: FoundService,
  find: ServiceFinder,
  names: readonly string[],
): void {
  const visited = new Set<string>();
  const findPathBack = (service: FoundService | undefined): string[] | null => {
    if (service?.id === own.id) return [own.id];
    if (service === undefined || visited.has(service.id)) return null;
    visited.add(service.id);
    for (const next of service.dependsOn ?? []) {
      const path = findPathBack(find(next, service));
      if (path !== null) return [service.id, ...path];
    }
    return null;
  };

  for (const [index, name] of own.dependsOn?.entries() ?? []) {
    const field = ['dependsOn', index];
    if (find(name) === undefined) {
      const known = names.filter((candidate) => find(candidate));
      const place =
        own.application && !name.includes('.') ? ` in application ${own.application}` : '';
      const advice = didYouMean(name, known) || ': add it to the file, or apply it first';
      throw fieldError(field, `there is no service ${name}${place}${advice}`);
    }

    const cycle = findPathBack(find(name))?.join(' -> ');
    if (cycle) throw fieldError(field, `${own.id} -> ${cycle} is a cycle: remove one dependency`);
  }
}

/** Checks what a caller may do with services, beyond the role that a route requires. */

import { listVolumes } from '../../cluster/commands/deployments/manifest-parts.ts';
import { getVolumeOwners } from '../../cluster/queries/deployments/applications.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { allows } from '../../model/access/permissions.ts';
import { findOutOfScope, inScope, scopeOf } from '../../model/access/scope.ts';
import type { CommandOf } from '../../model/command.ts';
import {
  type Service,
  type ServiceSettings,
  type ServiceVersion,
  toInstanceSpec,
} from '../../model/service.ts';
import { fieldError, QuorateError } from '../../protocol/errors.ts';
import type { Replica } from '../replica/replica.ts';
import { serviceNotFound } from '../shared/errors.ts';
import { type Caller, checkContainerLabels, outOfScope } from '../shared/roles.ts';
import { checkRoute } from './routes.ts';

/** The services within the caller's scope, sorted by id. */
export const listVisibleServices = ({ state }: Replica, caller: Caller | null): Service[] =>
  [...state.services.byId.values()]
    .filter(({ queue }) => inScope(scopeOf(caller), queue))
    .sort((a, b) => (a.id < b.id ? -1 : 1));

/** Throws serviceNotFound also for the service of another team. */
export function requireVisibleService(
  { state }: Replica,
  id: string,
  caller: Caller | null,
): Service {
  const service = state.services.byId.get(id);
  if (service === undefined || !inScope(scopeOf(caller), service.queue)) throw serviceNotFound(id);
  return service;
}

/** Throws unless the caller may use the route, labels and volumes of a stored version. */
export function checkVersionRights(
  replica: Replica,
  service: ServiceSettings,
  version: ServiceVersion,
  caller: Caller | null,
): void {
  if (version.settings.route !== null) checkRoute(replica, version.settings.route, caller);
  const denial = checkContainerLabels(version.template.task.run, caller);
  if (denial !== null) throw new QuorateError('permissionDenied', denial);
  const foreign = findOutOfScope(scopeOf(caller), toInstanceSpec(service, version));
  if (caller !== null && foreign !== null) throw outOfScope(caller, foreign);
}

/**
 * Throws if the id of a new service is outside the caller's scope. Otherwise one team could create
 * a service `db`, which would receive the commands that others intend for `shop.db`.
 */
export function checkNewServiceId(state: ClusterState, id: string, caller: Caller | null): void {
  if (caller === null || state.services.byId.has(id) || inScope(scopeOf(caller), id)) return;
  const reason = `${caller.name} is limited to ${caller.queues?.join(', ')}, which does not cover the id ${id}: give the service or its file a name that it covers`;
  throw fieldError([], reason, 'body', 'permissionDenied');
}

/**
 * Requires the role execute for two things that even a file without services can do: moving the
 * application's services by changing `singleNode`, and adopting a volume.
 */
export function checkSideEffects(
  state: ClusterState,
  { application, singleNode, parts }: CommandOf<'applyManifest'>,
  adopts: boolean,
  caller: Caller | null,
): void {
  if (caller === null || application === '' || allows(caller.role, 'execute')) return;

  const deny = (field: string, effect: string, advice: string): never => {
    const reason = `${caller.name} has the role ${caller.role}, and ${effect} needs execute: ${advice}, or ask for another token`;
    throw fieldError([field], reason, 'body', 'permissionDenied');
  };

  const wasSingle = state.services.applicationNodes.has(application);
  if (wasSingle !== Boolean(singleNode))
    deny('singleNode', `turning it ${wasSingle ? 'off' : 'on'}`, `write singleNode: ${wasSingle}`);

  if (!adopts) return;
  const owners = getVolumeOwners(state);
  // The owner is empty for a volume that exists, but belongs to no application.
  const adopted = parts.flatMap(listVolumes).find((name) => owners.get(name) === '');
  if (adopted !== undefined) deny('name', `adopting volume ${adopted}`, 'use another volume');
}

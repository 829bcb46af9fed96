import { findOutOfScope, inScope } from '../../../../model/scope.js';
import { type Service, type ServiceVersion, toInstanceSpec } from '../../../../model/service.js';
import type { Replica } from '../../../replica/replica.js';
import { type Caller, outOfScope } from '../../access/roles.js';
import { serviceNotFound } from '../errors.js';
import { checkRoute } from './definition.js';

/** Throws serviceNotFound also for the service of another team. */
export function requireVisibleService(
  { state }: Replica,
  id: string,
  caller: Caller | null,
): Service {
  const service = state.services.byId.get(id);
  if (service === undefined || !inScope(caller?.queues, service.queue)) throw serviceNotFound(id);
  return service;
}

/** Throws unless the caller may use the route and the volumes of a stored version. */
export function checkVersionRights(
  replica: Replica,
  service: Service,
  version: ServiceVersion,
  caller: Caller | null,
): void {
  if (version.settings.route !== null) checkRoute(replica, version.settings.route, caller);
  const foreign = findOutOfScope(caller?.queues, toInstanceSpec(service, version));
  if (caller !== null && foreign !== null) throw outOfScope(caller, foreign);
}

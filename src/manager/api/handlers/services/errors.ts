import type { ClusterState } from '../../../../cluster/state/state.js';
import type { Outcome } from '../../../../model/command.js';
import type { Mount } from '../../../../model/model.js';
import { SERVICES_VERSION } from '../../../../model/service.js';
import { QuorateError } from '../../../../protocol/errors.js';
import { type Caller, outOfScope, permissionDenied } from '../../access/roles.js';
import { orderConflict, queueError, stateFullError } from '../errors.js';
import { unexpected } from '../outcomes.js';

export const serviceNotFound = (id: string): QuorateError =>
  new QuorateError('serviceNotFound', `there is no service ${id}: quorate services lists them`);

export const describeNodeShortage = ({ source }: Mount): string =>
  `each instance writes to ${source}, so it needs a matching node of its own: add a node, or give the mount shared: true`;

/** Managers of the previous release could not apply the commands of services. */
export function requireServices({ version }: ClusterState): void {
  if (version.number < SERVICES_VERSION)
    throw new QuorateError(
      'upgradeUnfinished',
      `services need cluster version ${SERVICES_VERSION}, and the cluster is at version ${version.number}: upgrade all managers, then run quorate upgrade finish`,
    );
}

/** The error for an outcome of a service's command, or of any part of `apply`. */
export function toServiceError(outcome: Outcome, caller: Caller | null): QuorateError {
  switch (outcome.code) {
    case 'serviceNotFound':
      return serviceNotFound(outcome.id);
    case 'serviceConflict':
      return new QuorateError(outcome.code, `service ${outcome.id}: ${outcome.reason}`);
    case 'outOfScope':
      return outOfScope(caller as Caller, outcome.subject);
    case 'permissionDenied':
      return permissionDenied(caller as Caller, 'execute');
    case 'stateFull':
      return stateFullError('the change', outcome);
    case 'tooManyQueues':
      return queueError('the change', outcome);
    case 'orderConflict':
      return orderConflict(outcome);
    default:
      return unexpected(outcome);
  }
}

import type { ClusterState } from '../../../../cluster/state/state.js';
import type { Mount } from '../../../../model/model.js';
import { SERVICES_VERSION } from '../../../../model/service.js';
import { QuorateError } from '../../../../protocol/errors.js';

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

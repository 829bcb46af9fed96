import type { ClusterState } from '../../cluster/state/state.js';
import { inScope, type Scope } from '../../model/access/scope.js';
import { type Alert, createAlert } from '../../model/alert.js';
import { getVersion } from '../../model/service.js';
import { describeUnkeptPath, listUnkeptPaths } from '../../model/services/image-volumes.js';

const MAX_ALERTS = 5;
const RECENT_MS = 3_600_000;

/**
 * The services whose image declares a VOLUME that no volume keeps. That path may hold only a cache,
 * so the alert ends an hour after the version was created.
 */
export function computeImageVolumeAlerts(
  state: ClusterState,
  scope: Scope,
  nowMs: number,
  maxNamed = MAX_ALERTS,
): Alert[] {
  return [...state.services.byId.values()]
    .filter(({ queue, replicas }) => inScope(scope, queue) && replicas !== 0)
    .sort((a, b) => (a.id < b.id ? -1 : 1))
    .flatMap((service) => {
      const { id } = service;
      const { template, createdAt } = getVersion(service);
      const [path] = listUnkeptPaths(service, template);
      if (path === undefined || nowMs - createdAt >= RECENT_MS) return [];
      const text = `Service ${id}: ${describeUnkeptPath(path)}.`;
      return createAlert('imageVolumeNotKept', id, text, `services/${id}`);
    })
    .slice(0, maxNamed);
}

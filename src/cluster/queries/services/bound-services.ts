/** Finds the services that cannot leave a node, because their data is there. */

import type { NodeId } from '../../../model/ids.ts';
import {
  asRunning,
  findSingleWriterMount,
  getVersion,
  type Service,
} from '../../../model/service.ts';
import { volumesOf } from '../../../model/volume.ts';
import type { ClusterState } from '../../state/state.ts';

export interface BoundService {
  readonly service: Service;
  /** `volume NAME`, or the path of a mounted directory. */
  readonly data: string;
}

/**
 * Lists the services that should run, and whose data is on one of these nodes. A global service is
 * left out, because it has an instance on each node, and so never moves.
 */
export function listBoundServices(
  state: ClusterState,
  nodeIds: ReadonlySet<NodeId>,
): BoundService[] {
  if (nodeIds.size === 0) return [];

  return [...state.services.byId.values()]
    .filter(({ replicas, isRemoving }) => replicas !== null && replicas > 0 && !isRemoving)
    .flatMap((service) => {
      const data = findData(state, service, nodeIds);
      return data === undefined ? [] : { service, data };
    })
    .sort((a, b) => (a.service.id < b.service.id ? -1 : 1));
}

function findData(
  { volumes }: ClusterState,
  service: Service,
  nodeIds: ReadonlySet<NodeId>,
): string | undefined {
  const { task } = getVersion(asRunning(service)).template;
  const volume = volumesOf(task)
    .flatMap(({ name }) => volumes.byName.get(name) ?? [])
    .find(({ nodeId }) => nodeIds.has(nodeId));
  if (volume !== undefined) return `volume ${volume.name}`;

  const hasWrittenThere = service.dataNodeIds.some((id) => nodeIds.has(id));
  return hasWrittenThere ? findSingleWriterMount(task)?.source : undefined;
}

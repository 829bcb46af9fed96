/*
 * Plans the restore of a volume, without changing anything.
 *
 * Suppose that node a is lost, and a user restores the volume `db` on node b. The database's
 * service also mounts `uploads`, which was on node a too. The plan will then restore both volumes
 * on b, each from its own backup, and will stop every service that mounts either volume.
 */
import { listBackups } from '../../../../backups/catalog.ts';
import type { ObjectStore } from '../../../../backups/object-store.ts';
import { listRestoredTogether, listServicesOn } from '../../../../cluster/queries/backups.ts';
import { findCopy, isHome } from '../../../../cluster/queries/volumes.ts';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.ts';
import { inScope, scopeOf } from '../../../../model/access/scope.ts';
import type { NodeId } from '../../../../model/ids.ts';
import { shell } from '../../../../model/text/shell.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import {
  checkFreeSpace,
  checkServiceFits,
  checkWorker,
  chooseNode,
  describeHeldApplications,
  planTemporaryInstances,
} from './restore-node.ts';
import { type PlannedVolume, planVolume } from './restore-sources.ts';

interface PlanRequest {
  /** The volume that the user has asked for. */
  readonly name: string;
  /** By default, the volume is restored on its own node. */
  readonly nodeId: string | undefined;
  /** The ids of the backups that the user has named, by volume. */
  readonly backupIds: ReadonlyMap<string, string>;
  /** A test rehearses the restore in isolation, and stops and replaces nothing. */
  readonly isTest: boolean;
}

interface PlannedRestore {
  readonly nodeId: NodeId;
  /** The volumes that are restored together, beginning with the volume of the request. */
  readonly volumes: readonly PlannedVolume[];
  readonly stoppedServiceIds: string[];
  /** The services that are started on the restored data, to load or check a dump. */
  readonly temporaryServiceIds: string[];
  /** The memory that a test must reserve for its temporary instances. */
  readonly testMemoryMiB: number;
  readonly warnings: string[];
}

/** Makes every check that needs no download. `store` is null if the cluster has no store. */
export async function planRestore(
  replica: Replica,
  store: ObjectStore | null,
  { name, nodeId: givenNodeId, backupIds, isTest }: PlanRequest,
  caller: Caller | null,
): Promise<PlannedRestore> {
  const refs = store === null ? [] : await listBackups(store);

  // Find out what the restore affects.
  const { state } = replica;
  const node = chooseNode(replica, name, givenNodeId);
  const names = listRestoredTogether(state, name, node.id);
  const services = listServicesOn(state, names);
  const stoppedServices = isTest ? [] : services;

  const scope = scopeOf(caller);
  const ownsVolumes = names.every((volume) => inScope(scope, volume));
  const ownsServices = services.every(({ queue }) => inScope(scope, queue));
  if (!ownsVolumes || !ownsServices)
    throw new QuorateError(
      'permissionDenied',
      `a restore of volume ${name} also affects the work of another team`,
    );

  checkWorker(node, names);
  for (const service of stoppedServices) checkServiceFits(node, service);

  // Choose the backups, and check that the node has room to load them.
  const request = { replica, store, refs, mainVolume: name, nodeId: node.id, backupIds, scope };
  const volumes = await Promise.all(names.map((volume) => planVolume(request, volume)));
  const temporary = planTemporaryInstances(state, node, volumes, isTest);
  checkFreeSpace(replica, node, volumes);

  return {
    nodeId: node.id,
    volumes,
    stoppedServiceIds: stoppedServices.map(({ id }) => id),
    temporaryServiceIds: temporary.serviceIds,
    testMemoryMiB: temporary.memoryMiB,
    warnings: [
      ...names.flatMap((volume) => describeOtherCopies(state, volume)),
      ...describeHeldApplications(state, stoppedServices, node.id),
      ...volumes.flatMap((volume) => volume.warnings),
    ],
  };
}

/**
 * The nodes that have a copy of the volume which the cluster does not use. Such a copy can be the
 * newest data: a cluster that was restored from a backup does not know that the volume was moved or
 * restored afterwards.
 */
export function listNodesWithOtherCopy(state: ClusterState, name: string): NodeEntry[] {
  const volume = state.volumes.byName.get(name);
  return [...state.nodes.values()]
    .filter((node) => inScope(scopeOf(node), name) && findCopy(state, node, name) !== undefined)
    .filter((node) => volume === undefined || !isHome(node, volume));
}

const describeOtherCopies = (state: ClusterState, name: string): string[] =>
  listNodesWithOtherCopy(state, name).map(
    ({ id }) =>
      `node ${id} has a copy of ${name} that may be newer than any backup. To use that copy instead, run ${shell`quorate volumes move ${name} ${id} --allow-outdated`}`,
  );

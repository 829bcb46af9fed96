/* Chooses the node of a restore, and checks that the volumes and their services can move there. */

import { getInstanceLoad } from '../../../../cluster/queries/services/services.ts';
import { describeForeign, hasForeign } from '../../../../cluster/queries/volumes.ts';
import { canEverFit, fitsLoad } from '../../../../cluster/state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.ts';
import { inScope, scopeOf } from '../../../../model/access/scope.ts';
import { getDumpCommands } from '../../../../model/backups/volumes.ts';
import { type NodeId, nodeId as toNodeId } from '../../../../model/ids.ts';
import {
  asRunning,
  getDataNodeIds,
  getVersion,
  type Service,
  toInstanceSpec,
} from '../../../../model/service.ts';
import { NO_VOLUMES, TASK_OPTIONS } from '../../../../model/task.ts';
import { withOptions } from '../../../../model/tasks/spec.ts';
import { shell } from '../../../../model/text/shell.ts';
import { isOwnWorker } from '../../../../model/worker-features.ts';
import { describeMisfit } from '../../../../scheduler/services/obstacles.ts';
import type { Replica } from '../../../replica/replica.ts';
import { requireLeadership, requireNode } from '../read-consistency.ts';
import { cannotRestore, type PlannedVolume } from './restore-sources.ts';

const BYTES_PER_MIB = 2 ** 20;

/** Returns the node that the user has named, or else the volume's node. The node must be ready. */
export function chooseNode(
  replica: Replica,
  name: string,
  givenNodeId: string | undefined,
): NodeEntry {
  const { volumes, nodes } = replica.state;
  const refuse = (reason: string) =>
    cannotRestore(`${reason}, so choose a ready node for the restore with --node (nodeId)`);

  const nodeId =
    givenNodeId === undefined ? volumes.byName.get(name)?.nodeId : toNodeId(givenNodeId);
  if (nodeId === undefined) throw refuse(`there is no volume ${name} now`);

  const node = givenNodeId === undefined ? nodes.get(nodeId) : requireNode(replica, nodeId);
  if (node?.state !== 'ready') throw refuse(`node ${nodeId} is ${node?.state ?? 'gone'}`);
  return node;
}

/** Throws unless the node's worker can restore and keep the volumes with these names. */
export function checkWorker(node: NodeEntry, names: readonly string[]): void {
  const keepsVolumes = node.volumes !== null;
  if (!keepsVolumes || !names.every((name) => inScope(scopeOf(node), name)))
    throw cannotRestore(
      `the worker of node ${node.id} cannot keep ${names.join(' and ')}, so choose another node`,
    );
  if (!isOwnWorker(node.capabilities?.features))
    throw cannotRestore(`the worker of node ${node.id} cannot restore volumes`);

  // The node may have a directory with the same name that belongs to another cluster.
  const foreign = names.find((name) => hasForeign(node, name));
  if (foreign !== undefined) throw cannotRestore(describeForeign(node, foreign));
}

/** Throws unless the service could run on the node once its volumes are there. */
export function checkServiceFits(node: NodeEntry, service: Service): void {
  // The service's volumes and its application are about to move, so they must not tie the service
  // to their current node.
  const spec = withOptions(toInstanceSpec(service, getVersion(service)), {
    volumes: NO_VOLUMES,
    application: '',
  });
  const refuse = (reason: string) =>
    cannotRestore(`service ${service.id} could not run on node ${node.id}: ${reason}`);

  const mountProblem = describeMountElsewhere(service, node.id);
  if (mountProblem !== null) throw refuse(mountProblem);
  if (!canEverFit(node, spec)) throw refuse(describeMisfit([node], spec, service.queue));
  if (!fitsLoad(node, spec, getInstanceLoad(node, service.id)))
    throw refuse('other services use the ports, slots or memory that it needs');
}

/** Throws if the node's last heartbeat has reported less free space than the backups need. */
export function checkFreeSpace(
  replica: Replica,
  node: NodeEntry,
  volumes: readonly PlannedVolume[],
): void {
  const neededBytes = volumes.reduce((sum, { source }) => sum + (source?.size.plainBytes ?? 0), 0);
  const neededMiB = neededBytes / BYTES_PER_MIB;
  const freeMiB = requireLeadership(replica).usage.get(node.id)?.disks.volumes?.freeMiB;
  if (freeMiB !== undefined && neededMiB > freeMiB)
    throw cannotRestore(
      `the restore needs at least ${Math.ceil(neededMiB)} MiB beside the old data, but node ${node.id} has only ${freeMiB} MiB free`,
    );
}

/**
 * Warns about applications that cannot follow their restored volume. With `singleNode`, a writable
 * mount of any one service keeps all of the application's services on their current node.
 */
export function describeHeldApplications(
  { services }: ClusterState,
  stoppedServices: readonly Service[],
  nodeId: NodeId,
): string[] {
  const affected = new Set(stoppedServices.map(({ application }) => application));

  const warnings: string[] = [];
  for (const service of services.byId.values()) {
    const { application = '', isRemoving } = service;
    const mustFollow = affected.has(application) && services.applicationNodes.has(application);
    if (isRemoving || !mustFollow) continue;

    const mountProblem = describeMountElsewhere(service, nodeId);
    if (mountProblem !== null)
      warnings.push(
        `application ${application} cannot move to node ${nodeId} until service ${service.id} can: ${mountProblem}`,
      );
  }
  return warnings;
}

/** Returns null unless the service writes to a mounted directory on a node other than `nodeId`. */
function describeMountElsewhere(service: Service, nodeId: NodeId): string | null {
  const [dataNodeId] = getDataNodeIds(service, getVersion(service));
  if (dataNodeId === undefined || dataNodeId === nodeId) return null;
  return `the directory of its writable mount is on node ${dataNodeId}. To give up the data in that directory, run ${shell`quorate services delete ${service.id}`}, and apply its file again with --detach`;
}

/*
 * To load or check a dump, a restore starts a temporary instance of the database's service on the
 * new data. The functions below make sure, while the restore is planned, that the node can run
 * those instances.
 *
 * A test is a rehearsal of a restore, which stops and replaces nothing.
 */

/**
 * Throws if the node cannot run the temporary instances. `memoryMiB` is what a test must reserve,
 * because its instances run one after another beside the live services.
 */
export function planTemporaryInstances(
  state: ClusterState,
  node: NodeEntry,
  volumes: readonly PlannedVolume[],
  isTest: boolean,
) {
  const commands = volumes
    .filter(({ source }) => source?.content === 'dump.gz')
    .flatMap(({ name }) => getDumpCommands(state.volumes.backups.get(name)?.policy) ?? []);
  const serviceIds = [...new Set(commands.map(({ service }) => service))].sort();

  if (!isTest) return { serviceIds, memoryMiB: 0 };

  if (volumes.every(({ source }) => source === null))
    throw cannotRestore('the volume says backup: false, so there is nothing to test');

  const services = serviceIds.flatMap((id) => state.services.byId.get(id) ?? []);
  const memoryMiB = Math.max(0, ...services.map((service) => requireRoom(node, service)));
  return { serviceIds, memoryMiB };
}

/**
 * Returns the memory in MiB that a test instance of the service needs. That instance takes no port
 * or slot.
 */
function requireRoom(node: NodeEntry, service: Service): number {
  const usual = toInstanceSpec(service, getVersion(asRunning(service)));
  const { memoryMiB } = usual.options.resources;
  const spec = withOptions(usual, {
    volumes: NO_VOLUMES,
    application: '',
    devices: TASK_OPTIONS.devices,
    // A database is often constrained to its one node, and the user has chosen this node for the
    // test.
    constraints: TASK_OPTIONS.constraints,
    resources: { cpuMillis: 0, memoryMiB, slots: 0 },
  });

  const refuse = (reason: string) =>
    cannotRestore(
      `a test of service ${service.id} could not run on node ${node.id}: ${reason}. Choose another node with --node (nodeId)`,
    );
  if (!canEverFit(node, spec)) throw refuse(describeMisfit([node], spec, service.queue));
  if (!fitsLoad(node, spec, getInstanceLoad(node)))
    throw refuse(`it needs ${memoryMiB} MiB of memory beside the services that run there`);
  return memoryMiB;
}

/*
 * To load or check a dump, a restore starts a temporary instance of the database's service on the
 * new data. This file makes sure, while the restore is planned, that the node can run those
 * instances.
 *
 * A test is a rehearsal of a restore, which stops and replaces nothing.
 */
import { getInstanceLoad } from '../../../../cluster/queries/services/services.js';
import { canEverFit, fitsLoad } from '../../../../cluster/state/nodes/placement.js';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.js';
import { getDumpCommands } from '../../../../model/backups/volumes.js';
import { asRunning, getVersion, type Service, toInstanceSpec } from '../../../../model/service.js';
import { NO_VOLUMES, TASK_OPTIONS } from '../../../../model/task.js';
import { withOptions } from '../../../../model/tasks/spec.js';
import { describeMisfit } from '../../../../scheduler/services/obstacles.js';
import { cannotRestore, type PlannedVolume } from './restore-sources.js';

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

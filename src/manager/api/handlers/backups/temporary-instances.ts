/* What the plan of a restore checks and says about the temporary instances of that restore. */
import { getInstanceLoad } from '../../../../cluster/queries/services.js';
import { canEverFit, fitsLoad } from '../../../../cluster/state/fit.js';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.js';
import { NO_VOLUMES, TASK_OPTIONS } from '../../../../model/model.js';
import { asRunning, getVersion, type Service, toInstanceSpec } from '../../../../model/service.js';
import { withOptions } from '../../../../model/spec.js';
import type { VolumeContent } from '../../../../model/backups/volumes.js';
import { describeMisfit } from '../../../../scheduler/services/obstacles.js';
import { cannotRestore } from './restore-sources.js';

type Parts = readonly {
  readonly name: string;
  readonly source: { readonly content: VolumeContent } | null;
}[];

/**
 * Throws if the node cannot run the temporary instances. `memoryMiB` is what a test must reserve,
 * because its instances run one after another beside the live services.
 */
export function planTemporaryInstances(
  state: ClusterState,
  node: NodeEntry,
  parts: Parts,
  isTest: boolean,
) {
  const commands = parts.flatMap(({ name, source }) => {
    const { commands } = state.volumes.backups.get(name)?.policy || {};
    return source?.content === 'dump.gz' && commands ? commands : [];
  });
  const serviceIds = [...new Set(commands.map(({ service }) => service))].sort();

  const warnings: string[] = [];
  if (!node.capabilities?.features?.includes('checkedRestores')) {
    const cannot = `the worker of node ${node.id} is older than 0.9.0, and cannot`;
    if (isTest) throw cannotRestore(`${cannot} test a restore`);
    if (commands.some(({ restore }) => 'file' in restore))
      throw cannotRestore(`${cannot} restore a dump as a file`);
    if (commands.length > 0)
      warnings.push(
        `${cannot} check the restored data or protect the old directory. Upgrade that worker first, or look at the data afterwards`,
      );
  }

  if (!isTest) return { serviceIds, warnings, memoryMiB: 0 };

  if (parts.every(({ source }) => source === null))
    throw cannotRestore('the volume says backup: false, so there is nothing to test');

  const services = serviceIds.flatMap((id) => state.services.byId.get(id) ?? []);
  const memoryMiB = Math.max(0, ...services.map((service) => requireRoom(node, service)));
  return { serviceIds, warnings, memoryMiB };
}

/** Returns the memory in MiB that a test instance of the service needs. That instance takes no port or slot. */
function requireRoom(node: NodeEntry, service: Service): number {
  const usual = toInstanceSpec(service, getVersion(asRunning(service)));
  const { memoryMiB } = usual.options.resources;
  const spec = withOptions(usual, {
    volumes: NO_VOLUMES,
    application: '',
    devices: TASK_OPTIONS.devices,
    // A database is often constrained to its one node, and the user has chosen this node for the test.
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

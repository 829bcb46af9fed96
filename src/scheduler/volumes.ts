import { findEligibleNodes, getInstanceLoad } from '../cluster/queries/services.js';
import { findCopy, hasForeign } from '../cluster/queries/volumes.js';
import type { NodeLoad, Requirements } from '../cluster/state/entries.js';
import { addUsage, canPlace } from '../cluster/state/fit.js';
import type { ClusterState, NodeEntry } from '../cluster/state/state.js';
import type { CommandOf } from '../model/command.js';
import type { NodeId, TaskId } from '../model/ids.js';
import { NO_VOLUMES, type StoredRun } from '../model/model.js';
import { isLow, type NodeUsage } from '../model/node-usage.js';
import { inScope } from '../model/scope.js';
import { getDataNodeIds, getVersion, type Service, toInstanceSpec } from '../model/service.js';
import { MAX_VOLUMES, volumesOf } from '../model/volume.js';
import type { ServiceContext } from './services/spread.js';
import { createSpec, withOptions } from '../model/spec.js';

type Context = Pick<ServiceContext, 'state' | 'nowMs' | 'isConnected'> & {
  readonly usage: ReadonlyMap<NodeId, NodeUsage>;
};

/** A volume that its worker has not created by then is tried on another node. */
const CREATE_TIMEOUT_MS = 10_000;
/** Each looks at every node. */
const MAX_DEMANDS_PER_PASS = 16;

/** A service, or a class of due jobs, that mounts volumes. */
interface Demand {
  readonly needed: Requirements;
  readonly service?: Service;
}

/**
 * Chooses the node for the new volumes of one writer. A task is placed only when its volumes exist,
 * so a creation that fails has cost no data. `pass` counts the calls, so that writers take turns.
 */
export function planVolumes(context: Context, pass: number): CommandOf<'createVolume'>[] {
  const { state, nowMs } = context;
  const { byName } = state.volumes;
  if (!state.settings.autoCreateVolumes) return [];
  const isNew = (name: string): boolean => {
    const volume = byName.get(name);
    if (volume === undefined) return byName.size < MAX_VOLUMES;
    const isLate = nowMs - volume.createdAt >= CREATE_TIMEOUT_MS;
    return volume.state === 'creating' && !volume.isPinned && isLate;
  };
  const getNew = ({ needed }: Demand): string[] =>
    needed.options.volumes.flatMap(({ name, readOnly }) => (!readOnly && isNew(name) ? name : []));
  const demands = listDemands(state);
  const open = demands.filter((demand) => getNew(demand).length > 0);
  for (let turn = 0; turn < Math.min(open.length, MAX_DEMANDS_PER_PASS); turn++) {
    const demand = open[(pass * MAX_DEMANDS_PER_PASS + turn) % open.length] as Demand;
    const names = getNew(demand);
    const nodeId = chooseNode(context, demand, names, demands);
    if (nodeId !== undefined)
      return names.map((id) => ({ type: 'createVolume', id, nodeId, isPinned: false }));
  }
  return [];
}

function listDemands({ services, queues }: ClusterState): Demand[] {
  const demands: Demand[] = [];
  for (const service of services.byId.values()) {
    const version = getVersion(service);
    const hasWork = service.replicas || (version.hold && version.template.beforeRollout);
    if (volumesOf(version.template.task).length > 0 && !service.isRemoving && hasWork)
      demands.push({ needed: toInstanceSpec(service, version), service });
  }
  for (const needed of queues.volumeClasses)
    if (needed.options.kind === 'job' && needed.placeable > 0) demands.push({ needed });
  return demands;
}

function chooseNode(
  { state, isConnected, usage }: Context,
  { needed, service }: Demand,
  names: readonly string[],
  demands: readonly Demand[],
): NodeId | undefined {
  const getHome = (name: string) => state.volumes.byName.get(name)?.nodeId;
  const others = needed.options.volumes.filter(({ name }) => !names.includes(name));
  const dataNodeIds = service ? getDataNodeIds(service, getVersion(service)) : [];
  const rest = withOptions(createSpec('' as TaskId, needed.run as StoredRun), {
    ...needed.options,
    volumes: NO_VOLUMES,
  });
  // The volume binds its writer to the node, so services that will start there count too.
  const starting = demands.filter((each) => {
    if (each.service === undefined || each.service === service) return false;
    if (each.service.places?.length) return false;
    const instances = [...state.services.instancesOf(each.service.id).keys()];
    return !instances.some((id) => state.tasks.get(id)?.status.nodeId);
  });
  const getLoad = (node: NodeEntry): NodeLoad => {
    const load = getInstanceLoad(node, service?.id);
    for (const { needed: other } of starting)
      if (other.options.volumes.some(({ name }) => getHome(name) === node.id))
        addUsage(load, other, 1);
    return load;
  };
  const canKeep = (node: NodeEntry, name: string): boolean =>
    getHome(name) !== node.id &&
    inScope(node.queues, name) &&
    !findCopy(state, node, name) &&
    !hasForeign(node, name);
  const nodes = findEligibleNodes(state, rest).filter(
    (node) =>
      node.volumes !== null &&
      names.every((name) => canKeep(node, name)) &&
      others.every(({ name }) => getHome(name) === node.id) &&
      (dataNodeIds[0] ?? node.id) === node.id &&
      canPlace(node, rest, getLoad(node)),
  );
  const counts = new Map<NodeId, number>();
  const count = ({ id }: { readonly id: NodeId }): number => counts.get(id) ?? 0;
  for (const { nodeId: id } of state.volumes.byName.values()) counts.set(id, count({ id }) + 1);
  const rank = (node: NodeEntry): number =>
    state.services.placesOn(node.id).has(service?.id ?? '') ? 0 : canPlace(node, rest) ? 1 : 2;
  // A nearly full disk is the last resort, so a better node is awaited while it reconnects.
  const getDisk = ({ id }: NodeEntry) => usage.get(id)?.disks.volumes;
  const roomy = nodes.filter((node) => !isLow(getDisk(node)));
  const free = (node: NodeEntry): number => (roomy.length > 0 ? 0 : (getDisk(node)?.freeMiB ?? 0));
  return (roomy.length > 0 ? roomy : nodes)
    .filter(({ id }) => isConnected(id))
    .sort(
      (a, b) =>
        free(b) - free(a) || rank(a) - rank(b) || count(a) - count(b) || a.session - b.session,
    )[0]?.id;
}

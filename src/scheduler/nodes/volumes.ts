/*
 * Chooses the nodes of new volumes. Suppose that a job or a service writes to a volume that does
 * not exist yet. Once the volume is created, this *writer* can run only on the volume's node, so
 * that node must be chosen with the writer's needs in mind.
 *
 * - For a service, this file chooses the node. If several nodes are suitable but none has room yet,
 *   the service first gets a place, and the volume is created when there is room.
 * - For a job with a choice of nodes, the scheduler chooses, so that the job waits for its turn
 *   like any other task (first-writers.ts).
 *
 * Reasons: docs/decisions/services.md#places.
 */

import { needsOnlyRoom } from '../../cluster/queries/preemption.js';
import { findEligibleNodes, getInstanceLoad } from '../../cluster/queries/services.js';
import { findCopy, hasForeign, mounts } from '../../cluster/queries/volumes.js';
import type { NodeLoad, Requirements, SchedulingClass } from '../../cluster/state/entries.js';
import { addUsage, canPlace } from '../../cluster/state/fit.js';
import { sumInstances } from '../../cluster/state/kept-room.js';
import type { ClusterState, NodeEntry, TaskEntry } from '../../cluster/state/state.js';
import { firstWaiting } from '../../cluster/state/walk.js';
import type { CommandOf } from '../../model/command.js';
import type { NodeId, TaskId } from '../../model/ids.js';
import { NO_VOLUMES, type StoredRun, type TaskSpec } from '../../model/model.js';
import { isLow, type NodeUsage } from '../../model/node-usage.js';
import { inScope } from '../../model/scope.js';
import { getDataNodeIds, getVersion, type Service, toInstanceSpec } from '../../model/service.js';
import { createSpec, withOptions } from '../../model/spec.js';
import { MAX_VOLUMES, type Volume, volumesOf } from '../../model/volume.js';
import type { FirstWriters } from '../room/first-writers.js';
import type { Preemptions } from '../room/preemptions.js';
import { NO_CHANGE } from '../services/reconcile.js';
import type { ServiceContext } from '../services/spread.js';

type Context = Pick<ServiceContext, 'state' | 'nowMs' | 'isConnected'> & {
  readonly usage: ReadonlyMap<NodeId, NodeUsage>;
  readonly firstWriters: FirstWriters;
  readonly preemptions: Preemptions;
};

/** If a worker has not created a volume within this time, the volume is tried on another node. */
const CREATE_TIMEOUT_MS = 10_000;
/** The demands per pass are limited, because each demand needs a look at every node. */
const MAX_DEMANDS_PER_PASS = 16;

type VolumeCommand = CommandOf<'createVolume'> | CommandOf<'reconcileService'>;

/** A service, or a class of due jobs, that mounts volumes. */
interface Demand {
  readonly needed: Requirements;
  readonly service?: Service;
}

/**
 * Chooses the nodes for new volumes, or lets the scheduler choose the node if the writer is a job.
 * A task is placed only when its volumes exist, so no data is lost if a creation fails. `pass`
 * counts the calls of this function, so that writers take turns.
 */
export function planVolumes(context: Context, pass: number): VolumeCommand[] {
  const { state, firstWriters } = context;
  const demands = state.settings.autoCreateVolumes ? listDemands(state) : [];
  const open = demands.filter(({ needed }) => listNew(context, needed).length > 0);

  const commands = planTurns(context, demands);
  if (commands.length > 0) return commands;

  for (const demand of selectDemands(firstWriters, open, pass)) {
    const { needed, service } = demand;
    const writer = needed as SchedulingClass;
    // Limit the number of waiting writers. No more volumes than this could be created anyway, and
    // each writer costs the scheduler time in every pass.
    const { waiting } = firstWriters;
    if (service === undefined && waiting.size >= MAX_VOLUMES && !waiting.has(writer)) continue;

    const names = listNew(context, needed);
    const nodes = narrowByPreemption(context, demand, rankNodes(context, demand, names, demands));
    if (service !== undefined) commands.push(...planService(state, needed, service, names, nodes));
    else if (nodes.length > 1)
      firstWriters.waiting.set(writer, {
        requirements: withoutVolumes(needed),
        nodes: new Set(nodes),
      });
    else {
      firstWriters.delete(writer);
      const [only] = nodes;
      if (only && context.isConnected(only.id)) commands.push(...toCreate(names, only.id));
    }
    if (commands.length > 0) break;
  }
  return commands;
}

/**
 * A writer can preempt other jobs only on the node that has its volumes. So if the writer will have
 * to preempt, this narrows `nodes` to the node with the best victims.
 */
function narrowByPreemption(context: Context, demand: Demand, nodes: NodeEntry[]): NodeEntry[] {
  const { state, nowMs, firstWriters, preemptions } = context;
  const writer = demand.needed as SchedulingClass;
  if (nodes.length < 2 || state.preemptible.size === 0 || firstWriters.turns.has(writer))
    return nodes;

  // Do this for only one new volume at a time. Otherwise many writers would count on the same
  // victim.
  for (const volume of state.volumes.byName.values())
    if (volume.state === 'creating' && !isLate(volume, nowMs)) return nodes;

  const job = demand.service ? null : (firstWaiting(writer) as TaskEntry | null);
  if (!demand.service && (job === null || !needsOnlyRoom(state, job, nowMs))) return nodes;
  const node = preemptions.findNode(withoutVolumes(job ?? demand.needed), nodes, nowMs);
  return node === null ? nodes : [node];
}

/**
 * Selects the demands for this pass: the next demands in a rotation, and the oldest jobs that are
 * not yet listed as first writers.
 */
function selectDemands({ waiting }: FirstWriters, open: readonly Demand[], pass: number) {
  const start = (pass * MAX_DEMANDS_PER_PASS) % open.length;
  const rotated = [...open.slice(start), ...open.slice(0, start)];
  const unknown = open.filter(
    ({ needed, service }) => !service && !waiting.has(needed as SchedulingClass),
  );
  return new Set([rotated, unknown].flatMap((each) => each.slice(0, MAX_DEMANDS_PER_PASS)));
}

/**
 * Lists the volumes that must be created for a writer, including volumes that a worker has failed
 * to create in time.
 */
function listNew({ state, nowMs }: Context, { options }: Requirements): string[] {
  const { byName } = state.volumes;
  const isNew = (name: string): boolean => {
    const volume = byName.get(name);
    if (state.volumes.findRestoreTask(name) !== null) return false;
    if (volume === undefined) return byName.size < MAX_VOLUMES;
    return volume.state === 'creating' && !volume.isPinned && isLate(volume, nowMs);
  };

  return options.volumes.flatMap(({ name, readOnly }) => (!readOnly && isNew(name) ? name : []));
}

const isLate = ({ createdAt }: Volume, nowMs: number): boolean =>
  nowMs - createdAt >= CREATE_TIMEOUT_MS;

const toCreate = (names: readonly string[], nodeId: NodeId): VolumeCommand[] =>
  names.map((id) => ({ type: 'createVolume', id, nodeId, isPinned: false }));

/**
 * Creates the volumes of the jobs to which the scheduler has given their turn, and forgets the
 * writers that are no longer waiting.
 */
function planTurns(context: Context, demands: readonly Demand[]): VolumeCommand[] {
  const { state, firstWriters } = context;
  const commands: VolumeCommand[] = [];
  for (const needed of firstWriters.waiting.keys()) {
    const node = firstWriters.turns.get(needed)?.node;
    const names = listNew(context, needed);
    const isUnderWay = needed.options.volumes.some(({ name }) => {
      const volume = state.volumes.byName.get(name);
      return volume !== undefined && !isLate(volume, context.nowMs) && volume.nodeId === node?.id;
    });

    const isDue = needed.placeable > 0 && state.settings.autoCreateVolumes;
    if (!isDue || (names.length === 0 && !isUnderWay)) firstWriters.delete(needed);
    else if (node !== undefined && names.length > 0 && commands.length < MAX_DEMANDS_PER_PASS) {
      // Another class may name the same volume.
      if (commands.some(({ id }) => mounts(needed.options, id))) continue;
      if (rankNodes(context, { needed }, names, demands).includes(node))
        commands.push(...toCreate(names, node.id));
      else firstWriters.delete(needed);
    }
  }
  return commands;
}

/**
 * Plans the new volumes of a service. A volume ties the service to its node. So if the service has
 * a choice of nodes, the volumes are not created until one of those nodes has room.
 */
function planService(
  state: ClusterState,
  needed: Requirements,
  service: Service,
  names: readonly string[],
  nodes: readonly NodeEntry[],
): VolumeCommand[] {
  const [node] = nodes;
  if (node === undefined) return [];

  const nodeId = node.id;
  const create = toCreate(names, nodeId);
  const isDecided = nodes.length === 1 || hasRoom(state, node, withoutVolumes(needed), service);

  const { id, revision, replicas, places = [] } = service;
  const change = { ...NO_CHANGE, newPlaces: [nodeId] };
  const place = { type: 'reconcileService', id, revision, change } as const;

  const hasPlace = state.services.placesOn(nodeId).has(id);
  // A service that has a place or a volume on another node would not get a place here.
  const canWait =
    hasPlace || (places.length === 0 && names.every((name) => !state.volumes.byName.has(name)));
  if (!isDecided && replicas && canWait) return hasPlace ? [] : [place];
  return !hasPlace && places.some(({ awaited }) => awaited) ? [...create, place] : create;
}

const withoutVolumes = ({ run, options }: Requirements): TaskSpec =>
  withOptions(createSpec('' as TaskId, run as StoredRun), { ...options, volumes: NO_VOLUMES });

/** Whether the writer fits on the node now, or can use room that its service already has there. */
function hasRoom(state: ClusterState, node: NodeEntry, spec: TaskSpec, service?: Service): boolean {
  const place = service && state.services.placesOn(node.id).get(service.id);
  if (place && (!place.awaited || sumInstances(node).has(service.id))) return true;
  return canPlace(node, spec);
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

/** The nodes that could get the volumes, the best first. */
function rankNodes(
  { state, isConnected, usage }: Context,
  { needed, service }: Demand,
  names: readonly string[],
  demands: readonly Demand[],
): NodeEntry[] {
  const getHome = (name: string) => state.volumes.byName.get(name)?.nodeId;
  const others = needed.options.volumes.filter(({ name }) => !names.includes(name));
  const dataNodeIds = service ? getDataNodeIds(service, getVersion(service)) : [];
  const rest = withoutVolumes(needed);

  // The volume will tie its writer to the node. So a node's load must include the other services
  // that have a volume there, but have not started yet.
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
    2 * Number(!hasRoom(state, node, rest, service)) +
    Number(!state.services.placesOn(node.id).has(service?.id ?? ''));

  // A node with a nearly full disk is the last resort. If a better node is merely reconnecting, the
  // writer waits for that node.
  const getDisk = ({ id }: NodeEntry) => usage.get(id)?.disks.volumes;
  const roomy = nodes.filter((node) => !isLow(getDisk(node)));
  const free = (node: NodeEntry): number => (roomy.length > 0 ? 0 : (getDisk(node)?.freeMiB ?? 0));

  // A worker registers again after each new volume, and is briefly disconnected. A job's list of
  // nodes must outlast that, so only a service leaves out disconnected nodes.
  return (roomy.length > 0 ? roomy : nodes)
    .filter(({ id }) => service === undefined || isConnected(id))
    .sort(
      (a, b) =>
        free(b) - free(a) || rank(a) - rank(b) || count(a) - count(b) || a.session - b.session,
    );
}

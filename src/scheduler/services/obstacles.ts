import { findApplicationMove } from '../../cluster/queries/application-node.js';
import {
  findEligibleNodes,
  findMissingFlag,
  findOpenNodes,
  isLeaving,
  type ObservedInstance,
  observeAll,
} from '../../cluster/queries/services.js';
import { findAwaitedMember } from '../../cluster/queries/update-groups.js';
import { describeVersionHold } from '../../cluster/queries/version-holds.js';
import { isVolumeBusy } from '../../cluster/state/fit.js';
import { findHold } from '../../cluster/state/queues/holds.js';
import type { ClusterState, NodeEntry, TaskEntry } from '../../cluster/state/state.js';
import { hasRoomForInstance } from '../../cluster/state/usage.js';
import { type Mount, NO_VOLUMES, type TaskSpec } from '../../model/model.js';
import { withOptions } from '../../model/spec.js';
import { inScope, type Scope } from '../../model/scope.js';
import {
  findSingleWriterMount,
  getVersion,
  type Service,
  toInstanceSpec,
} from '../../model/service.js';
import { findObstacles } from '../filters.js';
import { Room } from './room.js';
import { findVolumeObstacle } from '../../cluster/queries/volumes.js';

/** A pending instance counts as blocked only after this long: every new one is briefly pending. */
const MIN_BLOCKED_MS = 1000;
const MAX_EXPLAINED_NODES = 100;

export const describeNodeShortage = ({ source }: Mount): string =>
  `each instance writes to ${source}, so it needs a matching node of its own: add a node, or give the mount shared: true`;

/** `dataNodeId` is the node that has the data of the application, if any. */
export const describeNoSingleNode = (application: string, dataNodeId?: string): string =>
  dataNodeId === undefined
    ? `no node can run all of application ${application}: add a node with room, static ports and permissions for all its parts, ask for less, or remove singleNode`
    : `node ${dataNodeId} has its data, but cannot run all of application ${application}: make room there, ask for less, or remove singleNode`;

function listReasons(node: NodeEntry, spec: TaskSpec): string[] {
  const reasons = new Set(findObstacles(node, spec).map(({ detail }) => detail));
  const flag = findMissingFlag(node, spec);
  return [...(flag === null ? reasons : reasons.add(`its worker needs ${flag}`))];
}

/** Why an instance cannot start on the node that comes closest, among `nodes`. */
export function describeMisfit(nodes: Iterable<NodeEntry>, spec: TaskSpec, queue: string): string {
  const [closest] = [...nodes]
    .filter((node) => !isLeaving(node) && inScope(node.queues, queue))
    .slice(0, MAX_EXPLAINED_NODES)
    .map((node) => ({ id: node.id, reasons: listReasons(node, spec) }))
    .sort((a, b) => a.reasons.length - b.reasons.length || (a.id < b.id ? -1 : 1));
  if (closest === undefined) return 'no node is ready: start a worker';
  const details = closest.reasons.join('; ');
  return `on ${closest.id}, ${details || 'the room is being freed'}`;
}

/** Why the service cannot start an instance, and what to do; or null. `scope` is the reader's. */
export function findObstacle(
  state: ClusterState,
  service: Service,
  nowMs: number,
  scope: Scope,
  all: readonly ObservedInstance[] = observeAll(state, service.id),
): string | null {
  if (service.applicationNodeId === null) {
    // A new application has no node until the leader's next pass.
    const isNew = nowMs - service.createdAt < MIN_BLOCKED_MS;
    if (isNew && findApplicationMove(state, service, () => true) !== null) return null;
    const spec = withOptions(toInstanceSpec(service, getVersion(service)), {
      application: '',
      volumes: NO_VOLUMES,
    });
    return findEligibleNodes(state, spec).length > 0
      ? describeNoSingleNode(service.application as string)
      : `no ready node can run it: ${describeMisfit(state.nodes.values(), spec, service.queue)}`;
  }
  const hold = describeVersionHold(state, service);
  if (hold !== null) return hold;
  const { replicas, version, queue, dataNodeIds, update } = service;
  const spec = toInstanceSpec(service, getVersion(service));
  const hasOld = all.some((each) => each.state === 'healthy' && each.instance.version !== version);
  const member = hasOld ? findAwaitedMember(state, service.id, nowMs) : undefined;
  // While that member is being updated, the wait is the normal course of the update.
  if (member !== undefined && member.rollout.state !== 'progressing') {
    return `version ${version} waits for service ${member.id} of its updateGroup, which is not available: repair that one, or take it out of the group`;
  }
  const waiting = all.find(
    (each) => each.state === 'starting' && each.instance.status?.health === 'waiting',
  )?.instance;
  if (waiting !== undefined) return `instance ${waiting.id} waits: ${waiting.status?.message}`;
  const lacksVolume = replicas === 0 ? null : findVolumeObstacle(state, spec.options.volumes);
  const placed = all.filter(({ state }) => state !== 'pending' && state !== 'failed');
  const current = placed.filter(({ instance }) => instance.version === version);
  const serving = current.filter(({ state }) => state === 'healthy');
  if (lacksVolume !== null && serving.length < (replicas ?? 1)) {
    // Nobody creates a volume for a service that no node can run.
    const plain = withOptions(spec, { volumes: NO_VOLUMES });
    const isNew = spec.options.volumes.every(({ name }) => !state.volumes.byName.has(name));
    return isNew && state.nodes.size > 0 && findEligibleNodes(state, plain).length === 0
      ? `no ready node can run it: ${describeMisfit(state.nodes.values(), plain, queue)}. Also, ${lacksVolume}`
      : lacksVolume;
  }
  const mount = replicas === null ? undefined : findSingleWriterMount(spec);
  const bound = mount === undefined ? [] : dataNodeIds.slice(0, replicas as number);
  for (const nodeId of bound) {
    const node = state.nodes.get(nodeId);
    if (node?.state !== 'ready')
      return `its data in ${mount?.source} is on node ${nodeId}, which is ${node?.state ?? 'gone'}, and it does not move: bring the node back, or remove the service and apply it again to start elsewhere`;
  }
  if (current.length >= (replicas ?? Number.POSITIVE_INFINITY) && placed.length === all.length)
    return null;
  const eligible = findEligibleNodes(state, spec);
  const isBound = bound.length > 0 && bound.length === replicas;
  const candidates = isBound ? bound.map((id) => state.nodes.get(id) as NodeEntry) : null;
  const explain = (nodes: Iterable<NodeEntry> | null): string =>
    describeMisfit(nodes ?? (eligible.length > 0 ? eligible : state.nodes.values()), spec, queue);
  if (eligible.length === 0 && replicas !== 0)
    return `no ready node can run version ${version}: ${explain(candidates)}`;
  if (mount !== undefined && eligible.length < (replicas as number))
    return describeNodeShortage(mount);
  if (current.length < (replicas ?? eligible.length) && !hasRoomForInstance(state, spec))
    return 'the state of the cluster is full: raise it with quorate settings --max-state-size';
  const open = new Set(findOpenNodes(state, service, getVersion(service)));
  const closed = (candidates ?? eligible).find((node) => !open.has(node));
  if (closed !== undefined && (isBound || open.size < (replicas ?? eligible.length))) {
    const [holder, kind] = state.services.findPortHolder(closed.id, spec) ?? [];
    if (holder === undefined) return `no room for version ${version}: ${explain([closed])}`;
    const name = inScope(scope, holder.queue) ? `service ${holder.id}` : 'another service';
    return `on ${closed.id}, ${name} holds the port ${kind}: add a node, or choose another port`;
  }
  if (getVersion(service).hold) return `no room for version ${version}: ${explain(candidates)}`;
  const old = placed.filter(
    (each) => each.instance.version !== version && each.state !== 'unknown',
  );
  const isReplaceable = (): boolean => {
    const room = new Room(state, service, getVersion(service));
    return old.some((each) => room.fitsInstead(each));
  };
  const pending = all.find(
    ({ state, instance }) => state === 'pending' && nowMs - instance.createdAt >= MIN_BLOCKED_MS,
  )?.instance;
  if (pending === undefined) {
    const isStuck = old.length > 0 && current.length < (replicas ?? eligible.length);
    return isStuck && old.every((each) => each.state !== 'stopping') && !isReplaceable()
      ? `no room for version ${version}, even in place of an old instance: ${explain(candidates)}`
      : null;
  }
  if (findHold(state, state.tasks.get(pending.id) as TaskEntry, nowMs)?.reason === 'paused')
    return `instance ${pending.id} cannot start during a pause: quorate resume`;
  const node = pending.nodeId === null ? undefined : state.nodes.get(pending.nodeId);
  if (eligible.some((each) => spec.options.volumes.some((use) => isVolumeBusy(each, use))))
    return `instance ${pending.id} waits: ${explain(null)}. Wait until that ends, or cancel it`;
  const advice =
    update.maxUnavailable === 0 && isReplaceable() ? ', or set update.maxSurge to 0' : '';
  return `no room for instance ${pending.id}: ${explain(node ? [node] : null)}. Add a node, or ask for less${advice}`;
}

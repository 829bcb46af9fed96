/*
 * Chooses the node of an application with `singleNode`, all of whose services and scheduled
 * programs must run on one node. If the application has data, it goes where that data is. Otherwise
 * it needs a node with room for all of its parts.
 *
 * Rules: docs/guides/placement.md#when-a-replica-moves.
 */

import type { NodeId } from '../../../model/ids.ts';
import {
  findSingleWriterMount,
  getVersion,
  isRollingOut,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../../model/service.ts';
import {
  type Amounts,
  addAmounts,
  maxAmounts,
  NO_AMOUNTS,
  scaleAmounts,
} from '../../../model/services/replica-places.ts';
import { NO_VOLUMES, type TaskSpec } from '../../../model/task.ts';
import { withOptions } from '../../../model/tasks/spec.ts';
import { volumesOf } from '../../../model/volume.ts';
import {
  getCapacity,
  getUsed,
  isSuitable,
  matches,
  toAmounts,
} from '../../state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';
import { findMissingFlag, isLeaving, isRuledOutByLabels } from '../services/services.ts';
import { listServiceVolumes, listTaskVolumes } from './applications.ts';
import { findPlan } from './deployments.ts';

/** A service of the application, in its desired version. */
type Member = Pick<ServiceVersion, 'settings' | 'template'>;

/** What an application runs: its services, and the tasks of its schedules, both by id. */
export interface ApplicationParts {
  readonly name: string;
  readonly services: Map<string, Member>;
  readonly tasks: Map<string, TaskSpec>;
}

/** The parts as they will be after the current deployment. PERF: O(services + schedules). */
export function getParts(state: ClusterState, name: string): ApplicationParts {
  const { services, schedules } = state;
  const parts: ApplicationParts = { name, services: new Map(), tasks: new Map() };
  for (const service of services.byId.values()) {
    if (service.application === name && !service.isRemoving)
      parts.services.set(service.id, getVersion(service));
  }
  for (const { id, task } of schedules.values()) {
    if (task.options.application === name) parts.tasks.set(id, task);
  }

  const plan = findPlan(state, name);
  for (const id of plan?.prunedServices ?? []) parts.services.delete(id);
  for (const id of plan?.prunedSchedules ?? []) parts.tasks.delete(id);
  for (const { schedule } of plan?.schedules ?? []) parts.tasks.set(schedule.id, schedule.task);
  return parts;
}

/** The nodes that have the application's volumes, or the data of its writable mounts, sorted. */
export function listDataNodes(
  state: ClusterState,
  { services, tasks }: ApplicationParts,
): NodeId[] {
  const members = [...services.values()];
  const volumes = [
    ...members.flatMap(({ template }) => listServiceVolumes(template)),
    ...[...tasks.values()].filter(({ run }) => run.type !== 'handler').flatMap(listTaskVolumes),
  ].flatMap((name) => state.volumes.byName.get(name) ?? []);
  const nodeIds = volumes.flatMap((volume) =>
    volume.state === 'created' || volume.isPinned ? volume.nodeId : [],
  );

  for (const { settings, template } of members) {
    if (findSingleWriterMount(template.task))
      nodeIds.push(...(state.services.byId.get(settings.id)?.dataNodeIds.slice(0, 1) ?? []));
  }
  return [...new Set(nodeIds)].sort();
}

const toSpec = ({ settings, template }: Member): TaskSpec =>
  toInstanceSpec(settings, { template, tokenId: '' });

/** The spec without what ties it to a node now, so that any node can be tested for it. */
const toUnbound = (spec: TaskSpec): TaskSpec =>
  withOptions(spec, { application: '', volumes: NO_VOLUMES });

const getRoom = (member: Member) =>
  scaleAmounts(toAmounts(toUnbound(toSpec(member))), member.settings.replicas ?? 1);

/**
 * The nodes that have room for all replicas and the largest scheduled task, once their jobs have
 * ended. The best comes first. PERF: O(services + nodes x parts).
 */
export function listFittingNodes(state: ClusterState, parts: ApplicationParts): NodeId[] {
  const members = [...parts.services.values()];
  const runs = [...parts.tasks.values()].filter(
    ({ run }) => run.type === 'exec' || run.type === 'container',
  );
  const currentNodeId = state.services.applicationNodes.get(parts.name);
  const nodes = listSuitableNodes(state, [...members.map(toSpec), ...runs], currentNodeId);

  const needed = Object.entries(sumNeededRoom(members, runs));
  const taken = sumRoomOfOthers(state, parts);
  const candidates: Candidate[] = [];
  for (const node of nodes) {
    const shares = needed.map(
      ([key, amount]) => (amount + (taken.get(node.id)?.[key] ?? 0)) / getCapacity(node, key),
    );
    const fits = shares.every((share) => share <= 1);
    if (!fits) continue;

    const places = state.services.placesOn(node.id);
    candidates.push({
      node,
      isCurrent: node.id === currentNodeId,
      placedServices: [...parts.services.keys()].filter((id) => places.has(id)).length,
      isBusy: needed.some(([key, amount]) => getUsed(node, key) + amount > getCapacity(node, key)),
      fullness: shares.reduce((sum, share) => sum + share, 0),
    });
  }
  return candidates.sort(compareCandidates).map(({ node }) => node.id);
}

interface Candidate {
  readonly node: NodeEntry;
  readonly isCurrent: boolean;
  /** How many of the application's services already have a place on the node. */
  readonly placedServices: number;
  /** Whether the application would have to wait for running tasks to end. */
  readonly isBusy: boolean;
  /** The shares of the node's resources that services would then take, added up. */
  readonly fullness: number;
}

const compareCandidates = (a: Candidate, b: Candidate): number =>
  Number(b.isCurrent) - Number(a.isCurrent) ||
  b.placedServices - a.placedServices ||
  Number(a.isBusy) - Number(b.isBusy) ||
  a.fullness - b.fullness ||
  a.node.session - b.node.session;

/** The nodes that could run all of these specs, if they had the room. */
function listSuitableNodes(
  { nodes }: ClusterState,
  specs: readonly TaskSpec[],
  currentNodeId: NodeId | null | undefined,
): NodeEntry[] {
  const hasVolumes = specs.some(({ options }) => options.volumes.length > 0);
  const unbound = specs.map(toUnbound);
  const suits = (node: NodeEntry, spec: TaskSpec): boolean =>
    node.id === currentNodeId
      ? matches(node, spec)
      : isSuitable(node, spec) && findMissingFlag(node, spec) === null;

  return [...nodes.values()]
    .filter((node) => !isLeaving(node) && (!hasVolumes || node.volumes !== null))
    .filter((node) => unbound.every((spec) => suits(node, spec)));
}

function sumNeededRoom(members: readonly Member[], runs: readonly TaskSpec[]): Amounts {
  let room = NO_AMOUNTS;
  for (const run of runs) room = maxAmounts(room, toAmounts(toUnbound(run)));
  for (const member of members) room = addAmounts(room, getRoom(member));
  return room;
}

/** The room that the services outside the application take on each node. */
function sumRoomOfOthers(
  state: ClusterState,
  { name, services }: ApplicationParts,
): Map<NodeId, Amounts> {
  const taken = new Map<NodeId, Amounts>();
  const take = (nodeId: NodeId, room: Amounts) =>
    taken.set(nodeId, addAmounts(taken.get(nodeId), room));

  for (const service of state.services.byId.values()) {
    const isOwn = service.application === name || services.has(service.id);
    if (isOwn || service.isRemoving) continue;
    // Another application counts as a whole, even before all its replicas have places.
    if (service.applicationNodeId) take(service.applicationNodeId, getRoom(getVersion(service)));
    else for (const { nodeId, room } of service.places ?? []) take(nodeId, room);
  }
  return taken;
}

/**
 * The node to which the service's application must move now, or null if it stays. An application
 * with data goes where that data is. An application without data leaves a node that is draining, is
 * lost, has got unsuitable labels, or cannot run a new version. `accepts` can rule out a new node.
 */
export function findApplicationMove(
  state: ClusterState,
  service: Service,
  accepts: (nodeId: NodeId) => boolean,
): NodeId | null {
  const { application, applicationNodeId: current } = service;
  // `current` is undefined without `singleNode`, and null while the node has yet to be chosen.
  if (application === undefined || current === undefined) return null;

  const node = current === null ? undefined : state.nodes.get(current);
  const hasDataElsewhere = volumesOf(getVersion(service).template.task).some(({ name }) => {
    const volume = state.volumes.byName.get(name);
    return volume !== undefined && volume.nodeId !== current;
  });
  const isUnsuitable = isLeaving(node) || isRuledOutByLabels(state, service, current);
  const mayHaveToMove = isUnsuitable || hasDataElsewhere || isRollingOut(service);
  if (!mayHaveToMove) return null;

  const parts = getParts(state, application);
  const dataNodeIds = listDataNodes(state, parts);
  if (dataNodeIds.length > 0)
    return dataNodeIds.some((id) => id === current) ? null : (dataNodeIds[0] as NodeId);

  // A worker that only restarts will be back, so the application waits for it.
  if (node?.state === 'ready' && node.restarting) return null;
  const best = listFittingNodes(state, parts).find((id) => id === current || accepts(id));
  return best === undefined || best === current ? null : best;
}

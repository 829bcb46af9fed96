/*
 * The node of an application with `singleNode`
 * (docs/reference/placement-rules.md#applications-with-singlenode).
 */
import type { NodeId } from '../../model/ids.js';
import { NO_VOLUMES, type TaskSpec } from '../../model/model.js';
import { addAmounts, maxAmounts, NO_AMOUNTS, scaleAmounts } from '../../model/places.js';
import {
  findSingleWriterMount,
  getVersion,
  isRollingOut,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../model/service.js';
import { withOptions } from '../../model/spec.js';
import { volumesOf } from '../../model/volume.js';
import { getCapacity, getUsed, isSuitable, matches, toAmounts } from '../state/fit.js';
import type { ClusterState, NodeEntry } from '../state/state.js';
import { listServiceVolumes, listTaskVolumes } from './applications.js';
import { findMissingFlag, isLeaving } from './services.js';

type Member = Pick<ServiceVersion, 'settings' | 'template'>;

/** What an application runs: its services, and the tasks of its schedules, both by id. */
export interface ApplicationParts {
  readonly name: string;
  readonly services: Map<string, Member>;
  readonly tasks: Map<string, TaskSpec>;
}

/** PERF: O(services + schedules). */
export function getParts({ services, schedules }: ClusterState, name: string): ApplicationParts {
  const parts: ApplicationParts = { name, services: new Map(), tasks: new Map() };
  for (const each of services.byId.values())
    if (each.application === name && !each.isRemoving)
      parts.services.set(each.id, getVersion(each));
  for (const { id, task } of schedules.values())
    if (task.options.application === name) parts.tasks.set(id, task);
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
  const nodeIds = volumes.flatMap((each) =>
    each.state === 'created' || each.isPinned ? each.nodeId : [],
  );

  for (const { settings, template } of members)
    if (findSingleWriterMount(template.task))
      nodeIds.push(...(state.services.byId.get(settings.id)?.dataNodeIds.slice(0, 1) ?? []));
  return [...new Set(nodeIds)].sort();
}

const toSpec = ({ settings, template }: Member): TaskSpec =>
  toInstanceSpec(settings, { template, tokenId: '' });
const toUnbound = (spec: TaskSpec): TaskSpec =>
  withOptions(spec, { application: '', volumes: NO_VOLUMES });
const getRoom = (member: Member) =>
  scaleAmounts(toAmounts(toUnbound(toSpec(member))), member.settings.replicas ?? 1);

/**
 * The nodes that have room for all replicas and the largest scheduled task, once their jobs have
 * ended. The best comes first. PERF: O(services + nodes x parts).
 */
export function listFittingNodes(
  state: ClusterState,
  { name, services, tasks }: ApplicationParts,
): NodeId[] {
  const members = [...services.values()];
  const runs = [...tasks.values()].filter(
    ({ run }) => run.type === 'exec' || run.type === 'container',
  );
  const all = [...members.map(toSpec), ...runs];
  const hasVolumes = all.some(({ options }) => options.volumes.length > 0);
  const specs = all.map(toUnbound);

  const largestRun = runs.reduce(
    (max, each) => maxAmounts(max, toAmounts(toUnbound(each))),
    NO_AMOUNTS,
  );
  const needed = Object.entries(
    members.reduce((sum, each) => addAmounts(sum, getRoom(each)), largestRun),
  );

  const isOwn = ({ id, application }: Service): boolean => application === name || services.has(id);
  const taken = new Map<NodeId, typeof NO_AMOUNTS>();
  for (const other of state.services.byId.values()) {
    if (isOwn(other) || other.isRemoving) continue;
    // Another application counts as a whole, even before all its replicas have places.
    const { applicationNodeId: id, places = [] } = other;
    for (const { nodeId, room } of id ? [{ nodeId: id, room: getRoom(getVersion(other)) }] : places)
      taken.set(nodeId, addAmounts(taken.get(nodeId), room));
  }

  const current = state.services.applicationNodes.get(name);
  const suits = (node: NodeEntry, spec: TaskSpec): boolean =>
    node.id === current
      ? matches(node, spec)
      : isSuitable(node, spec) && findMissingFlag(node, spec) === null;
  const rate = (node: NodeEntry) => ({
    node,
    placed: [...services.keys()].filter((id) => state.services.placesOn(node.id).has(id)).length,
    isBusy: needed.some(([key, amount]) => getUsed(node, key) + amount > getCapacity(node, key)),
    shares: needed.map(
      ([key, amount]) => (amount + (taken.get(node.id)?.[key] ?? 0)) / getCapacity(node, key),
    ),
  });
  const sum = (shares: readonly number[]): number => shares.reduce((a, b) => a + b, 0);

  return [...state.nodes.values()]
    .filter((node) => !isLeaving(node) && (!hasVolumes || node.volumes !== null))
    .filter((node) => specs.every((spec) => suits(node, spec)))
    .map(rate)
    .filter(({ shares }) => shares.every((share) => share <= 1))
    .sort(
      (a, b) =>
        Number(b.node.id === current) - Number(a.node.id === current) ||
        b.placed - a.placed ||
        Number(a.isBusy) - Number(b.isBusy) ||
        sum(a.shares) - sum(b.shares) ||
        a.node.session - b.node.session,
    )
    .map(({ node }) => node.id);
}

/**
 * The node to which the service's application must move now, or null if it stays. An application
 * with data goes where that data is. An application without data leaves a node that is draining, is
 * lost, or cannot run a new version. `accepts` can rule out a new node.
 */
export function findApplicationMove(
  state: ClusterState,
  service: Service,
  accepts: (nodeId: NodeId) => boolean,
): NodeId | null {
  const { application, applicationNodeId: current } = service;
  if (application === undefined || current === undefined) return null;

  const node = current === null ? undefined : state.nodes.get(current);
  const hasDataElsewhere = volumesOf(getVersion(service).template.task).some(
    ({ name }) => (state.volumes.byName.get(name)?.nodeId ?? current) !== current,
  );
  if (!isLeaving(node) && !hasDataElsewhere && !isRollingOut(service)) return null;

  const parts = getParts(state, application);
  const dataNodeIds = listDataNodes(state, parts);
  if (dataNodeIds.length > 0)
    return dataNodeIds.some((id) => id === current) ? null : (dataNodeIds[0] as NodeId);

  if (node?.state === 'ready' && node.restarting) return null;
  const best = listFittingNodes(state, parts).find((id) => id === current || accepts(id));
  return best === undefined || best === current ? null : best;
}

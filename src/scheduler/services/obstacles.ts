/*
 * Tells a user why a service is not running as desired, as in "no ready node can run version 2: on
 * n1, its worker needs --allow container". `findObstacle` gathers the facts, and then runs a list
 * of small checks. The first check that finds an obstacle supplies the text. facts.ts and
 * replica-places.ts explain the terms.
 */

import {
  adviseOnWaiting,
  listWaitingServices,
} from '../../cluster/queries/deployments/migration-order.ts';
import { findApplicationMove } from '../../cluster/queries/deployments/single-node.ts';
import { awaitsWorker } from '../../cluster/queries/services/awaited-workers.ts';
import { findDraining } from '../../cluster/queries/services/draining.ts';
import {
  describeRolloutGate,
  findBeforeRollout,
} from '../../cluster/queries/services/rollout-gates.ts';
import { listLostPins } from '../../cluster/queries/services/secrets.ts';
import {
  findEligibleNodes,
  findMissingFlag,
  findOpenNodes,
  hasDataOnNode,
  hasUnsuitableNode,
  isLeaving,
  type ObservedInstance,
  observeAll,
} from '../../cluster/queries/services/services.ts';
import { findAwaitedMember } from '../../cluster/queries/services/update-groups.ts';
import { findVolumeObstacle } from '../../cluster/queries/volumes.ts';
import {
  isSuitable,
  isVolumeBusy,
  matches,
  satisfiesAll,
} from '../../cluster/state/nodes/placement.ts';
import { findStartBlocker } from '../../cluster/state/queues/start-blockers.ts';
import type { ClusterState, NodeEntry, TaskEntry } from '../../cluster/state/state.ts';
import { hasRoomForInstance } from '../../cluster/state/usage.ts';
import { inScope, type Scope, scopeOf } from '../../model/access/scope.ts';
import type { NodeId } from '../../model/ids.ts';
import { adviseOnNode, isDrainedByUser } from '../../model/nodes/drain-advice.ts';
import { describeUnset } from '../../model/secret.ts';
import {
  findSingleWriterMount,
  getVersion,
  isRollingOut,
  type Service,
  toInstanceSpec,
} from '../../model/service.ts';
import { type Mount, NO_VOLUMES, type TaskSpec } from '../../model/task.ts';
import { withOptions } from '../../model/tasks/spec.ts';
import { shell } from '../../model/text/shell.ts';
import { findObstacles } from '../explain/filters.ts';
import { Room } from './free-capacity.ts';

/**
 * A pending instance counts as blocked only after this long, because every new instance is briefly
 * pending.
 */
const MIN_BLOCKED_MS = 1000;
const MAX_EXPLAINED_NODES = 100;
const SLOW_MIGRATION_MS = 60_000;

export const describeNodeShortage = ({ source }: Mount): string =>
  `each instance writes to ${source}, so it needs a matching node of its own: add a node, or give the mount shared: true`;

/** `dataNodeId` is the node that has the data of the application, if any. */
export const describeNoSingleNode = (application: string, dataNodeId?: string): string =>
  dataNodeId === undefined
    ? `no node can run all of application ${application}: add a node with room, static ports and permissions for all its parts, ask for less, or remove singleNode`
    : `node ${dataNodeId} has its data, but cannot run all of application ${application}: make room there, ask for less, or remove singleNode`;

function listReasons(node: NodeEntry, spec: TaskSpec): string[] {
  const obstacles = findObstacles(node, spec);
  const reasons = new Set(obstacles.map(({ detail }) => detail));

  const lacksSecret = obstacles.some(({ code }) => code === 'secretMissing');
  if (lacksSecret && spec.options.application !== '')
    reasons.add('to use a secret that the cluster stores, list it under secrets: in the file');

  const flag = findMissingFlag(node, spec);
  if (flag !== null) reasons.add(`its worker needs ${flag}`);
  return [...reasons];
}

/**
 * Explains why an instance cannot start, using the node with the fewest obstacles as the example.
 * If the instance's constraints allow any of `nodes`, only those nodes are considered.
 */
export function describeMisfit(nodes: Iterable<NodeEntry>, spec: TaskSpec, queue: string): string {
  const visible = [...nodes].filter((node) => inScope(scopeOf(node), queue));
  const ready = visible.filter((node) => !isLeaving(node));
  const isAllowed = (node: NodeEntry): boolean => satisfiesAll(node, spec.options.constraints);
  const groupsByRelevance = [
    ready.filter((node) => matches(node, spec)),
    ready.filter(isAllowed),
    // The node that the instance is pinned to may be lost or draining.
    ready.length > 0 ? visible.filter(isAllowed) : [],
  ];

  const candidates = groupsByRelevance.find((group) => group.length > 0) ?? ready;
  const [closest] = candidates
    .slice(0, MAX_EXPLAINED_NODES)
    .map((node) => ({ id: node.id, reasons: listReasons(node, spec) }))
    .sort((a, b) => a.reasons.length - b.reasons.length || (a.id < b.id ? -1 : 1));

  if (closest === undefined)
    return `no node is ready: ${adviseOnDrains(visible, spec) ?? 'start a worker'}`;
  const details = closest.reasons.join('; ');
  return `on ${closest.id}, ${details || 'the room is being freed'}`;
}

/** Advises to undrain a node that suits the instance. Returns null if there is no such node. */
function adviseOnDrains(nodes: Iterable<NodeEntry>, spec: TaskSpec): string | null {
  const drained = [...nodes].find(
    (node) => isDrainedByUser(node) && matches(node, spec) && isSuitable(node, spec),
  );
  return drained === undefined ? null : adviseOnNode(drained);
}

/** What the checks know about a service. */
interface Situation {
  readonly state: ClusterState;
  readonly service: Service;
  readonly nowMs: number;
  readonly scope: Scope;
  /** An instance of the desired version. */
  readonly spec: TaskSpec;
  readonly all: readonly ObservedInstance[];
  /**
   * `placed` has the instances that have a node, and `current` has the placed instances of the
   * desired version.
   */
  readonly placed: readonly ObservedInstance[];
  readonly current: readonly ObservedInstance[];
  /**
   * The single-writer mount, which makes each replica need a node of its own, and the nodes that
   * have the mount's data.
   */
  readonly mount: Mount | undefined;
  readonly dataNodeIds: readonly NodeId[];
}

/**
 * The additional facts for a service that lacks instances. PERF: gathering them needs a look at
 * every node.
 */
interface Shortage extends Situation {
  readonly eligible: readonly NodeEntry[];
  readonly desired: number;
  /**
   * If every replica is tied to a node by its data, these are those nodes. Otherwise it is null.
   */
  readonly requiredNodes: readonly NodeEntry[] | null;
}

/** Each check returns its obstacle, or null. The first obstacle is reported. */
const SERVICE_CHECKS = [
  versionAtGate,
  awaitedMember,
  waitingInstance,
  unregisteredWorker,
  missingVolume,
  absentDataNode,
  unsuitableNode,
];
const SHORTAGE_CHECKS = [
  noEligibleNode,
  tooFewNodes,
  fullState,
  closedNode,
  noPlace,
  blockedInstance,
  stuckUpdate,
];

/**
 * Explains why the service cannot start an instance, and what to do about it. Returns null if there
 * is no obstacle. `scope` limits which other services the text may name to its reader.
 */
export function findObstacle(
  state: ClusterState,
  service: Service,
  nowMs: number,
  scope: Scope,
  all: readonly ObservedInstance[] = observeAll(state, service.id),
): string | null {
  const { replicas, version } = service;
  const spec = toInstanceSpec(service, getVersion(service));
  const placed = all.filter(({ state }) => state !== 'pending' && state !== 'failed');
  const current = placed.filter(({ instance }) => instance.version === version);
  const mount = replicas === null ? undefined : findSingleWriterMount(spec);
  const dataNodeIds = mount === undefined ? [] : service.dataNodeIds.slice(0, replicas as number);
  const situation = {
    state,
    service,
    nowMs,
    scope,
    spec,
    all,
    placed,
    current,
    mount,
    dataNodeIds,
  };

  // A version pins the values of its secrets, and a restore or a salvage may have lost a value.
  const [unset] = listLostPins(state, getVersion(service));
  if (unset !== undefined) return describeUnset(unset);
  // Null means that the service's application must run on a single node, and has none yet.
  if (service.applicationNodeId === null) return noSingleNode(situation);

  const obstacle = findFirst(SERVICE_CHECKS, situation);
  if (obstacle !== null) return obstacle;

  const hasAllReplicas = replicas !== null && current.length >= replicas;
  const mustMove = placed.some(
    (each) =>
      isDrainedByUser(state.nodes.get(each.nodeId as NodeId)) && !hasDataOnNode(service, each),
  );
  if (hasAllReplicas && placed.length === all.length && !mustMove) return null;

  const shortage = findFirst(SHORTAGE_CHECKS, toShortage(situation));
  const undrain = shortage && adviseOnDrains(state.nodes.values(), spec);
  return undrain && !shortage.includes(undrain)
    ? `${shortage}. It would help to ${undrain}`
    : shortage;
}

function findFirst<Facts>(checks: readonly ((facts: Facts) => string | null)[], facts: Facts) {
  for (const check of checks) {
    const obstacle = check(facts);
    if (obstacle !== null) return obstacle;
  }
  return null;
}

function toShortage(situation: Situation): Shortage {
  const { state, service, spec, dataNodeIds } = situation;
  const eligible = findEligibleNodes(state, spec);
  const allHaveData = dataNodeIds.length > 0 && dataNodeIds.length === service.replicas;
  const requiredNodes = allHaveData
    ? dataNodeIds.map((id) => state.nodes.get(id) as NodeEntry)
    : null;
  return { ...situation, eligible, requiredNodes, desired: service.replicas ?? eligible.length };
}

function noSingleNode({ state, service, nowMs, spec }: Situation): string | null {
  // A new application has no node until the leader's next pass.
  const isNew = nowMs - service.createdAt < MIN_BLOCKED_MS;
  if (isNew && findApplicationMove(state, service, () => true) !== null) return null;

  const specForAnyNode = withOptions(spec, { application: '', volumes: NO_VOLUMES });
  return findEligibleNodes(state, specForAnyNode).length > 0
    ? describeNoSingleNode(service.application as string)
    : `no ready node can run it: ${describeMisfit(state.nodes.values(), specForAnyNode, service.queue)}`;
}

/** A version waits at its *gate* for a dependency or its `beforeRollout` task, for example. */
function versionAtGate(situation: Situation): string | null {
  const obstacle = describeRolloutGate(situation.state, situation.service);
  return obstacle && [obstacle, ...adviseOnSlowMigration(situation)].join('. ');
}

/** A migration may be waiting for a lock that an old worker holds, or for a job of a new worker. */
function adviseOnSlowMigration({ state, service, nowMs, scope }: Situation): string[] {
  const task = findBeforeRollout(state, service);
  const isRunning = task?.status.state === 'running';
  if (!isRunning || nowMs - task.submitted.at < SLOW_MIGRATION_MS) return [];

  const waiting = listWaitingServices(state, service).filter(({ queue }) => inScope(scope, queue));
  return adviseOnWaiting(
    service.id,
    waiting.map(({ id }) => id),
  );
}

/** The services of an update group take turns, so an unavailable member blocks the others. */
function awaitedMember({ state, service: { id, version }, nowMs, all }: Situation): string | null {
  const hasOld = all.some(
    (observed) => observed.state === 'healthy' && observed.instance.version !== version,
  );
  const member = hasOld ? findAwaitedMember(state, id, nowMs) : undefined;
  // While that member is being updated, the wait is the normal course of the update.
  if (member === undefined || member.rollout.state === 'progressing') return null;
  return `version ${version} waits for service ${member.id} of its updateGroup, which is not available: repair that one, or take it out of the group`;
}

function waitingInstance({ all }: Situation): string | null {
  const waiting = all.find(
    (observed) => observed.state === 'starting' && observed.instance.status?.health === 'waiting',
  )?.instance;
  return waiting === undefined ? null : `instance ${waiting.id} waits: ${waiting.status?.message}`;
}

function unregisteredWorker({ state, service, nowMs, current }: Situation): string | null {
  const late = current.find(
    ({ state: phase, instance }) =>
      phase === 'healthy' &&
      nowMs - (instance.status?.since ?? 0) >= service.update.healthyDeadline &&
      awaitsWorker(state, service, instance),
  )?.instance;
  if (late === undefined) return null;
  return shell`the new worker has not registered with the managers: see quorate logs ${late.id}. If this version runs no worker on purpose, or not in every instance, set update.probation to false. If only the holder of a lock starts its worker, set update.maxSurge to 0, so that the old instance releases the lock first`;
}

function missingVolume({ state, service, spec, current }: Situation): string | null {
  const serving = current.filter((observed) => observed.state === 'healthy');
  if (serving.length >= (service.replicas ?? 1)) return null;
  const obstacle = findVolumeObstacle(state, spec.options.volumes);
  if (obstacle === null) return null;

  // If no node can run the service, its volume is never created. Report that cause first.
  const specForAnyNode = withOptions(spec, { volumes: NO_VOLUMES });
  const isNew = spec.options.volumes.every(({ name }) => !state.volumes.byName.has(name));
  if (!isNew || state.nodes.size === 0) return obstacle;
  if (findEligibleNodes(state, specForAnyNode).length > 0) return obstacle;

  const misfit = describeMisfit(state.nodes.values(), specForAnyNode, service.queue);
  return `no ready node can run it: ${misfit}. Also, ${obstacle}`;
}

function absentDataNode({ state: { nodes }, mount, dataNodeIds }: Situation): string | null {
  const nodeId = dataNodeIds.find((id) => nodes.get(id)?.state !== 'ready');
  if (nodeId === undefined) return null;
  const nodeState = nodes.get(nodeId)?.state ?? 'gone';
  return `its data in ${mount?.source} is on node ${nodeId}, which is ${nodeState}, and it does not move: ${adviseOnNode(nodes.get(nodeId))}, or remove the service and apply it again to start elsewhere`;
}

/** An instance stays on a node whose labels no longer suit it. An update reports its own obstacles. */
function unsuitableNode({ state, service, spec, placed }: Situation): string | null {
  const misplaced = placed.filter((observed) => hasUnsuitableNode(state, service, observed));
  const [first] = misplaced;
  if (first === undefined || isRollingOut(service)) return null;

  const areAllReplaced = placed.length - misplaced.length >= (service.replicas ?? 0);
  if (areAllReplaced) return null;

  const why = hasDataOnNode(service, first) ? 'its data is there' : 'it has no other place yet';
  const nodes = [...state.nodes.values()].filter(({ id }) => id === first.nodeId);
  const misfit = describeMisfit(nodes, spec, service.queue);
  return `instance ${first.instance.id} stays on node ${first.nodeId} because ${why}, but could not start there again: ${misfit}. Correct the node's labels or the service's constraints`;
}

function explainOn({ spec, service }: Shortage, nodes: Iterable<NodeEntry>): string {
  return describeMisfit(nodes, spec, service.queue);
}

function explainAnywhere(shortage: Shortage): string {
  const { state, eligible } = shortage;
  return explainOn(shortage, eligible.length > 0 ? eligible : state.nodes.values());
}

/** Explains why no instance fits on the nodes that the service may use. */
function explain(shortage: Shortage): string {
  const { requiredNodes } = shortage;
  return requiredNodes === null ? explainAnywhere(shortage) : explainOn(shortage, requiredNodes);
}

function noEligibleNode(shortage: Shortage): string | null {
  const { eligible, service } = shortage;
  if (eligible.length > 0 || service.replicas === 0) return null;
  return `no ready node can run version ${service.version}: ${explain(shortage)}`;
}

function tooFewNodes({ mount, eligible, desired }: Shortage): string | null {
  return mount !== undefined && eligible.length < desired ? describeNodeShortage(mount) : null;
}

function fullState({ state, spec, current, desired }: Shortage): string | null {
  if (current.length >= desired || hasRoomForInstance(state, spec)) return null;
  return 'the state of the cluster is full: raise it with quorate settings --max-state-size';
}

/** The service's static port is unavailable on a node that the service must use. */
function closedNode(shortage: Shortage): string | null {
  const { state, service, spec, scope, requiredNodes, eligible, desired } = shortage;
  const open = new Set(findOpenNodes(state, service, getVersion(service)));
  const closed = (requiredNodes ?? eligible).find((node) => !open.has(node));
  const canUseOtherNodes = requiredNodes === null && open.size >= desired;
  if (closed === undefined || canUseOtherNodes) return null;

  const [holder, kind] = state.services.findPortHolder(closed.id, spec) ?? [];
  if (holder === undefined)
    return `no room for version ${service.version}: ${explainOn(shortage, [closed])}`;
  const name = inScope(scope, holder.queue) ? `service ${holder.id}` : 'another service';
  return `on ${closed.id}, ${name} holds the port ${kind}: add a node, or choose another port`;
}

/**
 * If a version is held at its gate, and no earlier check has found a reason, it is waiting until
 * nodes can reserve room (*places*) for its replicas.
 */
function noPlace(shortage: Shortage): string | null {
  const { number, hold: gate } = getVersion(shortage.service);
  return gate ? `no room for version ${number}: ${explain(shortage)}` : null;
}

function blockedInstance(shortage: Shortage): string | null {
  const { state, service, spec, nowMs, all, eligible } = shortage;
  const pending = all.find(
    ({ state, instance }) => state === 'pending' && nowMs - instance.createdAt >= MIN_BLOCKED_MS,
  )?.instance;
  if (pending === undefined) return null;

  if (findStartBlocker(state, state.tasks.get(pending.id) as TaskEntry, nowMs)?.reason === 'paused')
    return `instance ${pending.id} cannot start during a pause: quorate resume`;
  const hasBusyVolume = (node: NodeEntry): boolean =>
    spec.options.volumes.some((volume) => isVolumeBusy(node, volume));
  if (eligible.some(hasBusyVolume))
    return `instance ${pending.id} waits: ${explainAnywhere(shortage)}. Wait until that ends, or cancel it`;

  const node = pending.nodeId === null ? undefined : state.nodes.get(pending.nodeId);
  const couldStopFirst = service.update.maxUnavailable === 0 && fitsInsteadOfOld(shortage);
  const advice = couldStopFirst ? ', or set update.maxSurge to 0' : '';
  const misfit = node ? explainOn(shortage, [node]) : explainAnywhere(shortage);
  const [draining] = findDraining(service, all, nowMs);
  if (draining !== undefined)
    return `no room for instance ${pending.id}: ${misfit}. Instance ${draining.instance.id} is still draining, and keeps its room until it ends: wait for that, or add a node`;
  return `no room for instance ${pending.id}: ${misfit}. Add a node, or ask for less${advice}`;
}

function stuckUpdate(shortage: Shortage): string | null {
  const { service, current, desired } = shortage;
  const old = listOld(shortage);
  if (old.length === 0 || current.length >= desired) return null;
  if (old.some((observed) => observed.state === 'stopping') || fitsInsteadOfOld(shortage))
    return null;
  return `no room for version ${service.version}, even in place of an old instance: ${explain(shortage)}`;
}

const listOld = ({ placed, service }: Situation): ObservedInstance[] =>
  placed.filter(
    (observed) => observed.instance.version !== service.version && observed.state !== 'unknown',
  );

function fitsInsteadOfOld(situation: Situation): boolean {
  const { state, service } = situation;
  const room = new Room(state, service, getVersion(service));
  return listOld(situation).some((observed) => room.fitsReplacementOf(observed));
}

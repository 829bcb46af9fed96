/*
 * Decides which nodes need a *preflight*: a task that checks whether a node can run a new version
 * of a service. Suppose that an update of a database names an image that does not exist. The old
 * instance must stop before the new instance starts, so without a check the typo would cause an
 * outage. A migration (`beforeRollout`) cannot be taken back either.
 *
 * 1. An instance is *at stake* if it will be stopped, or its data migrated, before its replacement
 *    has run.
 * 2. The nodes that may get the replacements are *required* to pass a preflight.
 * 3. `planPreflights` compares those nodes with the service's stored preflights, of which each node
 *    has at most one. commands/services/preflights.ts carries out the plan.
 */

import type { NodeId } from '../../../model/ids.ts';
import {
  getDataNodeIds,
  getVersion,
  isRollingOut,
  listPortKinds,
  needsMigration,
  type Preflight,
  type Service,
  type ServiceVersion,
  stopsFirst,
  toInstanceSpec,
} from '../../../model/service.ts';
import { shell } from '../../../model/text/shell.ts';
import { canPlace } from '../../state/nodes/placement.ts';
import type { ClusterState, NodeEntry, TaskEntry } from '../../state/state.ts';
import {
  findOpenNodes,
  fitsLater,
  getRestartTime,
  isExempt,
  isRuledOutByLabels,
  type ObservedInstance,
  observeAll,
} from './services.ts';

/** Bounds the pulls that one service asks of its registry at once, and the size of one change. */
const MAX_UNFINISHED = 32;

/** The nodes that could run the desired version once jobs and its old instances have ended. */
export function findFittingNodes(state: ClusterState, service: Service): NodeId[] {
  const version = getVersion(service);
  const spec = toInstanceSpec(service, version);
  const dataNodeIds = getDataNodeIds(service, version);
  const replicas = service.replicas ?? 0;
  const areAllBoundToData = replicas > 0 && dataNodeIds.length >= replicas;

  return findOpenNodes(state, service, version)
    .filter((node) => fitsLater(node, service, spec))
    .filter((node) => !areAllBoundToData || dataNodeIds.includes(node.id))
    .map(({ id }) => id)
    .sort();
}

/** The nodes on which the desired version needs a preflight now. PERF: O(1) for most services. */
function listRequiredNodes(state: ClusterState, service: Service): NodeId[] {
  const version = getVersion(service);
  const { task } = version.template;
  if (service.isRemoving) return [];
  // `beforeRollout` may install the program, so a program is checked only after that task.
  if (needsMigration(version) && task.run.type === 'exec') return [];
  const isSettled = ['complete', 'rolledBack'].includes(service.rollout.state);
  if (isSettled && !task.exclusive) return [];

  const instances = service.replicas === 0 ? [] : observeAll(state, service.id);
  const atStake = instances.filter((observed) => isAtStake(state, service, version, observed));
  if (atStake.length === 0 && !needsMigration(version)) return [];
  return listReplacementNodes(state, service, atStake);
}

function isAtStake(
  state: ClusterState,
  service: Service,
  desired: ServiceVersion,
  { instance, state: phase, nodeId }: ObservedInstance,
): boolean {
  const isHealthy = phase === 'healthy';
  const hasLiveNode = phase !== 'unknown' && nodeId !== null;
  // While the desired version is held at its gate, even an instance that has crashed is protected.
  const isProtected = desired.hold ? hasLiveNode : isHealthy;
  if (!isProtected) return false;

  // Even without an update, an exclusive instance must stop before it can move to another node.
  if (instance.version === desired.number) {
    const mustMove = isDraining(state, nodeId) || isRuledOutByLabels(state, service, nodeId);
    return desired.template.task.exclusive === true && mustMove;
  }

  if (!isHealthy && isExempt(state, service, nodeId)) return false;
  return needsMigration(desired) || stopsFirst(desired, getVersion(service, instance.version));
}

/** The nodes on which the desired version may start in place of these instances. */
function listReplacementNodes(
  state: ClusterState,
  service: Service,
  atStake: readonly ObservedInstance[],
): NodeId[] {
  const fitting = findFittingNodes(state, service);
  const nodesAtStake = new Set(atStake.map(({ nodeId }) => nodeId));
  const nodesWithPlace = new Set(service.places?.map(({ nodeId }) => nodeId));
  const ownNodeIds = fitting.filter(
    (id) => nodesAtStake.has(id) || (nodesWithPlace.has(id) && !isExempt(state, service, id)),
  );

  // If none of the service's own nodes fits, any fitting node may get the replacement, so all are
  // checked. If no instance is at stake, one node is enough to find the image's digest.
  if (ownNodeIds.length === 0) return atStake.length > 0 ? fitting : fitting.slice(0, 1);

  if (atStake.length > 0 && mayMoveForRoom(service)) {
    const spec = toInstanceSpec(service, getVersion(service));
    const freeNodeId = fitting.find((id) => canPlace(state.nodes.get(id) as NodeEntry, spec));
    if (freeNodeId !== undefined && !ownNodeIds.includes(freeNodeId)) ownNodeIds.push(freeNodeId);
  }
  return ownNodeIds;
}

/**
 * Whether a replica that waits for room could be stopped, to move to a node where it has no place.
 */
function mayMoveForRoom(service: Service): boolean {
  const { replicas, update, places = [] } = service;
  if (replicas === null || update.maxUnavailable === 0) return false;
  const hasPort = listPortKinds(getVersion(service).template).length > 0;
  return !hasPort && places.some(({ awaited }) => awaited !== undefined);
}

const isDraining = ({ nodes }: ClusterState, nodeId: NodeId | null): boolean =>
  nodes.get(nodeId as NodeId)?.state === 'draining';

const hasPassed = (service: Service, { state, version, imageDigest }: Preflight): boolean =>
  state === 'passed' &&
  version === service.version &&
  imageDigest === getVersion(service).imageDigest;

/** The nodes on which the desired version has yet to pass its preflight. */
export function listUncheckedNodes(state: ClusterState, service: Service): NodeId[] {
  const required = listRequiredNodes(state, service);
  if (required.length === 0) return required;
  const passed = service.preflights?.filter((preflight) => hasPassed(service, preflight));
  const nodeIds = new Set(passed?.map(({ nodeId }) => nodeId));
  return required.filter((id) => !nodeIds.has(id));
}

/**
 * The preflight's task if it is unfinished, or null. In a state that was salvaged from a damaged
 * disk, the task may have ended without an update of the service.
 */
export function findPreflightTask(
  { tasks }: ClusterState,
  service: Service,
  { taskId }: Preflight,
): TaskEntry | null {
  const task = tasks.get(taskId);
  return task?.options.serviceId === service.id ? task : null;
}

/**
 * Whether a node is running a preflight of the desired version. A preflight has its own time
 * limits.
 */
export const isPreflightRunning = (state: ClusterState, service: Service): boolean =>
  (service.preflights ?? []).some((preflight) => {
    const status = findPreflightTask(state, service, preflight)?.status;
    return status?.nodeId != null && !status.cancelRequested && status.stuckAt === 0;
  });

export interface PreflightChange {
  readonly start: NodeId[];
  readonly cancel: Preflight[];
  readonly forget: Preflight[];
}

/**
 * Returns the preflights to start, cancel and forget, or null if there are none. `isWaiting` says
 * that the desired version waits for something else first, so that no node is required now.
 */
export function planPreflights(
  state: ClusterState,
  service: Service,
  nowMs: number,
  isWaiting: boolean,
): PreflightChange | null {
  const { preflights = [], version } = service;
  const required = new Set(isWaiting ? [] : listRequiredNodes(state, service));

  const withoutPreflight = new Set(required);
  const dueForRetry: NodeId[] = [];
  const cancel: Preflight[] = [];
  const forget: Preflight[] = [];
  let unfinished = 0;
  for (const preflight of preflights) {
    const isRequired = required.has(preflight.nodeId) && preflight.version === version;
    withoutPreflight.delete(preflight.nodeId);

    const task = findPreflightTask(state, service, preflight);
    if (task !== null) {
      unfinished++;
      if (!isRequired && !task.status.cancelRequested) cancel.push(preflight);
    } else if (!isWorthKeeping(service, preflight, isRequired)) forget.push(preflight);
    else if (isRetryDue(preflight, nowMs)) dueForRetry.push(preflight.nodeId);
  }

  const start = [...dueForRetry, ...withoutPreflight].slice(0, MAX_UNFINISHED - unfinished);
  const count = start.length + cancel.length + forget.length;
  return count === 0 ? null : { start, cancel, forget };
}

/**
 * Whether the result of a finished preflight still matters. A failure is kept for its backoff. A
 * pass is kept for the whole rollout, because its node may be required again.
 */
function isWorthKeeping(service: Service, preflight: Preflight, isRequired: boolean): boolean {
  const isOfEarlierRollout = preflight.finishedAt < service.rollout.startedAt;
  if (isOfEarlierRollout) return false;
  if (preflight.state !== 'passed') return isRequired;

  const mayBeRequiredLater = isRollingOut(service) && !service.isRemoving;
  return hasPassed(service, preflight) && (isRequired || mayBeRequiredLater);
}

const isRetryDue = ({ state, restarts, finishedAt }: Preflight, nowMs: number): boolean =>
  state !== 'passed' && getRestartTime({ restarts, failedAt: finishedAt }) <= nowMs;

/** The preflight for which the desired version waits, or null. */
export function describePreflight(state: ClusterState, service: Service): string | null {
  const awaited = service.preflights?.find(
    (preflight) => preflight.state !== 'passed' && preflight.version === service.version,
  );
  if (awaited === undefined) return null;

  const status = findPreflightTask(state, service, awaited)?.status;
  const reason = service.failures.find(({ instanceId }) => instanceId === awaited.taskId)?.reason;
  const detail =
    status?.state === 'pending'
      ? shell`quorate explain ${awaited.taskId}`
      : (status?.progress?.message ?? reason);
  const summary = `version ${service.version} waits for its preflight on node ${awaited.nodeId}`;
  return detail ? `${summary}: ${detail}` : summary;
}

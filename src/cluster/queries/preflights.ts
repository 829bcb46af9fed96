/**
 * A *preflight* checks that a node can run a new version, before the rollout does something that
 * cannot be undone, such as stopping an old instance or running a migration. This file decides
 * which nodes need a preflight.
 */
import type { NodeId } from '../../model/ids.js';
import {
  getDataNodeIds,
  getVersion,
  isRollingOut,
  listPortKinds,
  type Preflight,
  type Service,
  stopsFirst,
  toInstanceSpec,
} from '../../model/service.js';
import { canPlace } from '../state/fit.js';
import type { ClusterState, NodeEntry, TaskEntry } from '../state/state.js';
import {
  findOpenNodes,
  fitsLater,
  getRestartTime,
  isExempt,
  type ObservedInstance,
  observeAll,
} from './services.js';

/** Bounds the pulls that one service asks of its registry at once, and the size of one change. */
const MAX_UNFINISHED = 32;

/** The nodes that could run the desired version once jobs and its old instances have ended. */
export function findFittingNodes(state: ClusterState, service: Service): NodeId[] {
  const version = getVersion(service);
  const spec = toInstanceSpec(service, version);
  const dataNodeIds = getDataNodeIds(service, version);
  const isBound = dataNodeIds.length >= (service.replicas || Number.POSITIVE_INFINITY);
  return findOpenNodes(state, service, version)
    .filter((node) => fitsLater(node, service, spec) && (!isBound || dataNodeIds.includes(node.id)))
    .map(({ id }) => id)
    .sort();
}

/** The nodes on which the desired version needs a preflight now. PERF: O(1) for most services. */
function listRequiredNodes(state: ClusterState, service: Service): NodeId[] {
  const version = getVersion(service);
  const { hold, template } = version;
  const willMigrate = hold !== undefined && template.beforeRollout !== undefined;
  // `beforeRollout` may install the program, so a program is checked only after that task.
  if (service.isRemoving || (willMigrate && template.task.run.type === 'exec')) return [];
  const isSettled = ['complete', 'rolledBack'].includes(service.rollout.state);
  if (isSettled && !template.task.exclusive) return [];

  const isAtStake = ({ instance, state: phase, nodeId }: ObservedInstance): boolean => {
    // For a held version, an old instance counts even while it is being replaced after a crash.
    if (hold ? phase === 'unknown' || nodeId === null : phase !== 'healthy') return false;
    if (instance.version === version.number)
      return template.task.exclusive === true && isDraining(state, nodeId);
    if (phase !== 'healthy' && isExempt(state, service, nodeId)) return false;
    return willMigrate || stopsFirst(version, getVersion(service, instance.version));
  };
  const atStake = service.replicas === 0 ? [] : observeAll(state, service.id).filter(isAtStake);
  if (atStake.length === 0 && !willMigrate) return [];

  const used = new Set(atStake.map(({ nodeId }) => nodeId));
  const fitting = findFittingNodes(state, service);
  const placed = new Set(service.places?.map(({ nodeId }) => nodeId));
  const isWanted = (id: NodeId): boolean =>
    used.has(id) || (placed.has(id) && !isExempt(state, service, id));
  const own = fitting.filter(isWanted);

  if (own.length > 0 && used.size > 0 && mayMoveForRoom(service)) {
    const spec = toInstanceSpec(service, version);
    const next = fitting.find((id) => canPlace(state.nodes.get(id) as NodeEntry, spec));
    if (next !== undefined && !own.includes(next)) own.push(next);
  }

  // If none of the service's own nodes fits, any fitting node may get the replacement, so all are
  // checked. If no instance is at stake, one node is enough to find the image's digest.
  return own.length > 0 ? own : fitting.slice(0, used.size > 0 ? undefined : 1);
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
  const passed = service.preflights?.filter((each) => hasPassed(service, each));
  const nodeIds = new Set(passed?.map(({ nodeId }) => nodeId));
  return required.filter((id) => !nodeIds.has(id));
}

/**
 * The preflight's task if it is unfinished, or null. A salvage may have ended the task without
 * updating the service.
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
  (service.preflights ?? []).some((each) => {
    const status = findPreflightTask(state, service, each)?.status;
    return status?.nodeId != null && !status.cancelRequested && status.stuckAt === 0;
  });

export interface PreflightChange {
  readonly start: NodeId[];
  readonly cancel: Preflight[];
  readonly forget: Preflight[];
}

/**
 * Returns null if nothing is to be done. `isWaiting`: the version waits for something else first.
 */
export function planPreflights(
  state: ClusterState,
  service: Service,
  nowMs: number,
  isWaiting: boolean,
): PreflightChange | null {
  const { preflights = [], version, rollout, isRemoving } = service;
  const missing = new Set(isWaiting ? [] : listRequiredNodes(state, service));

  const change: PreflightChange = { start: [], cancel: [], forget: [] };
  let unfinished = 0;
  for (const each of preflights) {
    const isRequired = missing.delete(each.nodeId) && each.version === version;
    const task = findPreflightTask(state, service, each);
    if (task !== null) {
      unfinished++;
      if (!isRequired && !task.status.cancelRequested) change.cancel.push(each);
    } else if (each.state === 'passed') {
      const isRecent = each.finishedAt >= rollout.startedAt && hasPassed(service, each);
      const isOfUse = isRequired || (isRollingOut(service) && !isRemoving);
      if (!isRecent || !isOfUse) change.forget.push(each);
    } else if (!isRequired || each.finishedAt < rollout.startedAt) change.forget.push(each);
    else if (getRestartTime({ ...each, failedAt: each.finishedAt }) <= nowMs)
      change.start.push(each.nodeId);
  }

  const start = [...change.start, ...missing].slice(0, MAX_UNFINISHED - unfinished);
  const count = start.length + change.cancel.length + change.forget.length;
  return count === 0 ? null : { ...change, start };
}

/** The preflight for which the desired version waits, or null. */
export function describePreflight(state: ClusterState, service: Service): string | null {
  const awaited = service.preflights?.find(
    (each) => each.state !== 'passed' && each.version === service.version,
  );
  if (awaited === undefined) return null;

  const status = findPreflightTask(state, service, awaited)?.status;
  const reason = service.failures.find(({ instanceId }) => instanceId === awaited.taskId)?.reason;
  const detail =
    status?.state === 'pending'
      ? `quorate explain ${awaited.taskId}`
      : (status?.progress?.message ?? reason);
  return `version ${service.version} waits for its preflight on node ${awaited.nodeId}${detail ? `: ${detail}` : ''}`;
}

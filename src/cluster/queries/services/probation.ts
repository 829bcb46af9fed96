/*
 * Where the tasks of handlers may run while their workers are being replaced
 * (model/services/probation.ts). During a rollout, each worker in an instance of the service has a
 * role:
 *
 * - old: The worker runs the stable version, or the version to which a rollback returns.
 * - new: The worker runs the version that is being judged.
 * - abandoned: The worker's version has failed, or a later `apply` has superseded that version.
 *
 * A task may *prefer* a version, which matters only while that version has room. A task may also be
 * *excluded* from the workers that are not old, but only while an old worker of the same service
 * could run the task. So probation never leaves a task without a node.
 *
 * PERF: outside a rollout, `services.onProbation` is empty, and no function here looks further.
 */

import type { NodeId } from '../../../model/ids.ts';
import { variantOf } from '../../../model/node.ts';
import {
  findCurrentProbation,
  getWarmUpMs,
  isJudged,
  isRollingOut,
  type Service,
} from '../../../model/service.ts';
import {
  getLatestWaitEnd,
  getTally,
  getWaitEnd,
  hasFailedOnNew,
  hasPassed,
  isLimited,
  isOldBroken,
  type Probation,
  type Tally,
  type TallyKey,
} from '../../../model/services/probation.ts';
import { type Attempt, handlerOf, type Task, type TaskSpec } from '../../../model/task.ts';
import { isFailure } from '../../../model/tasks/attempts.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { hasRule } from '../../../model/versions.ts';
import { canEverFit } from '../../state/nodes/placement.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';
import { hashString } from '../../state/util/id-hash.ts';
import { needsNewerWorker } from '../steps/needed-release.ts';
import { findInstanceOf, listServiceWorkers, listWorkersOf } from './instance-workers.ts';
import { observe } from './services.ts';
import { isOnStandby } from './standby-workers.ts';

/** The scheduler also plans tasks whose submit has yet to be applied. */
type PlannedTask = TaskSpec & Pick<Task, 'status'>;

export type WorkerRole = 'old' | 'new' | 'abandoned';

/** A worker in a rollout, with the tally to which a task belongs. */
export interface RolloutWorker {
  readonly service: Service;
  readonly role: WorkerRole;
  readonly probation: Probation;
  readonly tally: Tally;
}

export function getRole(service: Service, version: number): WorkerRole {
  if (version === service.stableVersion) return 'old';
  if (version !== service.version) return 'abandoned';
  return isJudged(service) ? 'new' : 'old';
}

export const getTallyKey = ({ run, status }: PlannedTask): TallyKey => ({
  handler: handlerOf(run) ?? '',
  isWoken: status.attempts.some(({ outcome }) => outcome === 'suspended'),
});

/** Returns null unless the task runs a handler, and the node's service is on probation. */
export function findRolloutWorker(
  state: ClusterState,
  task: PlannedTask,
  node: NodeEntry,
): RolloutWorker | null {
  const { onProbation } = state.services;
  if (onProbation.size === 0 || task.run.type !== 'handler') return null;

  const instance = findInstanceOf(state, node);
  const service = instance && onProbation.get(instance.serviceId);
  if (instance === undefined || !service?.probation) return null;

  const role = getRole(service, instance.version);
  if (role === 'new' && findCurrentProbation(service) === null) return null;

  // The evidence about a third version says nothing about the second.
  const isAboutOther = role === 'abandoned' && instance.version !== service.probation.version;
  const probation = isAboutOther ? { ...service.probation, tallies: [] } : service.probation;
  return { service, role, probation, tally: getTally(probation, getTallyKey(task)) };
}

const wasRejectedBy = ({ status }: PlannedTask, node: NodeEntry): boolean =>
  status.rejections.some(({ variant }) => variant === variantOf(node));

/** Whether the worker could run the task, now or when a slot becomes free. null means any task. */
const couldRun = (state: ClusterState, node: NodeEntry, task: PlannedTask | null): boolean =>
  !node.stopping &&
  (task === null ||
    (canEverFit(node, task) && !wasRejectedBy(task, node) && !needsNewerWorker(state, task, node)));

/** Whether an old worker of the service still takes tasks, and could run this task. */
export function hasOldWorker(state: ClusterState, service: Service, task: PlannedTask | null) {
  for (const instance of state.services.instancesOf(service.id).values()) {
    if (getRole(service, instance.version) !== 'old') continue;
    if (observe(state, instance).state === 'stopping') continue;
    if (listWorkersOf(state, instance).some((node) => couldRun(state, node, task))) return true;
  }
  return false;
}

const findFailedRun = ({ status }: PlannedTask) =>
  status.attempts.findLast(({ outcome }) => isFailure(outcome));

/** A task that has failed remains a retry after a wait, because it has fewer attempts left. */
export const isRetry = (task: PlannedTask): boolean => findFailedRun(task) !== undefined;

const hasOneAttempt = ({ options }: PlannedTask): boolean => options.maxAttempts === 1;

/** Whether the task's latest failure was on an old worker, or on a worker outside any rollout. */
function hasFailedOnOld(state: ClusterState, { startedAt }: Probation, task: PlannedTask): boolean {
  const run = findFailedRun(task);
  if (run === undefined || run.outcome === 'lost') return false;

  // Before this probation, an instance that has ended may have belonged to an abandoned version.
  const node = state.nodes.get(run.nodeId);
  if (!node || (node.instance && !findInstanceOf(state, node))) return run.assignedAt > startedAt;
  return (findRolloutWorker(state, task, node)?.role ?? 'old') === 'old';
}

/** The run with the task's latest `stepMismatch`, if that run was on the new version. */
export function findMismatchOnNew(state: ClusterState, task: PlannedTask): Attempt | null {
  if (state.services.onProbation.size === 0 || !hasRule(state, 'confirmedMismatches')) return null;

  const run = task.status.attempts.findLast(({ errors }) => errors[0]?.code === 'stepMismatch');
  const node = run && state.nodes.get(run.nodeId);
  return node && findRolloutWorker(state, task, node)?.role === 'new' ? run : null;
}

/** Whether the task has reached its first wait on a worker of the new version. */
export function hasBegunOnNew(state: ClusterState, task: PlannedTask): boolean {
  const run = task.status.attempts.find(({ outcome }) => outcome === 'suspended');
  const node = run && state.nodes.get(run.nodeId);
  return node !== undefined && findRolloutWorker(state, task, node)?.role === 'new';
}

/** Idle old workers could take all workflows from before the rollout, and so hide a mismatch. */
const mayRevealMismatch = ({ startedAt }: Probation, task: PlannedTask): boolean =>
  !hasOneAttempt(task) &&
  task.status.attempts.some((run) => run.outcome === 'suspended' && run.assignedAt < startedAt);

/** Whether a task that has failed gets its next try on a new version that has yet to pass. */
const isRetriedOnNew = (state: ClusterState, worker: RolloutWorker, task: PlannedTask): boolean =>
  isOldBroken(worker.tally) ||
  (!hasFailedOnNew(worker.tally) && hasFailedOnOld(state, worker.probation, task));

/**
 * Whether the task goes to this node first, if the node has room and does not exclude the task.
 * `hasPlannedStart` says that the scheduler has given a task of the same tally to a new worker,
 * which the state does not show yet.
 */
export function isPreferredInRollout(
  state: ClusterState,
  task: PlannedTask,
  node: NodeEntry,
  hasPlannedStart: boolean,
): boolean {
  const worker = findRolloutWorker(state, task, node);
  if (worker === null || findCurrentProbation(worker.service) === null) return false;

  const { role, probation, tally } = worker;
  if (findMismatchOnNew(state, task) !== null) return role === 'old';
  if (hasPassed(tally)) {
    const prefersNew = isRetry(task)
      ? hasFailedOnOld(state, probation, task)
      : mayRevealMismatch(probation, task);
    return role === 'new' && prefersNew;
  }
  if (isRetry(task)) return role === (isRetriedOnNew(state, worker, task) ? 'new' : 'old');
  if (hasOneAttempt(task)) return role === 'new' && isOldBroken(tally);

  // Strict turns would give the new version all the bad inputs, if those come at regular intervals.
  const isFirst = !tally.hasStarted && !hasPlannedStart;
  return role === (isFirst || hashString(task.id) % 2 === 0 ? 'new' : 'old');
}

/** False if the service's rollout certainly neither attracts the task nor keeps it away. */
export function needsRouting({ probation }: Service, task: PlannedTask): boolean {
  if (probation === undefined) return false;
  if (isRetry(task) || hasOneAttempt(task) || mayRevealMismatch(probation, task)) return true;
  return !hasPassed(getTally(probation, getTallyKey(task)));
}

/** Whether the task's handler has yet to prove itself in the version that the node runs. */
export function isUnprovenFor(state: ClusterState, task: PlannedTask, node: NodeEntry): boolean {
  const worker = findRolloutWorker(state, task, node);
  return worker !== null && worker.role !== 'old' && !hasPassed(worker.tally);
}

/** Whether the node's version is unproven, and the task would be retried on the old version. */
export function fallsBackToOld(state: ClusterState, task: PlannedTask, node: NodeEntry): boolean {
  const worker = findRolloutWorker(state, task, node);
  if (worker === null || !isUnprovenFor(state, task, node)) return false;

  const staysOnNew = worker.role === 'new' && isOldBroken(worker.tally);
  return !staysOnNew && hasOldWorker(state, worker.service, task);
}

/** Why a task stays off a node. The exclusion ends at `until`, or else with a change of the state. */
export interface RolloutExclusion {
  readonly cause: 'awaitsNewVersion' | 'standby' | 'abandoned' | 'oneAttempt' | 'retry' | 'limited';
  readonly until?: ClusterTime;
}

/** Returns null if no rollout keeps the task off the node. `hasPlannedStart` is explained above. */
export function findRolloutExclusion(
  state: ClusterState,
  task: PlannedTask,
  node: NodeEntry,
  hasPlannedStart = false,
): RolloutExclusion | null {
  if (task.status.rejections.length > 0 && awaitsNewVersion(state, task, node))
    return { cause: 'awaitsNewVersion' };
  if (isLeftToRestoredVersion(state, task, node)) return { cause: 'standby' };

  const worker = findRolloutWorker(state, task, node);
  if (worker === null) return null;
  const exclusion = findProbationExclusion(state, worker, task, hasPlannedStart);
  return exclusion !== null && fallsBackToOld(state, task, node) ? exclusion : null;
}

/** Why the task would stay off an unproven worker, if an old worker could run the task instead. */
function findProbationExclusion(
  state: ClusterState,
  worker: RolloutWorker,
  task: PlannedTask,
  hasPlannedStart: boolean,
): RolloutExclusion | null {
  const { service, role, probation, tally } = worker;
  if (role !== 'new') {
    const isAtRisk = isRetry(task) || hasOneAttempt(task) || hasFailedOnNew(tally);
    return role === 'abandoned' && isAtRisk ? { cause: 'abandoned' } : null;
  }

  if (hasOneAttempt(task)) {
    const until = Math.max(probation.startedAt + getWarmUpMs(service), getLatestWaitEnd(probation));
    if (state.nowMs < until) return { cause: 'oneAttempt', until };
  }
  if (isRetry(task)) return isRetriedOnNew(state, worker, task) ? null : { cause: 'retry' };

  if (!isLimited(tally, state.nowMs)) return null;
  const waitEndsAt = getWaitEnd(tally);
  if (state.nowMs < tally.pausedUntil)
    return { cause: 'limited', until: Math.min(tally.pausedUntil, waitEndsAt) };
  const isBusy = hasPlannedStart || isSoleRunOpen(state, tally);
  return isBusy ? { cause: 'limited', until: waitEndsAt } : null;
}

function isSoleRunOpen({ tasks }: ClusterState, { soleRun }: Tally): boolean {
  if (soleRun === null) return false;
  const status = tasks.get(soleRun.taskId)?.status;
  return status?.epoch === soleRun.epoch && status.state !== 'pending';
}

/** Whether the node's worker is on standby, and a worker of the restored version could run the task. */
function isLeftToRestoredVersion(state: ClusterState, task: PlannedTask, node: NodeEntry): boolean {
  if (state.services.returningWorkers.size === 0) return false;
  const own = findInstanceOf(state, node);
  if (own === undefined || !isOnStandby(state, own)) return false;

  return listRestoredWorkers(state, own.serviceId).some((other) => couldRun(state, other, task));
}

/**
 * A third-party worker might not name its instance. So if no worker names an instance of the
 * restored version, any worker without an instance may belong to that version. PERF: O(nodes) in
 * that case.
 */
function listRestoredWorkers(state: ClusterState, serviceId: string): NodeEntry[] {
  const restoredVersion = state.services.byId.get(serviceId)?.version;
  const named = listServiceWorkers(state, serviceId).filter(
    ({ instance }) => instance.version === restoredVersion,
  );
  if (named.length > 0) return named.map(({ node }) => node);
  return [...state.nodes.values()].filter((node) => !node.instance && node.state === 'ready');
}

/** The service in which the node's worker runs, if that service is replacing its instances. */
export function findRollingService(state: ClusterState, node: NodeEntry): Service | null {
  const instance = findInstanceOf(state, node);
  const service = instance && state.services.byId.get(instance.serviceId);
  if (service === undefined || service.isRemoving || service.replicas === 0) return null;
  return isRollingOut(service) ? service : null;
}

/**
 * Whether the node's version has rejected the task, and another version is on its way that has not.
 * That version may still be waiting at its gate.
 */
export function awaitsNewVersion(state: ClusterState, task: PlannedTask, node: NodeEntry): boolean {
  const service = findRollingService(state, node);
  if (service === null || task.run.type !== 'handler' || !wasRejectedBy(task, node)) return false;

  const runsDesiredVersion = (id: string): boolean => {
    const worker = state.nodes.get(id as NodeId);
    const instance = worker && findInstanceOf(state, worker);
    return instance?.serviceId === service.id && instance.version === service.version;
  };
  if (runsDesiredVersion(node.id)) return false;
  return !task.status.rejections.some(({ nodeId }) => runsDesiredVersion(nodeId));
}

/** Whether the node's worker should leave a step of this task to the other version if the step fails. */
export function movesFailingSteps(state: ClusterState, task: Task, node: NodeEntry): boolean {
  // If both versions left a try to each other, the task would move back and forth for ever.
  const lastRun = task.status.attempts.findLast(({ outcome }) => outcome !== null);
  if (hasOneAttempt(task) || lastRun?.outcome === 'rejected') return false;

  const worker = findRolloutWorker(state, task, node);
  if (worker?.role !== 'old') return fallsBackToOld(state, task, node);

  const { service, tally } = worker;
  const mayBeRepair = !hasFailedOnNew(tally) || hasPassed(tally) || isOldBroken(tally);
  return mayBeRepair && findCurrentProbation(service) !== null;
}

/** Whether a rollout must not stop the instances of this outdated version yet. */
export function isKeptForProbation(service: Service, version: number, nowMs: ClusterTime): boolean {
  const probation = findCurrentProbation(service);
  if (probation === null || getRole(service, version) !== 'old') return false;
  return nowMs < getLatestWaitEnd(probation);
}

/*
 * Where the tasks of handlers may run while their workers are being replaced (model/probation.ts).
 * During a rollout, each worker in an instance of the service has a role:
 *
 * - old: The worker runs the stable version, or the version to which a rollback returns.
 * - new: The worker runs the version that is being judged.
 * - abandoned: The worker's version has failed, or a later `apply` has superseded that version.
 *
 * Probation keeps a task off a worker only while an old worker of the same service could run the
 * task, so probation never leaves a task without a node. The old version may also be the broken
 * version, so a task that fails there gets its chance on a new worker (`isSaferOnNew`).
 *
 * PERF: outside a rollout, `services.onProbation` is empty, and no function here looks further.
 */

import { attemptLimit, hasHistory, isFailure } from '../../model/attempts.js';
import type { NodeId } from '../../model/ids.js';
import { handlerOf, type Task, type TaskSpec } from '../../model/model.js';
import { variantOf } from '../../model/node.js';
import {
  findTrial,
  getComparisonEnd,
  getHandler,
  getRetryHoldEnd,
  getSuspicionEnd,
  getTrialLimitEnd,
  getTrialPauseEnd,
  type HandlerProbation,
  hasWorkedOnOld,
  isFailingOnNew,
  isOldVersionNoBetter,
  isOnProbation,
  listOpenComparisons,
  MAX_PROBATION_WAIT_MS,
  MAX_TRIALS,
  needsFirstTryOnOld,
  type Probation,
  type Trial,
} from '../../model/probation.js';
import { queueOf } from '../../model/queue.js';
import { findCurrentProbation, isJudged, isRollingOut, type Service } from '../../model/service.js';
import type { ClusterTime } from '../../model/time.js';
import { canEverFit } from '../state/fit.js';
import { describeWork, failsMost, findRate, hasNoSuccessSinceFailure } from '../state/health.js';
import { getQueueSettings } from '../state/queues/queue-table.js';
import type { ClusterState, NodeEntry } from '../state/state.js';
import { findInstanceOf, listServiceWorkers, listWorkersOf } from './instance-workers.js';
import { observe } from './services.js';
import { isOnStandby } from './standby-workers.js';

/** The scheduler also plans tasks whose submit has yet to be applied. */
type PlannedTask = TaskSpec & Pick<Task, 'status'>;

export type WorkerRole = 'old' | 'new' | 'abandoned';

/** A worker in a rollout, with the record of the handler that a task needs. */
export interface RolloutWorker {
  readonly service: Service;
  readonly version: number;
  readonly role: WorkerRole;
  readonly probation: Probation;
  readonly record: HandlerProbation;
}

export function getRole(service: Service, version: number): WorkerRole {
  if (version === service.stableVersion) return 'old';
  if (version !== service.version) return 'abandoned';
  return isJudged(service) ? 'new' : 'old';
}

/** Returns null unless the task runs a handler, and the node's service is on probation. */
export function findRolloutWorker(
  state: ClusterState,
  { run }: Pick<TaskSpec, 'run'>,
  node: NodeEntry,
): RolloutWorker | null {
  const { onProbation } = state.services;
  if (onProbation.size === 0) return null;

  const handler = handlerOf(run);
  const instance = findInstanceOf(state, node);
  const service = instance && onProbation.get(instance.serviceId);
  if (handler === null || instance === undefined || !service?.probation) return null;

  const { probation } = service;
  const { version } = instance;
  const role = getRole(service, version);
  if (role === 'new' && findCurrentProbation(service) === null) return null;
  return { service, version, role, probation, record: getHandler(probation, handler) };
}

/** The old workers that still take tasks. No outcome may depend on their order. */
export function* listOldWorkers(state: ClusterState, service: Service): Generator<NodeEntry> {
  for (const instance of state.services.instancesOf(service.id).values()) {
    if (getRole(service, instance.version) !== 'old') continue;
    if (observe(state, instance).state === 'stopping') continue;
    yield* listWorkersOf(state, instance).filter(({ stopping }) => !stopping);
  }
}

const wasRejectedBy = ({ status }: PlannedTask, node: NodeEntry): boolean =>
  status.rejections.some(({ variant }) => variant === variantOf(node));

/** Whether an old worker of the service could run the task, now or when a slot becomes free. */
export function hasOldWorker(state: ClusterState, service: Service, task: PlannedTask): boolean {
  for (const node of listOldWorkers(state, service)) {
    if (canEverFit(node, task) && !wasRejectedBy(task, node)) return true;
  }
  return false;
}

/** A move ends its run as `rejected`. The task then stays with the old version if it can. */
export const hasMoved = ({ status }: PlannedTask): boolean =>
  status.attempts.some(({ outcome }) => outcome === 'rejected');

const findLastRun = ({ status }: PlannedTask) =>
  status.attempts.findLast(({ outcome }) => outcome !== null);

const getLastOutcome = (task: PlannedTask) => findLastRun(task)?.outcome ?? null;

export const isRetry = (task: PlannedTask): boolean => isFailure(getLastOutcome(task));

/** A task that has just failed elsewhere probably has a bad input, so it would be a poor test. */
const mayBeTrial = (task: PlannedTask): boolean =>
  task.options.maxAttempts > 1 && !isRetry(task) && !hasMoved(task);

export const listUnfinishedTrials = (state: ClusterState, { trials }: HandlerProbation): Trial[] =>
  trials.filter(({ taskId }) => state.tasks.has(taskId));

/** How many more trials like this task the handler may have now. */
export function countFreeTrials(state: ClusterState, worker: RolloutWorker, task: PlannedTask) {
  const { probation, record } = worker;
  if (!mayBeTrial(task) || needsFirstTryOnOld(record)) return 0;
  if (state.nowMs < getTrialPauseEnd(probation, record)) return 0;
  const trials = listUnfinishedTrials(state, record);
  return MAX_TRIALS - trials.filter(({ isResumed }) => isResumed === hasHistory(task)).length;
}

/** Whether the task is a trial, or can become a trial beside `planned` starts of its handler. */
function isWantedAsTrial(
  state: ClusterState,
  worker: RolloutWorker,
  task: PlannedTask,
  planned: number,
): boolean {
  if (findTrial(worker.record, task.id) === undefined)
    return countFreeTrials(state, worker, task) > planned;
  // A second crash in a row would put the task into quarantine.
  return !hasMoved(task) && getLastOutcome(task) !== 'lost';
}

/** Whether the task's latest run has failed on an old worker, or on a worker outside the rollout. */
function hasJustFailedOnOld(state: ClusterState, task: PlannedTask): boolean {
  const run = findLastRun(task);
  if (run === undefined || !isFailure(run.outcome) || run.outcome === 'lost') return false;

  const node = state.nodes.get(run.nodeId);
  const role = node && findRolloutWorker(state, task, node)?.role;
  return role !== 'new' && role !== 'abandoned';
}

/** The nodes' breaker may have seen this before the probation began (commands/health.ts). */
function isFailingOnAllOldWorkers(state: ClusterState, service: Service, task: PlannedTask) {
  for (const node of listOldWorkers(state, service)) {
    const rate = findRate(node, describeWork(task));
    if (rate === undefined || !failsMost(rate) || !hasNoSuccessSinceFailure(rate)) return false;
  }
  return true;
}

/** Whether the task has a better chance on the new version, and goes there without being a trial. */
function isSaferOnNew(state: ClusterState, worker: RolloutWorker, task: PlannedTask) {
  const { service, probation, record } = worker;

  if (!isFailingOnNew(record)) {
    if (isRetry(task)) return hasJustFailedOnOld(state, task);
    if (record.hasPassed) return false;

    // One lost task may only have had a bad input, such as a declined card. So that task is no
    // reason to leave an old version that completes other tasks, or to trust a suspect version.
    const hasOnlyLostOnOld = record.hasLostTaskOnOld && !hasWorkedOnOld(probation, record.handler);
    const mayBeRepair = hasOnlyLostOnOld && getSuspicionEnd(probation) <= state.nowMs;
    return mayBeRepair || isFailingOnAllOldWorkers(state, service, task);
  }

  // The new version may only have been cold, or have met a bad input. If nothing works on the old
  // version, the tries that cannot be repeated are better spent on the new version.
  const { maxAttempts } = task.options;
  const isOldNoBetter = isOldVersionNoBetter(record);
  if (maxAttempts === 1)
    return isOldNoBetter && !isRetry(task) && isFailingOnAllOldWorkers(state, service, task);

  const { attempt, lostAttempts } = task.status;
  const isLastTry =
    attempt + 1 >= attemptLimit({ maxAttempts, lostAttempts }) ||
    getLastOutcome(task) === 'rejected';
  // A task that has not moved yet loses nothing, because it moves back if it fails there.
  return isLastTry && (isOldNoBetter || !hasMoved(task)) && hasJustFailedOnOld(state, task);
}

/**
 * Whether the task goes to this node first, if the node has room. `planned` counts the tasks of the
 * same handler that the scheduler has given to new workers, and that the state does not show yet.
 */
export function isPreferredInRollout(
  state: ClusterState,
  task: PlannedTask,
  node: NodeEntry,
  planned: number,
): boolean {
  const worker = findRolloutWorker(state, task, node);
  if (worker === null || worker.role === 'abandoned') return false;
  const { record, role, service } = worker;
  if (role === 'old') return hasMoved(task) && findTrial(record, task.id) !== undefined;

  // Even after a handler has passed, only the tasks that wake can reveal a `stepMismatch`.
  const isWanted = isOnProbation(record)
    ? isWantedAsTrial(state, worker, task, planned)
    : hasHistory(task) && mayBeTrial(task);
  return (isWanted || isSaferOnNew(state, worker, task)) && hasOldWorker(state, service, task);
}

/** False if the service's rollout certainly neither attracts the task nor keeps it away. */
export function needsRouting({ probation }: Service, task: PlannedTask): boolean {
  const handler = handlerOf(task.run);
  if (probation === undefined || handler === null) return false;
  return isOnProbation(getHandler(probation, handler)) || hasHistory(task) || !mayBeTrial(task);
}

/** Whether the task's handler has yet to prove itself in the version that the node runs. */
export function isUnprovenFor(state: ClusterState, task: TaskSpec, node: NodeEntry): boolean {
  const worker = findRolloutWorker(state, task, node);
  if (worker === null || worker.role === 'old') return false;
  return worker.version !== worker.probation.version || isOnProbation(worker.record);
}

/** Why a task stays off a node. The exclusion ends at `until`, or else with a change of the state. */
export interface RolloutExclusion {
  readonly cause: 'awaitsNewVersion' | 'moved' | 'abandoned' | 'noTrial' | 'standby' | 'warmUp';
  readonly until?: ClusterTime;
}

/** Returns null if no rollout keeps the task off the node. `planned` is explained above. */
export function findRolloutExclusion(
  state: ClusterState,
  task: PlannedTask,
  node: NodeEntry,
  planned = 0,
): RolloutExclusion | null {
  if (task.status.rejections.length > 0 && awaitsNewVersion(state, task, node))
    return { cause: 'awaitsNewVersion' };
  if (isLeftToRestoredVersion(state, task, node)) return { cause: 'standby' };

  const worker = findRolloutWorker(state, task, node);
  if (worker === null) return null;
  const holdEndsAt = getWarmUpHoldEnd(state, worker, task);
  if (holdEndsAt > state.nowMs) return { cause: 'warmUp', until: holdEndsAt };

  if (worker.role === 'old') return null;
  const exclusion = findProbationExclusion(state, worker, task, planned);
  return exclusion !== null && hasOldWorker(state, worker.service, task) ? exclusion : null;
}

/** Until when the task stays off all workers of the service, to test the warm version afterwards. */
function getWarmUpHoldEnd(
  state: ClusterState,
  { service, record }: RolloutWorker,
  task: PlannedTask,
): ClusterTime {
  const endsAt = getRetryHoldEnd(record, task.id);
  if (endsAt === 0 || hasMoved(task) || findCurrentProbation(service) === null) return 0;

  // The wait must neither fail the task, nor hold up the tasks behind it.
  const isUrgent = task.own.deadline !== 0 || getQueueSettings(state.queues, queueOf(task)).ordered;
  return !isUrgent && hasOldWorker(state, service, task) ? endsAt : 0;
}

function findProbationExclusion(
  state: ClusterState,
  worker: RolloutWorker,
  task: PlannedTask,
  planned: number,
): RolloutExclusion | null {
  const { service, role, version, probation, record } = worker;
  if (role === 'new' && isSaferOnNew(state, worker, task)) return null;
  if (hasMoved(task)) return { cause: 'moved' };

  if (role === 'abandoned') {
    // Most workers may have this version, so it keeps the tasks that can move after a failure.
    if (version !== probation.version) return mayBeTrial(task) ? null : { cause: 'abandoned' };
    const isSuspect = !isJudged(service) || isFailingOnNew(record);
    const isRisky = isOnProbation(record) && (isSuspect || !mayBeTrial(task));
    return isRisky ? { cause: 'abandoned' } : null;
  }

  const limitEndsAt = getTrialLimitEnd(probation, record);
  if (limitEndsAt <= state.nowMs || isWantedAsTrial(state, worker, task, planned)) return null;
  const pauseEndsAt = getTrialPauseEnd(probation, record);
  return { cause: 'noTrial', until: pauseEndsAt > state.nowMs ? pauseEndsAt : limitEndsAt };
}

/** Whether the node's worker is on standby, and a worker of the restored version could run the task. */
function isLeftToRestoredVersion(state: ClusterState, task: PlannedTask, node: NodeEntry): boolean {
  if (state.services.returningWorkers.size === 0) return false;
  const own = findInstanceOf(state, node);
  if (own === undefined || !isOnStandby(state, own)) return false;

  return listRestoredWorkers(state, own.serviceId).some(
    (other) => !other.stopping && canEverFit(other, task) && !wasRejectedBy(task, other),
  );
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
  if (task.options.maxAttempts === 1 || getLastOutcome(task) === 'rejected') return false;

  const worker = findRolloutWorker(state, task, node);
  if (worker === null) return false;
  const { service, role, record } = worker;
  if (role !== 'old') return isUnprovenFor(state, task, node) && hasOldWorker(state, service, task);

  const hasNewVersion = findCurrentProbation(service) !== null;
  return hasNewVersion && isOldVersionNoBetter(record);
}

/** Whether the handler's comparisons still need the old workers. */
export function isComparing(
  state: ClusterState,
  service: Service,
  record: HandlerProbation,
  nowMs: number,
): boolean {
  return listOpenComparisons(record).some((comparison) => {
    const endsAt = getComparisonEnd(comparison);
    const isUnderWay = ({ taskId, failedPart }: Trial): boolean => {
      const task = state.tasks.get(taskId);
      if (task === undefined || failedPart !== comparison.part) return false;
      return task.status.backoffUntil < endsAt && hasOldWorker(state, service, task);
    };
    return nowMs < endsAt && (comparison.oldWorkedAt !== null || record.trials.some(isUnderWay));
  });
}

/** Whether the handler's first trials are still running, and would need an old worker if they fail. */
function awaitsFirstResult(
  state: ClusterState,
  service: Service,
  record: HandlerProbation,
): boolean {
  if (record.hasPassed) return false;
  return record.trials.some(({ taskId, isResumed }) => {
    const task = state.tasks.get(taskId);
    const isRunning = task !== undefined && task.status.state !== 'pending';
    return isRunning && !isResumed && hasOldWorker(state, service, task);
  });
}

/** Whether a rollout must not stop the instances of this outdated version yet. */
export function isKeptForProbation(
  state: ClusterState,
  service: Service,
  version: number,
  nowMs: ClusterTime,
): boolean {
  const current = findCurrentProbation(service);
  if (current !== null) {
    if (getRole(service, version) !== 'old') return false;
    const hasJustBegun = nowMs < current.startedAt + MAX_PROBATION_WAIT_MS;
    return current.handlers.some(
      (record) =>
        isComparing(state, service, record, nowMs) ||
        (hasJustBegun && awaitsFirstResult(state, service, record)),
    );
  }

  // If the failed version cannot continue the old version's histories, the reverse is probably true
  // too. So the trials that have begun on the failed version get some time to finish there.
  const { probation, rollout } = service;
  const failedAt = rollout.failure?.at ?? 0;
  if (probation?.version !== version || nowMs >= failedAt + MAX_PROBATION_WAIT_MS) return false;
  return probation.handlers.some(
    (record) =>
      record.comparisons.some(({ part }) => part === 'replay') &&
      listUnfinishedTrials(state, record).some(({ isResumed }) => !isResumed),
  );
}

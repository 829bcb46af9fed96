/*
 * Records in a service's probation (model/probation.ts) what happens to tasks during its rollout.
 * The record is part of the service, so a new leader continues with the same evidence. The service
 * controller reads the verdict from the record (scheduler/services/reconcile.ts).
 *
 * Only workers that have named their instance take part.
 */

import { attemptLimit, hasHistory } from '../../model/attempts.js';
import type { HistoryEntry } from '../../model/history.js';
import { type AttemptResult, handlerOf } from '../../model/model.js';
import {
  type Comparison,
  findStepPart,
  findTrial,
  getHandler,
  type HandlerProbation,
  hasPartPassed,
  hasWorkedOnOld,
  isBeyondFailures,
  isOnProbation,
  isStepPart,
  listOpenComparisons,
  type Probation,
  WARM_UP_MS,
  withFailureOnNew,
  withFirstTryOnOld,
  withOutcomeOnOld,
  withoutTrial,
  withQueue,
  withSuccessOnNew,
  withWholeTaskOnOld,
} from '../../model/probation.js';
import { queueOf } from '../../model/queue.js';
import { findCurrentProbation, type Service } from '../../model/service.js';
import { findInstanceOf, listOfferedHandlers } from '../queries/instance-workers.js';
import {
  countFreeTrials,
  findRolloutWorker,
  getRole,
  hasMoved,
  isRetry,
  listOldWorkers,
  listUnfinishedTrials,
  type RolloutWorker,
} from '../queries/probation.js';
import type { ApplyContext, ClusterState, NodeEntry, TaskEntry } from '../state/state.js';
import { assignedAt } from './health-peers.js';

/** Called when a worker has registered. The first worker of a new version begins its probation. */
export function beginProbation(context: ApplyContext, node: NodeEntry): void {
  const { state } = context;
  const instance = findInstanceOf(state, node);
  const service = instance && state.services.byId.get(instance.serviceId);
  if (instance === undefined || service === undefined || service.stableVersion === null) return;
  if (getRole(service, instance.version) !== 'new' || findCurrentProbation(service)) return;
  if (listOfferedHandlers(node).length === 0) return;

  putProbation(context, service, {
    version: instance.version,
    startedAt: state.nowMs,
    hadOldWorker: !listOldWorkers(state, service).next().done,
    handlers: [],
  });
}

function putProbation(context: ApplyContext, service: Service, probation: Probation): void {
  context.state.services.put({ ...service, probation });
  reviewExclusions(context);
}

/** A new version, or the end of a rollout, changes which tasks the service's workers may get. */
export function onServiceChanged(context: ApplyContext, { id }: Service): void {
  const instances = [...context.state.services.instancesOf(id).values()];
  if (instances.some(({ workerIds }) => workerIds !== undefined)) reviewExclusions(context);
}

/** Has the scheduler look again at the tasks that a rollout has kept off some nodes. */
function reviewExclusions(context: ApplyContext): void {
  context.state.queues.observer?.exclusionsChanged();
  context.placeable = true;
}

/** Stores a handler's record. After the rollout has ended, the evidence stays as it was. */
function putRecord(context: ApplyContext, service: Service, record: HandlerProbation): void {
  const probation = findCurrentProbation(service);
  if (probation === null) return;

  // A new revision voids a plan that was about to stop an old worker, or to fail the rollout. Other
  // changes keep the revision, because under heavy load they would void every plan.
  const before = getHandler(probation, record.handler);
  const affectsPlan = listOpenComparisons(before).length !== listOpenComparisons(record).length;
  const revision = affectsPlan ? context.index : service.revision;

  const others = probation.handlers.filter(({ handler }) => handler !== record.handler);
  putProbation(context, { ...service, revision }, { ...probation, handlers: [...others, record] });
}

/** Makes the task a trial if there is room for another trial. Otherwise returns `worker.record`. */
function withTrial(state: ClusterState, worker: RolloutWorker, task: TaskEntry) {
  const { record } = worker;
  if (findTrial(record, task.id) || countFreeTrials(state, worker, task) <= 0) return record;
  const isResumed = hasHistory(task);
  const trial = { taskId: task.id, isResumed, startedAt: state.nowMs, failedPart: null };
  return { ...record, trials: [...listUnfinishedTrials(state, record), trial] };
}

/** Called before a task is assigned. A trial ends if it runs where it can show nothing. */
export function updateTrials(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  const { state } = context;
  if (state.services.onProbation.size === 0 || task.run.type !== 'handler') return;

  const worker = findRolloutWorker(state, task, node);
  for (const service of state.services.onProbation.values()) {
    const probation = findCurrentProbation(service);
    if (probation === null) continue;
    const record = getHandler(probation, task.run.name);
    const role = worker?.service === service ? worker.role : null;

    if (findTrial(record, task.id) !== undefined) {
      const expectedRole = hasMoved(task) ? 'old' : 'new';
      if (role !== expectedRole) putRecord(context, service, withoutTrial(record, task.id));
    } else if (worker && role === 'new' && isOnProbation(record)) {
      const changed = withTrial(state, worker, task);
      if (changed !== worker.record) putRecord(context, service, changed);
    }
  }
}

/** Called before a run ends without an error, because its task has succeeded or is suspended. */
export function judgeGoodRun(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  outcome: 'succeeded' | 'suspended',
): void {
  if (outcome === 'succeeded') recordSuccessOnOld(context, task, node);

  const { state } = context;
  const worker = findRolloutWorker(state, task, node);
  if (worker === null) return;
  const { service, role, record } = worker;
  const trial = findTrial(record, task.id);

  if (role === 'old') {
    // The old version may lack the step that has failed, so the whole run counts.
    if (trial?.failedPart) {
      putRecord(context, service, withOutcomeOnOld(record, trial, true, state.nowMs));
    } else if (!isRetry(task)) {
      let changed = withFirstTryOnOld(record, 'handler', true);
      const beganAt = task.status.attempts[0]?.assignedAt ?? 0;
      if (outcome === 'succeeded' && !hasMoved(task))
        changed = withWholeTaskOnOld(changed, beganAt);
      if (changed !== record) putRecord(context, service, changed);
    }
  } else if (role === 'new') {
    const hasWorked = outcome === 'succeeded' || isBeyondFailures(record, getHistoryLength(task));
    let changed = hasWorked ? withSuccessOnNew(record, 'handler') : record;
    if (outcome === 'succeeded' && !record.hasPassed && !mayHaveSkippedSteps(state, task))
      changed = { ...changed, hasPassed: true };
    // A new task stays a trial while it sleeps, so that few histories come from unproven code.
    if (trial?.isResumed && trial.failedPart === null) changed = withoutTrial(changed, task.id);
    if (changed !== record) putRecord(context, service, changed);
  }
}

/** Only a handler's first success is stored, so the number of writes does not grow with the load. */
function recordSuccessOnOld(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  const { state } = context;
  const worker = findRolloutWorker(state, task, node);
  if (worker?.role !== 'old') return;

  const { service, record } = worker;
  const probation = findCurrentProbation(service);
  if (probation === null || hasWorkedOnOld(probation, record.handler)) return;

  const workingOnOld = [...(probation.workingOnOld ?? []), record.handler];
  putProbation(context, service, { ...probation, workingOnOld });
}

const getHistoryLength = ({ status }: TaskEntry): number => status.history?.length ?? 0;

/** A task that has done its first steps elsewhere does not show that those steps still work. */
function mayHaveSkippedSteps(state: ClusterState, task: TaskEntry): boolean {
  if (!hasHistory(task)) return false;
  return task.status.attempts.some(({ nodeId }) => {
    const node = state.nodes.get(nodeId);
    return node === undefined || findRolloutWorker(state, task, node)?.role !== 'new';
  });
}

/** Called for each entry that an attempt appends, except for the backoff of a postponed step. */
export function judgeStepTry(context: ApplyContext, task: TaskEntry, entry: HistoryEntry): void {
  const { state } = context;
  if (state.services.onProbation.size === 0) return;
  const { kind, name, error, tries = 1 } = entry;
  const node = task.status.nodeId && state.nodes.get(task.status.nodeId);
  const worker = node ? findRolloutWorker(state, task, node) : null;
  if (worker === null || (kind !== 'step' && kind !== 'backoff' && kind !== 'failure')) return;

  const { service, role, record } = worker;
  const part = findStepPart(record, name, error);
  const trial = findTrial(record, task.id);
  // The step may have another name on the old version, or share the comparison of another step.
  const failedStep = isStepPart(trial?.failedPart) ? trial.failedPart : null;
  const isFirstTrySuccess = kind === 'step' && tries === 1;

  if (role === 'old' && trial && failedStep && !isFirstTrySuccess) {
    putRecord(context, service, withOutcomeOnOld(record, trial, kind === 'step', state.nowMs));
  } else if (role === 'old' && tries === 1) {
    const changed = withFirstTryOnOld(record, part, kind === 'step');
    if (changed !== record) putRecord(context, service, changed);
  } else if (role === 'new' && kind === 'step') {
    let changed = withSuccessOnNew(record, part);
    if (failedStep && !isFirstTrySuccess) changed = withSuccessOnNew(changed, failedStep);
    if (changed !== record) putRecord(context, service, changed);
  } else if (role === 'new')
    recordFailureOnNew(context, worker, task, { part, error: error ?? '' });
}

function recordFailureOnNew(
  context: ApplyContext,
  worker: RolloutWorker,
  task: TaskEntry,
  failure: Pick<Comparison, 'part' | 'error'>,
): void {
  const { state } = context;
  const { service, record } = worker;
  if (hasPartPassed(record, failure.part)) return;
  const enlisted = withTrial(state, worker, task);
  // The first error is worth showing even if its task cannot be compared.
  if (findTrial(enlisted, task.id) === undefined && record.comparisons.length > 0) return;

  const withTaskQueue = withQueue(enlisted, queueOf(task));
  const located = { ...failure, historyLength: getHistoryLength(task) };
  putRecord(
    context,
    service,
    withFailureOnNew(withTaskQueue, task.id, located, state.nowMs, WARM_UP_MS),
  );
}

/**
 * Whether an old worker is still running a task of the same handler that did not start later than
 * this task. A declined card is quicker than a charge, so the first result of a burst is often a
 * failure even if the old version works. PERF: O(running tasks of the old workers).
 */
function hasOvertakenOthers(state: ClusterState, service: Service, task: TaskEntry): boolean {
  for (const node of listOldWorkers(state, service)) {
    for (const other of node.assigned.values()) {
      const isSameWork = other !== task && handlerOf(other.run) === handlerOf(task.run);
      if (isSameWork && assignedAt(other) <= assignedAt(task)) return true;
    }
  }
  return false;
}

/** `isFinal` means that the task will not be retried. */
function recordFailureOnOld(
  context: ApplyContext,
  { service, record }: RolloutWorker,
  task: TaskEntry,
  isFinal: boolean,
): void {
  const { state } = context;
  const trial = findTrial(record, task.id);

  let changed = record;
  if (trial) changed = withOutcomeOnOld(record, trial, false, state.nowMs);
  else if (!isRetry(task)) changed = withFirstTryOnOld(record, 'handler', false);

  const isFirstLoss = isFinal && !record.hasLostTaskOnOld;
  if (isFirstLoss && !hasOvertakenOthers(state, service, task))
    changed = { ...changed, hasLostTaskOnOld: true };
  if (changed !== record) putRecord(context, service, changed);
}

export interface FailedRun {
  readonly result: AttemptResult;
  readonly nonRetryable: boolean;
  /** The worker has refused the task, for example because its input does not fit the schema. */
  readonly isRejected: boolean;
  /** The handler has thrown a RetryAfterError. */
  readonly hasDelay: boolean;
  /** The run has been told to stop, for another reason than its timeout. */
  readonly wasStopped: boolean;
}

export const getFailedPart = ({ result }: FailedRun): 'replay' | 'handler' =>
  result.errors[0]?.code === 'stepMismatch' ? 'replay' : 'handler';

/** Called before a failed run ends. blame.ts decides what becomes of the task. */
export function recordFailedRun(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  failure: FailedRun,
): void {
  const worker = findRolloutWorker(context.state, task, node);
  const { result, nonRetryable, isRejected, hasDelay } = failure;

  if (worker?.role === 'old') {
    const isLastAttempt = task.status.attempt >= attemptLimit(task);
    recordFailureOnOld(context, worker, task, !isRejected && (nonRetryable || isLastAttempt));
  } else if (worker?.role === 'new' && !hasDelay) {
    const part = getFailedPart(failure);
    recordFailureOnNew(context, worker, task, { part, error: result.error ?? '' });
  }
}

/*
 * Records in a service's probation (model/services/probation.ts) what happens to tasks during its
 * rollout. The record is part of the service, so a new leader continues with the same evidence. The
 * service controller reads the verdict from the record (scheduler/services/reconcile.ts).
 *
 * A run counts as at most one failure. If a step fails, the run counts at once, because the run
 * itself may only end after several backoffs.
 *
 * Only workers that have named their instance take part.
 *
 * Each of these details prevents a wrong verdict, a failed job or idle workers.
 *
 * - A hash of the task's id chooses the version. Strict turns would refuse a good release that
 *   rejects every third input.
 * - A strike uses up a success of the old version. Otherwise one early success would turn a later
 *   outage into six strikes.
 * - Only first attempts of the old version allow strikes. Code that always needs three tries would
 *   look broken, because the old version gets every third try.
 * - Woken tasks are counted apart. A handler that throws after a sleep reaches that sleep every
 *   time, and would pass.
 * - Steps move. A step is retried inside its worker, so its last try would fail on the broken
 *   version, and the handler would undo the order. The run after a move uses all remaining tries,
 *   or the versions would pass the step back and forth.
 * - Nothing counts once the old workers have gone. Otherwise a late result would reopen a wait, and
 *   start a broken old version again.
 * - The new version's own workflows cannot give the first success. Incompatible code can continue
 *   the histories that it has written. After an ordinary failure, those successes do count, or more
 *   good releases would be refused.
 * - A mismatch needs the old version's confirmation. Workflows of an abandoned release mismatch on
 *   both versions. This does not replace the rule about the first success, which keeps the old
 *   workers until an old workflow wakes.
 * - After a pass, workflows from before the rollout prefer the new version. Otherwise idle old
 *   workers hide the mismatch. If all woken tasks preferred the new version, up to ten times as
 *   many workflows would fail after a rollback.
 * - The limit of one task ends with the wait. The rollout then stops old instances, so the new
 *   workers must take over their load.
 * - A task never waits for the new version. The first new worker may be one of fifty, and full of
 *   long jobs.
 * - After a pass, a task that fails on the old version still prefers the new version. A repair
 *   passes within a second, but the broken workers take much longer to be replaced.
 * - Failures on probation spare the nodes' breaker. The breaker would send the tasks elsewhere, and
 *   the rollout would then see nothing wrong. For the same reason, the breaker does not choose
 *   between the versions. Otherwise a broken release would get every task after a short outage. The
 *   breaker ignores successes on probation too. Otherwise the new workers look flawless, so outages
 *   get an old worker marked as degraded, and its tasks get additional attempts.
 */

import { queueOf } from '../../../model/queue.ts';
import { findCurrentProbation, getWarmUpMs, type Service } from '../../../model/service.ts';
import {
  getWaitEnd,
  hasKey,
  hasPassed,
  isRefused,
  type Moment,
  type Probation,
  type Tally,
  withConfirmedMismatch,
  withFailureOnNew,
  withFailureOnOld,
  withMismatchOnBoth,
  withMismatchOnNew,
  withStartOnNew,
  withSuccessOnNew,
  withSuccessOnOld,
} from '../../../model/services/probation.ts';
import type { HistoryEntry } from '../../../model/steps/history.ts';
import type { AttemptResult } from '../../../model/task.ts';
import { RETRY_AFTER_ERROR } from '../../../model/tasks/attempts.ts';
import { hasRule } from '../../../model/versions.ts';
import { findInstanceOf, listOfferedHandlers } from '../../queries/services/instance-workers.ts';
import {
  findMismatchOnNew,
  findRolloutWorker,
  getRole,
  hasBegunOnNew,
  hasOldWorker,
  isRetry,
  type RolloutWorker,
} from '../../queries/services/probation.ts';
import type { ApplyContext, ClusterState, NodeEntry, TaskEntry } from '../../state/state.ts';
import { headerOf, readEntry } from '../../state/steps/records.ts';
import { assignedAt } from '../nodes/peer-comparison.ts';

/** Bounds the reads with which `apply` looks for a failed step. */
const MAX_SEARCHED_ENTRIES = 100;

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
    hadOldWorker: hasOldWorker(state, service, null),
    tallies: [],
  });
}

function putProbation(context: ApplyContext, service: Service, probation: Probation): void {
  context.state.services.put({ ...service, probation });
  onServiceChanged(context, service);
}

/** Has the scheduler look again at the tasks that a rollout has kept off the service's workers. */
export function onServiceChanged(context: ApplyContext, { id }: Service): void {
  const instances = [...context.state.services.instancesOf(id).values()];
  if (instances.every(({ workerIds }) => workerIds === undefined)) return;

  context.state.queues.observer?.exclusionsChanged();
  context.placeable = true;
}

type JudgedWorker = RolloutWorker & { readonly moment: Moment };

/** Returns null if the result cannot change the task's tally. Only a mismatch counts after a pass. */
function findJudgedWorker(
  state: ClusterState,
  task: TaskEntry,
  node: NodeEntry,
  isAboutMismatch = false,
): JudgedWorker | null {
  const worker = findRolloutWorker(state, task, node);
  if (worker === null || findCurrentProbation(worker.service) === null) return null;

  const { service, role, probation, tally } = worker;
  if ((hasPassed(tally) && !isAboutMismatch) || isRefused(tally)) return null;

  const moment = {
    nowMs: state.nowMs,
    startedAt: probation.startedAt,
    warmUpMs: getWarmUpMs(service),
    hasOldWorker: hasOldWorker(state, service, task),
  };
  // A late result of the last old worker must not make the rollout wait, and start that version again.
  const isOldAndServing = role === 'old' && moment.hasOldWorker;
  return role === 'new' || isOldAndServing || isAboutMismatch ? { ...worker, moment } : null;
}

function putTally(context: ApplyContext, worker: RolloutWorker, changed: Tally): void {
  const { service, probation, tally } = worker;
  if (changed === tally) return;

  // A new revision voids a plan that was about to stop an old worker. Other changes keep the
  // revision, because under heavy load they would void every plan.
  const { nowMs } = context.state;
  const beginsWait = getWaitEnd(tally) <= nowMs && getWaitEnd(changed) > nowMs;
  const revision = beginsWait ? context.index : service.revision;

  const tallies = [...probation.tallies.filter((other) => !hasKey(other, tally)), changed];
  putProbation(context, { ...service, revision }, { ...probation, tallies });
}

/** Called when a task has been assigned. */
export function judgeStart(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  const worker = findJudgedWorker(context.state, task, node);
  if (worker?.role !== 'new') return;

  const run = { taskId: task.id, epoch: task.status.epoch };
  putTally(context, worker, withStartOnNew(worker.tally, run, worker.moment));
}

/** Called before a run ends because its task has succeeded, or is suspended. */
export function judgeEndedRun(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  timeoutInStep: string | null = null,
): void {
  const { state } = context;
  confirmMismatch(context, task, node);

  const worker = findJudgedWorker(state, task, node);
  if (worker === null) return;
  if (timeoutInStep !== null) {
    recordFailure(context, worker, task, timeoutInStep);
    return;
  }

  const waitsToRetryStep = state.histories
    .listWaits(task.id)
    .some(({ kind, isPostponed }) => kind === 'backoff' && !isPostponed);
  if (waitsToRetryStep) return;

  // Even incompatible code can continue the histories that it has written itself.
  const { role, tally } = worker;
  if (role === 'new' && tally.mayBeIncompatible && hasBegunOnNew(state, task)) return;

  // Code that always needs a third try would look broken if the third tries of the old version counted.
  const isFirstTry = (): boolean => !isRetry(task) && !hasRetriedStep(context, task);
  const changed =
    role === 'new' ? withSuccessOnNew(tally, state.nowMs) : withSuccessOnOld(tally, isFirstTry);
  putTally(context, worker, changed);
}

/** Records that an old worker has continued a task that the new version could not continue. */
function confirmMismatch(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  const run = findMismatchOnNew(context.state, task);
  const worker = run && findJudgedWorker(context.state, task, node, true);
  if (run === null || worker?.role !== 'old') return;

  const failure = { taskId: task.id, queue: queueOf(task), error: run.reason ?? '' };
  putTally(context, worker, withConfirmedMismatch(worker.tally, failure, worker.probation));
}

/** Called for each entry that an attempt appends, except for the backoff of a postponed step. */
export function judgeStepTry(context: ApplyContext, task: TaskEntry, entry: HistoryEntry): void {
  const { state } = context;
  if (state.services.onProbation.size === 0 || !isFailedTry(entry)) return;

  const node = task.status.nodeId && state.nodes.get(task.status.nodeId);
  const worker = node ? findJudgedWorker(state, task, node) : null;
  const { name, error = '' } = entry;
  if (worker !== null && !error.startsWith(RETRY_AFTER_ERROR))
    recordFailure(context, worker, task, `step '${name}': ${error}`);
}

const isFailedTry = ({ kind }: HistoryEntry): boolean => kind === 'backoff' || kind === 'failure';

/** Whether a step has failed in the task's current run, or has needed more than one try. */
function hasRetriedStep(context: ApplyContext, task: TaskEntry): boolean {
  const header = headerOf(task);
  const first = Math.max(0, header.length - MAX_SEARCHED_ENTRIES);
  for (let index = header.length - 1; index >= first; index--) {
    const { entry, at, isPostponed } = readEntry(context, header, index);
    if (at < assignedAt(task)) return false;
    if (isFailedTry(entry) ? !isPostponed : (entry.tries ?? 1) > 1) return true;
  }
  return false;
}

function recordFailure(
  context: ApplyContext,
  worker: JudgedWorker,
  task: TaskEntry,
  error: string,
  isMismatch = false,
): void {
  const { role, tally, moment } = worker;
  if (hasRetriedStep(context, task)) return;

  if (role === 'new') {
    const failure = { taskId: task.id, queue: queueOf(task), error };
    putTally(context, worker, withFailureOnNew(tally, failure, isMismatch, moment));
  } else if (!isRetry(task)) putTally(context, worker, withFailureOnOld(tally));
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

export const isStepMismatch = ({ result }: FailedRun): boolean =>
  result.errors[0]?.code === 'stepMismatch';

/** Called before a failed run ends. failure-blame.ts decides what becomes of the task. */
export function judgeFailedRun(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  failure: FailedRun,
): void {
  const isMismatch = isStepMismatch(failure);
  if (isMismatch && hasRule(context.state, 'confirmedMismatches')) {
    judgeMismatch(context, task, node, failure.result.error ?? '');
    return;
  }

  const worker = findJudgedWorker(context.state, task, node);
  if (worker === null || failure.hasDelay) return;

  // An old version is not broken just because it does not know the new inputs or histories.
  if (worker.role === 'old' && (isMismatch || failure.isRejected)) return;
  recordFailure(context, worker, task, failure.result.error ?? '', isMismatch);
}

function judgeMismatch(context: ApplyContext, task: TaskEntry, node: NodeEntry, error: string) {
  const worker = findJudgedWorker(context.state, task, node, true);
  if (worker?.role === 'new') {
    const failure = { taskId: task.id, queue: queueOf(task), error };
    putTally(context, worker, withMismatchOnNew(worker.tally, failure, worker.moment));
  } else if (worker?.role === 'old' && findMismatchOnNew(context.state, task) !== null)
    putTally(context, worker, withMismatchOnBoth(worker.tally));
}

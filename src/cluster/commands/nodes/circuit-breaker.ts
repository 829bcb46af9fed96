/*
 * The circuit breaker of a node. Suppose that the disk of node w3 is full, so that every resize job
 * fails there immediately. The node then always has a free slot, and would fail the whole backlog.
 * But jobs with bad inputs fail too, and they must not close a healthy node. So a node is judged
 * only by comparing it with its peers.
 *
 * A node has a decaying failure rate for each kind of work that has recently failed there. It also
 * has a *mixed* rate, which pools the kinds that have only a few failures. Each rate can reach
 * three verdicts, in this order:
 *
 * 1. Outlier: The node fails clearly more often than its peers. It becomes the last choice for that
 *    work.
 * 2. Slowed: An outlier fails while a better node exists, and its peers have recently started or
 *    completed that work. The node now pauses between starts, which are then called *paced*.
 * 3. Degraded: The node still fails after its peers have completed newer tasks, and at least eight
 *    tasks in all, which rules out a general outage. If a task that was started between those
 *    pauses fails, the failure does not cost the task an attempt.
 *
 * The verdict `slowed` is reviewed every 30 s, and ends unless the peers are still getting that
 * work done. Successes on the node first shorten the pause, then end the verdict, and finally
 * delete the rate.
 *
 * - A node is never closed completely. A pause lasts at most 5 s until a peer has succeeded, at
 *   most 45 s until the node is degraded, and at most 3 minutes after that
 *   (state/nodes/failure-rates.ts).
 * - Only jobs count, and a failure counts only if another node could have run the job.
 * - Work that has not failed on the node is not slowed. The verdict of the mixed rate covers only
 *   the kinds that have failed on the node and have not succeeded there since.
 * - The rates are replicated, so a failover does not change any verdict.
 *
 * Epochs rise with every assignment in the cluster. So an attempt with an epoch above a rate's
 * `firstEpoch` has begun after the node's first failed attempt. peer-comparison.ts gathers the
 * evidence from the peers.
 *
 * Source: Envoy's outlier detection by success rate.
 * Reasons and price: docs/decisions/tasks.md#broken-nodes.
 */

import type { FailureRate } from '../../../model/node.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import {
  hasBetterNode,
  hasHealthyPeer,
  hasOtherNode,
  isPaced,
  regroupCandidate,
} from '../../queries/nodes/avoidance.ts';
import { hasWaitedOutHold } from '../../queries/tasks/last-attempts.ts';
import {
  describeWork,
  EXCESS,
  failedShare,
  failsMost,
  findOutlier,
  findRate,
  getExcess,
  getPauseMs,
  isDegradable,
  isDegraded,
  isSlowed,
  MIXED_WORK,
  rateDueAt,
} from '../../state/nodes/failure-rates.ts';
import { FAILURE_RATE_BYTES } from '../../state/sizes.ts';
import type { ApplyContext, NodeEntry, TaskEntry } from '../../state/state.ts';
import { checkNodeSpace } from '../../state/usage.ts';
import {
  assignedAt,
  countsFor,
  doPeersProgress,
  getComparisonStart,
  hasComparison,
  informPeers,
  isSlowedForMixed,
  REVIEW_MS,
  saveRate,
  WINDOW_PEERS,
} from './peer-comparison.ts';

/** A rate covers about this many starts, and two more for each attempt that the node runs. */
const WINDOW_STARTS = 24;
/**
 * A rate is deleted when its share of failures falls below MIN_SHARE, or after a run of successes
 * whose probability at that share is below MIN_LIKELIHOOD.
 */
const MIN_SHARE = 0.08;
const MIN_LIKELIHOOD = 0.002;
/** If even the best node fails this share of its attempts, the cause is a shared one. */
const OUTAGE_SHARE = 0.75;
const MAX_RATES_PER_NODE = 128;
const MAX_RECOVERIES_PER_NODE = 8;
/** A value of `reviewAt`. A node is slowed for exactly as long as a review is scheduled. */
const NOT_SLOWED = 0;
/** A value of `pausedUntil`. */
const NOT_PAUSED = 0;

/** Called before a task is assigned. It changes no verdict, so the rest of a plan stays valid. */
export function recordStart(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  if (node.failureRates.length === 0 || !isJob(task.options)) return;
  if (isPaced(context.state, task, node))
    pause(context, node, findOutlier(node, task) as FailureRate);

  const decay = 1 - 1 / (WINDOW_STARTS + 2 * node.assigned.size);
  for (const rate of listCountingRates(node, describeWork(task))) {
    rate.starts = rate.starts * decay + 1;
    rate.failures *= decay;
    // This counts the peers' successes since the node's last start.
    rate.passedOver = 0;
    saveRate(context, node, rate);
  }
}

/** Called before a successful attempt ends. */
export function recordSuccess(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  // PERF: a cluster without recent failures has no rates.
  if (context.state.health.rates === 0 || !isJob(task.options)) return;

  const work = describeWork(task);
  informPeers(context, task, node, work);
  informPeers(context, task, node, MIXED_WORK);

  const outlierBefore = findOutlier(node, task);
  const ownRate = findRate(node, work);
  const beganAfterFault = ownRate !== undefined && task.status.epoch > ownRate.firstEpoch;
  if (beganAfterFault) recordRecovery(context, node, work);
  if (outlierBefore !== undefined && failsMost(outlierBefore)) {
    // An attempt that began before the failures does not show that they are over.
    if (!beganAfterFault) return;
    notifyScheduler(context, node);
  }

  for (const rate of listCountingRates(node, work)) countSuccess(context, task, node, rate);
  if (findOutlier(node, task) !== outlierBefore) rankAgain(context, node);
}

function countSuccess(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  rate: FailureRate,
): void {
  // `likelihood` is the probability of the current run of successes if the node were still broken.
  // Each failure resets it to 1.
  const successChance = Math.max(1 / WINDOW_STARTS, 1 - failedShare(rate));
  rate.likelihood *= successChance;
  const hasRecovered = failedShare(rate) < MIN_SHARE || rate.likelihood < MIN_LIKELIHOOD;
  if (hasRecovered) {
    removeRates(context, node, [rate]);
    return;
  }

  // If no peer has completed this work lately, the node's own share of failures gradually becomes
  // the standard against which the node is judged.
  if (rate.peerSucceededAt <= getComparisonStart(task))
    rate.peerShare += (failedShare(rate) - rate.peerShare) / (WINDOW_PEERS / 2);

  if (rate.isOutlier) judge(context, task, node, rate);
  // A success can shorten the current pause, but never extends it.
  if (rate.pausedUntil > 0) pause(context, node, rate, rate.pausedUntil);
  saveRate(context, node, rate);
}

/** Notes a success after failures, which can end the holds of queries/tasks/last-attempts.ts. */
function recordRecovery({ state }: ApplyContext, node: NodeEntry, work: string): void {
  const others = node.recoveries?.filter((recovery) => recovery.work !== work) ?? [];
  node.recoveries = [{ work, at: state.nowMs }, ...others].slice(0, MAX_RECOVERIES_PER_NODE);
}

/** Called before a failed attempt ends. Returns whether the node is to blame, not the task. */
export function recordFailure(context: ApplyContext, task: TaskEntry, node: NodeEntry): boolean {
  const { state } = context;
  if (!isJob(task.options) || !hasOtherNode(state, task, node)) return false;

  const outlierBefore = findOutlier(node, task);
  const wasPaced = isPaced(state, task, node);
  countFailureInRates(context, task, node, outlierBefore);

  if (findOutlier(node, task) !== outlierBefore) rankAgain(context, node);
  return wasPaced && isDegraded(outlierBefore);
}

/** Counts a failure in the rate of its own work, and usually in the mixed rate too. */
function countFailureInRates(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  outlierBefore: FailureRate | undefined,
): void {
  const work = describeWork(task);
  const ownRate = findRate(node, work) ?? addRate(context, task, node, work);
  if (ownRate === null) return;
  countFailure(context, task, node, ownRate);

  // Work that is an outlier by itself is left out of the mixed rate. But if the mixed verdict
  // covered this attempt, its failure must count there too, or the start would look like a success.
  const wasCoveredByMixed = outlierBefore?.work === MIXED_WORK;
  if (ownRate.isOutlier && !wasCoveredByMixed) return;

  const mixedRate = findRate(node, MIXED_WORK) ?? addRate(context, task, node, MIXED_WORK);
  if (mixedRate !== null) countFailure(context, task, node, mixedRate);
}

/** Ends the pauses, makes the reviews and removes the rates that are due. */
export function advanceRates(context: ApplyContext, node: NodeEntry): void {
  const { state } = context;
  const { nowMs } = state;
  for (const rate of node.failureRates) {
    if (rateDueAt(rate) > nowMs) continue;

    const pausedUntilBefore = rate.pausedUntil;
    if (isSlowed(rate) && rate.reviewAt <= nowMs) reviewSlowing(context, node, rate);
    if (!isSlowed(rate) || rate.pausedUntil <= nowMs) rate.pausedUntil = NOT_PAUSED;
    // The review and the pause are dealt with, so a rate that is still due has expired.
    if (rateDueAt(rate) <= nowMs) removeRates(context, node, [rate]);

    // PERF: a notification makes the scheduler look again at all tasks that this node has refused,
    // so notify only after a change. Being degradable counts as a change: a failure on such a node
    // costs no attempt, so tasks on their last attempt may now go there.
    const mayTakeMoreTasks =
      !isSlowed(rate) || rate.pausedUntil !== pausedUntilBefore || isDegradable(rate);
    if (mayTakeMoreTasks) notifyScheduler(context, node);
    else state.dirty.nodes.set(node.id, node);
  }
}

function reviewSlowing({ state }: ApplyContext, node: NodeEntry, rate: FailureRate): void {
  const staysSlowed = doPeersProgress(state, rate) || isSlowedForMixed(state, node);
  rate.reviewAt = staysSlowed ? state.nowMs + REVIEW_MS : NOT_SLOWED;
}

export function removeRates(
  context: ApplyContext,
  node: NodeEntry,
  removed = node.failureRates,
): void {
  if (removed.length === 0) return;
  const { health, dirty, recorder } = context.state;
  const wasOutlier = node.failureRates.some(({ isOutlier }) => isOutlier);

  node.failureRates = node.failureRates.filter((rate) => !removed.includes(rate));
  for (const rate of removed) health.remove(node, rate);

  dirty.nodes.set(node.id, node);
  if (wasOutlier) rankAgain(context, node);
  if (removed.some(isDegraded)) recorder.recordNode(node);
}

/**
 * The rates in which an attempt counts. If the node is an outlier for this work alone, the attempt
 * is left out of the mixed rate.
 */
function listCountingRates(node: NodeEntry, work: string): FailureRate[] {
  const own = findRate(node, work);
  if (own?.isOutlier) return [own];
  return [own, findRate(node, MIXED_WORK)].filter((rate) => rate !== undefined);
}

function countFailure(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  rate: FailureRate,
): void {
  const { state } = context;
  const { epoch } = task.status;

  const followsQuietTime = assignedAt(task) - rate.lastFailedAt > REVIEW_MS && !isSlowed(rate);
  const followsSuccess = rate.likelihood < 1 && !rate.isOutlier;
  const beginsNewFault = followsQuietTime || followsSuccess;
  if (beginsNewFault || epoch < rate.firstEpoch) rate.firstEpoch = epoch;

  rate.failures = Math.min(rate.starts, rate.failures + 1);
  rate.lastFailedAt = state.nowMs;
  rate.failedAfterMs = state.nowMs - assignedAt(task);
  rate.likelihood = 1;

  judge(context, task, node, rate);
  if (rate.isOutlier) {
    // The mixed verdict may now cover this kind of work, even if no verdict has changed. The cache
    // in queries/nodes/avoidance.ts judges a whole group of nodes by any one member, so a node in
    // the wrong group would make the replicas decide differently.
    regroupCandidate(state, node);
    escalate(context, task, node, rate);
  }
  saveRate(context, node, rate);
}

/** Slows or degrades an outlier that has just failed, if the evidence is sufficient. */
function escalate(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  rate: FailureRate,
): void {
  const { state } = context;
  // A task whose last attempt has waited in vain for a better node may simply have a bad input. Its
  // failure must not slow the node, or the other tasks with bad inputs would have to wait again.
  if (!isSlowed(rate) && hasWaitedOutHold(task)) return;
  if (!hasBetterNode(state, task, node)) return;

  const becomesSlowed =
    !isSlowed(rate) && (hasComparison(state, task, rate) || isSlowedForMixed(state, node));
  if (becomesSlowed) {
    rate.slowedAt = assignedAt(task);
    rate.reviewAt = state.nowMs + REVIEW_MS;
  }
  if (isSlowed(rate)) pause(context, node, rate);

  if (!rate.isDegraded && isConfirmed(rate, task)) {
    rate.isDegraded = true;
    rankAgain(context, node);
    state.recorder.recordNode(node);
  }
}

/**
 * Whether the node still fails after peers have completed newer tasks. That rules out an outage.
 */
const isConfirmed = (rate: FailureRate, task: TaskEntry): boolean =>
  isDegradable(rate) && assignedAt(task) >= rate.confirmedAt;

/** Decides whether the node is an outlier. The two thresholds keep the verdict from flapping. */
function judge(context: ApplyContext, task: TaskEntry, node: NodeEntry, rate: FailureRate): void {
  // The excess measures how clearly the node fails more often than its peers.
  const minExcess = rate.isOutlier ? EXCESS.stays : EXCESS.becomes;
  const isOutlier = getExcess(rate) >= minExcess;
  if (isOutlier === rate.isOutlier) return;
  // The last healthy node can fail tasks because of bad inputs. That must not make it an outlier,
  // which would rank it level with the broken nodes.
  if (isOutlier && failedShare(rate) < OUTAGE_SHARE && !hasHealthyPeer(context.state, task, node))
    return;

  if (rate.isDegraded) context.state.recorder.recordNode(node);
  Object.assign(rate, NO_VERDICT, { isOutlier });
  rankAgain(context, node);
}

const NO_VERDICT = {
  isOutlier: false,
  isDegraded: false,
  confirmedAt: 0,
  slowedAt: 0,
  reviewAt: 0,
  pausedUntil: 0,
};

/** Returns null if the state has no space for another rate. */
function addRate(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  work: string,
): FailureRate | null {
  const { state } = context;
  if (node.failureRates.length >= MAX_RATES_PER_NODE) {
    const stalest = node.failureRates.reduce((a, b) => (b.lastFailedAt < a.lastFailedAt ? b : a));
    removeRates(context, node, [stalest]);
  }
  if (checkNodeSpace(state, FAILURE_RATE_BYTES) !== null) return null;

  const rate: FailureRate = {
    work,
    starts: [...node.assigned.values()].filter((running) => countsFor(running, work)).length,
    failures: 0,
    firstEpoch: task.status.epoch,
    lastFailedAt: state.nowMs,
    failedAfterMs: 0,
    likelihood: 1,
    peerShare: 0,
    peerIntervalMs: 0,
    peerSuccesses: 0,
    peerSucceededAt: 0,
    passedOver: 0,
    ...NO_VERDICT,
  };

  node.failureRates = [...node.failureRates, rate];
  state.health.rates++;
  return rate;
}

/**
 * Closes a slowed node for the work until its next start is due, at the latest until `latestAt`.
 */
function pause(
  context: ApplyContext,
  node: NodeEntry,
  rate: FailureRate,
  latestAt = Number.POSITIVE_INFINITY,
): void {
  const { nowMs } = context.state;
  const pauseMs = getPauseMs(rate);
  rate.pausedUntil = Math.min(latestAt, nowMs + Math.max(1, Math.floor(pauseMs)));
  notifyScheduler(context, node);
}

/** Called when the node has become better or worse than others for some work. */
function rankAgain(context: ApplyContext, node: NodeEntry): void {
  regroupCandidate(context.state, node);
  notifyScheduler(context, node);
}

/** Marks the node for writing, and makes the scheduler look at the node again. */
function notifyScheduler(context: ApplyContext, node: NodeEntry): void {
  context.state.dirty.nodes.set(node.id, node);
  node.revision = context.index;
  context.state.queues.observer?.nodeChanged(node);
  context.placeable = true;
}

/*
 * Compares a failing node with its *peers*, the other nodes that do the same kind of work. If w3
 * fails every resize job while w1 and w2 complete theirs, w3 is probably broken. If no node gets
 * them done, the cause is more likely a bad input or an outage. circuit-breaker.ts explains the
 * rates, and draws the verdicts from this evidence.
 *
 * A *rate* holds one node's failures for one kind of work, or for several kinds (MIXED_WORK). A
 * node that fails clearly more than its peers is an *outlier*. It may then be *slowed*, and finally
 * *degraded*. Epochs rise with every assignment, so an attempt with an epoch above the rate's
 * `firstEpoch` has begun after the first failed attempt.
 */

import type { FailureRate } from '../../../model/node.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import { avoidsNode } from '../../queries/nodes/avoidance.ts';
import {
  describeWork,
  expectedShare,
  failedShare,
  findOutlier,
  findRate,
  isOfWork,
  isProven,
  isSlowed,
  MIXED_WORK,
} from '../../state/nodes/failure-rates.ts';
import type { ApplyContext, ClusterState, NodeEntry, TaskEntry } from '../../state/state.ts';

/** The figures of the peers cover about this many of their successes. */
export const WINDOW_PEERS = 16;

/** A node stays slowed for this long without a sign that its peers do better. */
export const REVIEW_MS = 30_000;

/** The same as REVIEW_MS, for a degraded node. */
const DEGRADED_REVIEW_MS = 300_000;

/** If this many attempts are doing well on peers, that is not considered a coincidence. */
const MIN_PEER_ATTEMPTS = 2;

/** A peer has few failures if the judged node fails more than this many times as often. */
const MIN_PEER_ADVANTAGE = 3;

export const assignedAt = ({ status }: TaskEntry): number =>
  status.attempts.at(-1)?.assignedAt ?? 0;

/** What peers have done after this time is recent enough to be compared with the task's attempt. */
export const getComparisonStart = (task: TaskEntry): number =>
  Math.max(0, assignedAt(task) - REVIEW_MS);

export const countsFor = (task: TaskEntry, work: string): boolean =>
  isJob(task.options) && (work === MIXED_WORK || describeWork(task) === work);

/**
 * Records a success on `peer` in the rates of other nodes that fail this work. Each peer is thus
 * weighted by its number of successes, so one broken node cannot make another look normal.
 */
export function informPeers(
  context: ApplyContext,
  task: TaskEntry,
  peer: NodeEntry,
  work: string,
): void {
  const { health, nowMs } = context.state;
  for (const { node, rate } of health.sample(work, task.status.epoch)) {
    if (node === peer || !isOfWork(node, rate, task)) continue;

    const ranMs = nowMs - assignedAt(task);
    addToPeerAverages(rate, peer, work, ranMs);
    // This counts the peers' successes since the failing node last started such a task.
    rate.passedOver++;

    const isPeerHealthy = findOutlier(peer, task) === undefined;
    if (isPeerHealthy) {
      rate.peerSucceededAt = nowMs;
      // The backlog is the work that began before the failures, or has failed on that node.
      const isOfBacklog = task.status.epoch < rate.firstEpoch || avoidsNode(task, node);
      if (isOfBacklog) rate.backlogProgress = { at: nowMs, ranMs };
      // A peer has completed work that began after the failures, so they are no general outage.
      if (rate.isOutlier && task.status.epoch > rate.firstEpoch) rate.confirmedAt ||= nowMs;
    }
    saveRate(context, node, rate);
  }
}

/** Adds a success to the moving averages of how often the peers fail, and how often they start. */
function addToPeerAverages(rate: FailureRate, peer: NodeEntry, work: string, ranMs: number): void {
  rate.peerSuccesses++;
  const weight = 1 / Math.min(WINDOW_PEERS, rate.peerSuccesses);
  const running = peer.assigned.size;
  const share = expectedShare(findRate(peer, work), running - 1, ranMs);
  rate.peerShare += weight * (share - rate.peerShare);
  rate.peerIntervalMs += weight * (ranMs / running - rate.peerIntervalMs);
}

/**
 * Whether a peer has lately started or completed the work. If no peer has, slowing the node would
 * be pointless, because there would be nothing to compare it with.
 */
export function hasComparison(state: ClusterState, task: TaskEntry, rate: FailureRate): boolean {
  const since = getComparisonStart(task);
  if (rate.peerSucceededAt > since) return true;
  return doPeersRun(state, rate, (peerTask) => assignedAt(peerTask) > since);
}

/**
 * Whether the peers are getting the work done. Either they have completed such work lately, or,
 * since tasks may be long, they still run attempts that began after the first failed attempt here.
 *
 * Until a peer has succeeded, an attempt counts only if it began alongside the failed attempts, on
 * a peer with few failures. If bad inputs were the cause, such attempts would have failed too.
 */
export function doPeersProgress(state: ClusterState, rate: FailureRate): boolean {
  const isNewAttemptWithBacklog = ({ status, schedulingClass }: TaskEntry): boolean => {
    const { counts } = rate.work === MIXED_WORK ? state : schedulingClass.queueEntry;
    const hasBacklog = counts.pending > 0;
    return hasBacklog && status.epoch > rate.firstEpoch;
  };

  const hasPeerSucceeded = isProven(rate);
  if (hasPeerSucceeded) {
    const recentMs = rate.isDegraded ? DEGRADED_REVIEW_MS : REVIEW_MS;
    return (
      state.nowMs - rate.peerSucceededAt < recentMs ||
      doPeersRun(state, rate, isNewAttemptWithBacklog)
    );
  }

  const outlastsFailures = (task: TaskEntry, peer: NodeEntry): boolean =>
    isNewAttemptWithBacklog(task) &&
    assignedAt(task) <= rate.slowedAt &&
    failedShare(findRate(peer, rate.work)) < failedShare(rate) / MIN_PEER_ADVANTAGE;
  return doPeersRun(state, rate, outlastsFailures, MIN_PEER_ATTEMPTS);
}

/**
 * If a node fails many kinds of work, its peers may run too few attempts of each kind for a
 * comparison. The evidence of the mixed rate therefore also justifies slowing each single kind.
 */
export function isSlowedForMixed(state: ClusterState, node: NodeEntry): boolean {
  const mixed = findRate(node, MIXED_WORK);
  return mixed !== undefined && isSlowed(mixed) && doPeersProgress(state, mixed);
}

/**
 * Whether the nodes that are not outliers run at least `count` attempts of the work that pass
 * `test`.
 * PERF: may visit all running attempts, but only when the verdict `slowed` begins or is reviewed.
 */
function doPeersRun(
  { nodes }: ClusterState,
  { work }: FailureRate,
  test: (task: TaskEntry, peer: NodeEntry) => boolean,
  count = 1,
): boolean {
  let found = 0;
  for (const peer of nodes.values()) {
    if (peer.assigned.size === 0 || findRate(peer, work)?.isOutlier) continue;
    for (const task of peer.assigned.values()) {
      if (test(task, peer) && countsFor(task, work)) found++;
      if (found === count) return true;
    }
  }
  return false;
}

/** Marks the node for writing and updates the health index. Unlike markNode, records no event. */
export function saveRate({ state }: ApplyContext, node: NodeEntry, rate: FailureRate): void {
  state.health.updateRate(node, rate);
  state.dirty.nodes.set(node.id, node);
}

/*
 * Finds the nodes that fail work which other nodes complete. Suppose that one node's disk is full.
 * Its tasks fail at once, so it always has free slots, and would attract most of the backlog.
 *
 * Each node has a FailureRate for each kind of work that has failed there. The rate is compared
 * with the node's *peers*, which are the other nodes that run the same work. A node can be:
 *
 * - An *outlier*: The node fails more often than chance can explain.
 * - *Slowed*: The outlier must pause between two starts of that work.
 * - *Degraded*: The outlier has kept failing while its peers succeeded, which raises an alert.
 *
 * This file has the arithmetic and the indexes, and commands/nodes/circuit-breaker.ts changes the
 * rates.
 */

import type { FailureRate } from '../../../model/node.ts';
import { queueOf } from '../../../model/queue.ts';
import { type Attempt, NO_DEVICES } from '../../../model/task.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { NodeEntry, Requirements } from '../entries.ts';

/** The rate that pools all kinds of work with too few failures for a verdict of their own. */
export const MIXED_WORK = 'mixed work';
/** One task is compared with at most this many nodes, which bounds the records that it changes. */
const SAMPLE_SIZE = 4;

/** The kind of work that a failure rate is about, such as `handler resize with gpu`. */
export function describeWork(requirements: Requirements): string {
  const { run } = requirements;
  const { devices } = requirements.options;
  const runs = run.type === 'exec' ? 'programs' : 'containers';
  const work =
    run.type === 'handler' ? `handler ${run.name}` : `${runs} of queue ${queueOf(requirements)}`;
  if (devices === NO_DEVICES) return work;

  const [deviceKind] = Object.keys(devices);
  return deviceKind === undefined ? work : `${work} with ${deviceKind}`;
}

export const findRate = ({ failureRates }: NodeEntry, work: string): FailureRate | undefined =>
  failureRates.find((rate) => rate.work === work);

/**
 * Whether a verdict on this rate applies to the task. The mixed rate covers a kind of work only if
 * that work has not succeeded on the node since it last failed there.
 */
export function isOfWork(node: NodeEntry, { work }: FailureRate, task: Requirements): boolean {
  if (!isJob(task.options)) return false;
  if (work !== MIXED_WORK) return work === describeWork(task);

  const own = findRate(node, describeWork(task));
  return own !== undefined && hasNoSuccessSinceFailure(own);
}

/** `likelihood` is the probability of the successes since the last failure, so it is 1 for none. */
export const hasNoSuccessSinceFailure = ({ likelihood }: FailureRate): boolean => likelihood === 1;

/** The rate that makes the node an outlier for such tasks, or undefined if it is not an outlier. */
export function findOutlier(node: NodeEntry, task: Requirements): FailureRate | undefined {
  if (node.failureRates.length === 0 || !isJob(task.options)) return undefined;
  const own = findRate(node, describeWork(task));
  if (own === undefined) return undefined;
  if (own.isOutlier) return own;

  const mixed = findRate(node, MIXED_WORK);
  return mixed?.isOutlier && isOfWork(node, mixed, task) ? mixed : undefined;
}

export const isFailure = ({ outcome }: Attempt): boolean =>
  outcome === 'failed' || outcome === 'timedOut' || outcome === 'rejected';

/*
 * The arithmetic of outlier detection (docs/decisions/tasks.md#attempts). It uses only operations
 * that IEEE 754 defines exactly, so all managers get the same results.
 */

/** Fewer failures than this say nothing about a node. */
const MIN_FAILURES = 3;
/** The longest pause between starts until another node has succeeded with the work. */
const MAX_UNPROVEN_PAUSE_MS = 5000;
/** Without such a success, the pauses end after this time. */
const MAX_UNPROVEN_MS = 60_000;
/** The longest pause until the node is degraded, since chance or an outage may have slowed it. */
const MAX_UNCONFIRMED_PAUSE_MS = 45_000;
const MAX_PAUSE_MS = 180_000;
/** A node is degraded only by comparison with at least this many successes. */
const MIN_PEER_SUCCESSES = 8;
/** The values of `getExcess` at which a node becomes an outlier, stays one, and is degraded. */
export const EXCESS = { becomes: 1, stays: 0.6, degraded: 1.4 };
/** An outlier is forgotten once its work has not been seen for this long. */
const EXPIRY_MS = 3_600_000;

/**
 * The share of attempts that have failed, from 0 to 1. A running attempt counts as good, because
 * failures tend to end sooner than successes.
 */
export const failedShare = (rate: FailureRate | undefined): number =>
  rate === undefined ? 0 : Math.min(1, rate.failures / rate.starts);

export const failsMost = (rate: FailureRate): boolean => failedShare(rate) > 0.5;

/**
 * The share of failures, leaving out those of the `running` attempts that may still fail. `ranMs`
 * is how long a success takes. If attempts fail late, `failedShare` would make a busy node, with
 * many undecided attempts, look better than a slowed node.
 */
export function expectedShare(
  rate: FailureRate | undefined,
  running: number,
  ranMs: number,
): number {
  if (rate === undefined) return 0;
  const undecided = running * Math.min(1, rate.failedAfterMs / Math.max(1, ranMs));
  return Math.min(1, rate.failures / Math.max(rate.starts / 2, rate.starts - undecided));
}

/**
 * How many more failures the node has had than its peers would have had with as many starts. The
 * result is divided by the margin that chance can explain, so a value above 1 is significant.
 */
export function getExcess(rate: FailureRate): number {
  const { starts, peerShare } = rate;
  // The margin is two standard deviations of a binomial distribution, plus a tolerance of a few
  // failures and a tenth of the starts. The tolerance shrinks as the peers themselves fail more.
  const deviation = Math.sqrt(starts * peerShare * (1 - peerShare));
  const margin = (1 - peerShare) * (MIN_FAILURES + starts / 10) + 2 * deviation;
  return (starts * (failedShare(rate) - peerShare)) / Math.max(1, margin);
}

/**
 * `reviewAt` is when a slowdown ends unless the peers make progress, and is 0 without a slowdown.
 */
export const isSlowed = (rate: FailureRate | undefined): boolean =>
  rate !== undefined && rate.reviewAt > 0;

export const isDegraded = (rate: FailureRate | undefined): boolean => rate?.isDegraded === true;

/** Whether the failure of an attempt that starts now would degrade the node. */
export const isDegradable = (rate: FailureRate): boolean =>
  // A peer has completed an attempt that began after the node's failures did.
  rate.confirmedAt > 0 &&
  rate.peerSuccesses >= MIN_PEER_SUCCESSES &&
  getExcess(rate) >= EXCESS.degraded;

/** Whether a peer has succeeded with the work since the node was slowed. */
export const isProven = (rate: FailureRate): boolean => rate.peerSucceededAt > rate.slowedAt;

/** The time between two starts on a slowed node. */
export function getPauseMs(rate: FailureRate): number {
  const share = failedShare(rate);
  const faultMs = rate.lastFailedAt - rate.slowedAt;
  return isProven(rate)
    ? getProvenPauseMs(rate, share, faultMs)
    : getUnprovenPauseMs(rate, share, faultMs);
}

function getUnprovenPauseMs(rate: FailureRate, share: number, faultMs: number): number {
  // The work itself may be broken, so the pauses end after a while. A degraded node is excepted,
  // because a failure there costs no attempt, and would be repeated forever without a pause.
  if (faultMs > MAX_UNPROVEN_MS && !rate.isDegraded) return 0;
  // The sixth power keeps the pause short unless nearly all attempts fail.
  const cube = share * share * share;
  return MAX_UNPROVEN_PAUSE_MS * cube * cube;
}

/** The pause follows the peers' pace, and grows the more the node fails. */
function getProvenPauseMs(rate: FailureRate, share: number, faultMs: number): number {
  // How many times as likely an attempt is to succeed on a peer as on this node.
  const ratio = (1 - rate.peerShare) / Math.max(0.001, 1 - share);
  const pauseMs = Math.min(
    rate.peerIntervalMs * Math.max(1, (ratio * ratio) / 2),
    // A brief fault must not cause a long pause.
    Math.max(MAX_UNPROVEN_PAUSE_MS, faultMs),
    rate.isDegraded ? MAX_PAUSE_MS : MAX_UNCONFIRMED_PAUSE_MS,
  );
  // Unexpected successes point to a repair. So the pause shrinks once the successes since the last
  // failure have a probability below a quarter.
  return pauseMs * Math.min(1, 4 * rate.likelihood);
}

/** When time alone next changes the record: a pause ends, a review is due, or it expires. */
export function rateDueAt(rate: FailureRate): ClusterTime {
  if (!rate.isOutlier) return Number.POSITIVE_INFINITY;
  if (isSlowed(rate)) return Math.min(rate.pausedUntil || rate.reviewAt, rate.reviewAt);
  return Math.max(rate.lastFailedAt, rate.peerSucceededAt) + EXPIRY_MS;
}

/** The ready nodes that are suitable for some tasks, grouped by their health and variant. */
export interface Candidates {
  readonly requirements: Requirements;
  readonly groups: Map<string, Set<NodeEntry>>;
}

interface NodeRate {
  readonly node: NodeEntry;
  readonly rate: FailureRate;
}

/** Indexes over the nodes' failure rates and drain deadlines. All follow from the node records. */
export class NodeHealth {
  readonly outliers = new Map<FailureRate, NodeEntry>();
  /** A cache for avoidance.ts, by requirements. It is cleared whenever a node changes. */
  readonly candidates = new Map<string, Candidates>();
  /** No rate or drain deadline is due before this time. */
  dueAt: ClusterTime = Number.POSITIVE_INFINITY;
  /** The number of failure rates of all nodes. */
  rates = 0;
  /** The rates with enough failures to be compared. */
  readonly #compared = new Set<FailureRate>();
  /** The same by kind of work, sorted by node id so that a restart keeps the order. */
  readonly #byWork = new Map<string, NodeRate[]>();

  /**
   * Up to SAMPLE_SIZE of the nodes that fail this work. Callers pass the epoch of an attempt as
   * `turn`, so that different attempts reach all of those nodes.
   */
  sample(work: string, turn: number): readonly NodeRate[] {
    const rates = this.#byWork.get(work) ?? [];
    if (rates.length <= SAMPLE_SIZE) return rates;
    // The turn is scrambled, because the epochs of one node are often evenly spaced.
    const first = Math.imul(turn, 0x9e3779b1) >>> 8;
    return Array.from(
      { length: SAMPLE_SIZE },
      (_, i) => rates[(first + i) % rates.length] as NodeRate,
    );
  }

  /** Updates the indexes from the node's failure rates and drain deadline. */
  update(node: NodeEntry): void {
    for (const rate of node.failureRates) this.updateRate(node, rate);
    if (node.drainDeadline > 0) this.dueAt = Math.min(this.dueAt, node.drainDeadline);
  }

  updateRate(node: NodeEntry, rate: FailureRate): void {
    if (rate.isOutlier) this.outliers.set(rate, node);
    else this.outliers.delete(rate);
    // Older failures weigh less, so MIN_FAILURES failures add up to a little less than that number.
    this.#setCompared(node, rate, rate.isOutlier || rate.failures > MIN_FAILURES - 1);
    this.dueAt = Math.min(this.dueAt, rateDueAt(rate));
  }

  remove(node: NodeEntry, rate: FailureRate): void {
    this.rates--;
    this.outliers.delete(rate);
    this.#setCompared(node, rate, false);
  }

  #setCompared(node: NodeEntry, rate: FailureRate, isCompared: boolean): void {
    if (this.#compared.has(rate) === isCompared) return;

    const rates = (this.#byWork.get(rate.work) ?? []).filter((other) => other.rate !== rate);
    if (isCompared) {
      this.#compared.add(rate);
      const position = rates.findLastIndex((other) => other.node.id < node.id) + 1;
      rates.splice(position, 0, { node, rate });
    } else this.#compared.delete(rate);

    if (rates.length > 0) this.#byWork.set(rate.work, rates);
    else this.#byWork.delete(rate.work);
  }
}

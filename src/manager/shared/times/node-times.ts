/*
 * Finds the nodes that run a handler much more slowly than the other nodes do. Suppose that `resize`
 * takes 2 s on the node w3, and 100 ms everywhere else. w3 completes few of these tasks, so the
 * percentiles of the whole queue hardly change.
 *
 * So each node keeps a few of its latest run times for each handler, and is compared with a
 * *typical* other node, which is the median one. A single very fast machine therefore does not make
 * all other nodes look slow. Only successes count, because a failure can be quick or a timeout.
 *
 * The result only informs people.
 */

import type { NodeId } from '../../../model/ids.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { HandlerRunTime } from '../../../protocol/schemas/task-times.ts';
import { RecentPeriods } from './recent-periods.ts';

/** A period has room for this many pairs of a handler and a node. Each takes about 300 bytes. */
export const MAX_PAIRS = 10_000;
/** With more samples, a node that has turned slow would need many of its slow runs to be marked. */
const MAX_SAMPLES = 10;
/** PERF: 10,000 pairs take tens of milliseconds to compare, so that result is reused for 5 s. */
const REUSE_MS_PER_PAIR = 0.5;

/** The node needs this many runs to be called slow, and so do the other nodes together. */
const MIN_RUNS = 5;
const SLOW_FACTOR = 3;
/** A difference of a few milliseconds is noise, even if it is a large factor. */
const MIN_DIFFERENCE_MS = 20;

interface Runs {
  count: number;
  /** The latest run times, oldest first. */
  readonly samples: number[];
}

interface Period {
  readonly byHandler: Map<string, Map<NodeId, Runs>>;
  pairs: number;
}

type IsAlive = (nodeId: NodeId) => boolean;

/** The recent run times of each handler on each node. */
export class NodeTimes {
  readonly #periods = new RecentPeriods((): Period => ({ byHandler: new Map(), pairs: 0 }));
  #comparisons = new Map<NodeId, HandlerRunTime[]>();
  #reuseUntil = Number.NEGATIVE_INFINITY;

  addSuccess(nodeId: NodeId, handler: string, ranMs: number, nowMs: ClusterTime): void {
    const period = this.#periods.getCurrent(nowMs);
    const runs = period.byHandler.get(handler)?.get(nodeId) ?? addPair(period, handler, nodeId);
    if (runs === null) return;
    if (runs.samples.length === MAX_SAMPLES) runs.samples.shift();
    runs.samples.push(ranMs);
    runs.count++;
  }

  /** The node's handlers, each compared with the other living nodes. Slow handlers come first. */
  compare(nodeId: NodeId, nowMs: ClusterTime, isAlive: IsAlive): readonly HandlerRunTime[] {
    if (nowMs >= this.#reuseUntil) {
      const periods = this.#periods.list(nowMs);
      this.#comparisons = compareAll(periods, isAlive);
      const pairs = Math.max(0, ...periods.map((period) => period.pairs));
      this.#reuseUntil = nowMs + Math.max(1, pairs * REUSE_MS_PER_PAIR);
    }
    return this.#comparisons.get(nodeId) ?? [];
  }
}

/** Returns null if the period is full. */
function addPair(period: Period, handler: string, nodeId: NodeId): Runs | null {
  if (period.pairs >= MAX_PAIRS) return null;
  period.pairs++;

  const runs = { count: 0, samples: [] };
  period.byHandler.getOrInsertComputed(handler, () => new Map()).set(nodeId, runs);
  return runs;
}

function compareAll(periods: readonly Period[], isAlive: IsAlive): Map<NodeId, HandlerRunTime[]> {
  const handlers = new Set(periods.flatMap(({ byHandler }) => [...byHandler.keys()]));
  const byNode = new Map<NodeId, HandlerRunTime[]>();
  for (const handler of [...handlers].sort()) {
    const living = [...joinPeriods(periods, handler)].filter(([nodeId]) => isAlive(nodeId));
    const nodes = living.map(([nodeId, runs]) => summarizeNode(nodeId, runs));
    for (const [nodeId, runTime] of compareNodes(handler, nodes)) {
      const runTimes = byNode.getOrInsertComputed(nodeId, () => []);
      if (runTime.isSlow) runTimes.unshift(runTime);
      else runTimes.push(runTime);
    }
  }
  return byNode;
}

/** Each node's runs of the handler, with one entry for each period in which the node has any. */
function joinPeriods(periods: readonly Period[], handler: string): Map<NodeId, Runs[]> {
  const joined = new Map<NodeId, Runs[]>();
  for (const { byHandler } of periods) {
    for (const [nodeId, runs] of byHandler.get(handler) ?? [])
      joined.getOrInsertComputed(nodeId, () => []).push(runs);
  }
  return joined;
}

/** PERF: sorting one reused typed array is much faster than 10,000 sorts with a comparator. */
const sortBuffer = new Float64Array(MAX_SAMPLES);

function summarizeNode(nodeId: NodeId, runsByPeriod: readonly Runs[]) {
  let count = 0;
  let samples = 0;
  for (const runs of runsByPeriod) {
    count += runs.count;
    // Newer samples overwrite the oldest ones.
    for (const ranMs of runs.samples) sortBuffer[samples++ % MAX_SAMPLES] = ranMs;
  }

  const sorted = sortBuffer.subarray(0, samples).sort();
  const percentile = (share: number) => sorted[Math.ceil(share * sorted.length) - 1] ?? 0;
  return {
    nodeId,
    count,
    p20Ms: percentile(0.2),
    medianMs: percentile(0.5),
    p80Ms: percentile(0.8),
  };
}

const ascending = (a: number, b: number): number => a - b;

function* compareNodes(
  handler: string,
  nodes: readonly ReturnType<typeof summarizeNode>[],
): Iterable<[NodeId, HandlerRunTime]> {
  const medians = nodes.map(({ medianMs }) => medianMs).sort(ascending);
  const p80s = nodes.map(({ p80Ms }) => p80Ms).sort(ascending);
  const totalCount = nodes.reduce((sum, { count }) => sum + count, 0);

  for (const { nodeId, count, p20Ms, medianMs, p80Ms } of nodes) {
    // If the other nodes have two medians in the middle, people are shown the lower one, which is
    // what a healthy node achieves. To be marked as slow, the node must exceed even the higher one.
    const peerMedianMs = findTypicalOther(medians, medianMs, Math.floor);
    const higherMs = findTypicalOther(medians, medianMs, Math.ceil) ?? medianMs;
    const isMuchSlower = medianMs >= Math.max(SLOW_FACTOR * higherMs, higherMs + MIN_DIFFERENCE_MS);
    const hasEnoughRuns = count >= MIN_RUNS && totalCount - count >= MIN_RUNS;
    // If a handler has both small and large inputs, medians can differ widely by chance. So even the
    // node's quick runs must be slower than the slow runs of the other nodes.
    const isConsistent = p20Ms > (findTypicalOther(p80s, p80Ms, Math.ceil) ?? p20Ms);

    const isSlow = hasEnoughRuns && isMuchSlower && isConsistent;
    yield [nodeId, { handler, count, medianMs, peerMedianMs, isSlow }];
  }
}

/**
 * The median of `sorted` without one occurrence of `own`, or null if nothing else is left. `round`
 * chooses between two values in the middle.
 */
function findTypicalOther(
  sorted: readonly number[],
  own: number,
  round: (index: number) => number,
): number | null {
  const others = sorted.length - 1;
  if (others === 0) return null;

  const middle = round((others - 1) / 2);
  const isOwnAbove = own > (sorted[middle] ?? own);
  return sorted[isOwnAbove ? middle : middle + 1] ?? null;
}

import { type Attempt, type FailureStreak, NO_DEVICES, type Task } from '../../model/model.js';
import { queueOf } from '../../model/queue.js';
import type { ClusterTime } from '../../model/time.js';
import type { NodeEntry, Requirements } from './entries.js';
import { isJob } from '../../model/kind.js';

/** The kind of work of the streak that counts all failures of a node. */
export const ALL_WORK = 'all work';
const MAX_COMPARED_SUSPECTS = 16;
const MAX_SPARE_WAIT_MS = 30_000;
const MIN_LAST_WAIT_MS = 60_000;
export const LONG_DELAY_MS = 900_000;
const NO_STREAKS: readonly FailureStreak[] = [];

/** The kind of work that a streak is about, such as `handler resize with gpu`. */
export function describeWork(requirements: Requirements): string {
  const { run } = requirements;
  const { devices } = requirements.options;
  const work =
    run.type === 'handler'
      ? `handler ${run.name}`
      : `${run.type === 'exec' ? 'programs' : 'containers'} of queue ${queueOf(requirements)}`;
  return devices === NO_DEVICES ? work : [work, ...Object.keys(devices).slice(0, 1)].join(' with ');
}

export const findStreak = ({ streaks }: NodeEntry, work: string): FailureStreak | undefined =>
  streaks.find((streak) => streak.work === work);

/** The streaks that an outcome of such a task on the node belongs to. */
export function findStreaks(node: NodeEntry, task: Requirements): readonly FailureStreak[] {
  if (node.streaks.length === 0 || !isJob(task.options)) return NO_STREAKS;
  const work = describeWork(task);
  return node.streaks.filter((streak) => streak.work === work || streak.work === ALL_WORK);
}

/** The streaks that let the node take such tasks only as probes. */
export function findTripped(node: NodeEntry, task: Requirements): readonly FailureStreak[] {
  const streaks = findStreaks(node, task);
  return streaks.some(isSuspect) && !node.goodWork.includes(describeWork(task))
    ? streaks.filter(isSuspect)
    : NO_STREAKS;
}

/** Whether the task is one of those that have failed in this streak of the node. */
export const hasFailedIn = ({ firstEpoch }: FailureStreak, task: Task, node: NodeEntry): boolean =>
  task.status.attempts.some(
    (each) => each.nodeId === node.id && each.epoch >= firstEpoch && isFailure(each),
  );

export const isFailure = ({ outcome }: Attempt): boolean =>
  outcome === 'failed' || outcome === 'timedOut' || outcome === 'rejected';

/** Whether the streak has tripped the breaker. That proves nothing against the node yet. */
export const isSuspect = (streak: FailureStreak | undefined): boolean =>
  streak !== undefined && streak.delayMs > 0;

export const isDegraded = (streak: FailureStreak | undefined): boolean =>
  streak !== undefined && streak.degradedAt > 0;

/** The more a failure costs a task, the longer it waits before it may be a probe. */
const PROBE_WAITS = {
  spareAttempts: (delayMs: number) => Math.min(delayMs, MAX_SPARE_WAIT_MS),
  singleAttempt: (delayMs: number) => delayMs,
  lastAttempt: (delayMs: number) =>
    Math.max(Math.min(8 * delayMs, LONG_DELAY_MS), MIN_LAST_WAIT_MS, delayMs),
};
type ProbeCost = keyof typeof PROBE_WAITS;

/**
 * The waits before a probe, for work that has failed on the node, for other work, and for other work
 * that runs elsewhere. Each gets its probe before the former, and the last two wait only for the
 * number of kinds that have failed. Otherwise a few bad handlers would keep the node from good ones.
 */
export function getProbeWaits({ delayMs, kinds }: FailureStreak, cost: ProbeCost): number[] {
  const getWait = PROBE_WAITS[cost];
  const untriedMs = getWait(Math.min(delayMs, 2 ** kinds));
  const all = [getWait(delayMs), Math.floor(0.875 * untriedMs), Math.floor(0.75 * untriedMs)];
  return kinds > 1 ? all : all.fill(getWait(delayMs));
}

/** All waits after which the node admits more tasks. */
export const getAllProbeWaits = (streak: FailureStreak): number[] =>
  (Object.keys(PROBE_WAITS) as ProbeCost[]).flatMap((cost) => getProbeWaits(streak, cost));

/** A streak ends after an hour without a failure or probe, or after four delays if that is longer. */
export const streakEndsAt = ({ lastFailedAt, lastProbeAt, delayMs }: FailureStreak): ClusterTime =>
  Math.max(lastFailedAt, lastProbeAt) + 4 * Math.max(LONG_DELAY_MS, delayMs);

/** When time alone changes the streak next. */
export function streakDueAt(streak: FailureStreak): ClusterTime {
  if (!isSuspect(streak)) return Number.POSITIVE_INFINITY;
  const waitMs = Math.min(...getAllProbeWaits(streak).filter((ms) => ms > streak.waitedMs));
  return Math.min(streak.lastProbeAt + waitMs, streakEndsAt(streak));
}

/** The ready nodes that are suitable for some tasks, grouped by their health and variant. */
export interface Candidates {
  readonly requirements: Requirements;
  readonly groups: Map<string, Set<NodeEntry>>;
}

/** Indexes over the nodes' streaks and drain deadlines. All of it follows from the node records. */
export class NodeHealth {
  /** By kind of work. */
  readonly suspects = new Map<string, Map<NodeEntry, FailureStreak>>();
  /** A cache for avoid.ts, by requirements. It is cleared whenever a node changes. */
  readonly candidates = new Map<string, Candidates>();
  /** No streak or drain deadline is due before this time. */
  dueAt: ClusterTime = Number.POSITIVE_INFINITY;
  /** The number of streaks of all nodes. */
  streaks = 0;

  /** The suspects for such tasks, unless there are too many to look at for each task. */
  findSuspects(task: Requirements): [NodeEntry, FailureStreak][] {
    if (this.suspects.size === 0 || !isJob(task.options)) return [];
    return [describeWork(task), ALL_WORK].flatMap((work) => {
      const nodes = this.suspects.get(work);
      return nodes === undefined || nodes.size > MAX_COMPARED_SUSPECTS ? [] : [...nodes];
    });
  }

  /** Reads a node again. `before` is its list of streaks at the last call. */
  update(node: NodeEntry, before = node.streaks): void {
    this.streaks += node.streaks.length - before.length;
    for (const streak of before) {
      if (node.streaks.includes(streak)) continue;
      const nodes = this.suspects.get(streak.work);
      if (nodes?.delete(node) === true && nodes.size === 0) this.suspects.delete(streak.work);
    }
    for (const streak of node.streaks) {
      if (!isSuspect(streak)) continue;
      const nodes = this.suspects.get(streak.work) ?? new Map();
      this.suspects.set(streak.work, nodes.set(node, streak));
      this.dueAt = Math.min(this.dueAt, streakDueAt(streak));
    }
    if (node.drainDeadline > 0) this.dueAt = Math.min(this.dueAt, node.drainDeadline);
  }
}

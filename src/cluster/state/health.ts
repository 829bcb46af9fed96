import { type FailureStreak, NO_DEVICES } from '../../model/model.js';
import { queueOf } from '../../model/queue.js';
import type { ClusterTime } from '../../model/time.js';
import type { NodeEntry, Requirements } from './entries.js';
import { isJob } from '../../model/kind.js';

/** A node that fails this many tasks in a row is a suspect: retries wait for other nodes. */
const SUSPECT_TASKS = 3;
/**
 * Once this many of a node's failed tasks have succeeded elsewhere, a failure on that node no
 * longer uses up a task's last attempt.
 */
export const MIN_CONFIRMED = 3;
const MIN_PROBE_INTERVAL_MS = 1000;
const MAX_PROBE_INTERVAL_MS = 30_000;
/** After this long without a failure, even a task's last attempt may be a probe. */
export const QUIET_MS = 60_000;
/** A streak ends after this long without a failure. */
export const STREAK_TTL_MS = 3_600_000;

/**
 * The kind of work for which a node can be degraded, such as `handler resize with gpu`. Only jobs
 * begin a streak, so the work of an instance matches none.
 */
export function describeWork(requirements: Requirements): string {
  if (!isJob(requirements.options)) return requirements.options.kind;
  const { run } = requirements;
  const { devices } = requirements.options;
  const work =
    run.type === 'handler'
      ? `handler ${run.name}`
      : `${run.type === 'exec' ? 'programs' : 'containers'} of queue ${queueOf(requirements)}`;
  return devices === NO_DEVICES ? work : [work, ...Object.keys(devices).slice(0, 1)].join(' with ');
}

export function findStreak(
  { streaks }: NodeEntry,
  requirements: Requirements,
): FailureStreak | undefined {
  if (streaks.length === 0) return undefined;
  const work = describeWork(requirements);
  return streaks.find((streak) => streak.work === work);
}

export const isSuspect = (streak: FailureStreak | undefined): boolean =>
  streak !== undefined && streak.tasks >= SUSPECT_TASKS;

export const isDegraded = (streak: FailureStreak | undefined): boolean =>
  streak !== undefined && streak.degradedAt > 0;

/** When time alone changes the streak next. Probes get rarer as it grows older. */
export function streakDueAt(streak: FailureStreak): ClusterTime {
  const { probe, lastProbeAt, firstFailedAt, lastFailedAt } = streak;
  if (!isSuspect(streak)) return Number.POSITIVE_INFINITY;
  if (probe !== 'none') return lastFailedAt + (probe === 'spare' ? QUIET_MS : STREAK_TTL_MS);
  const intervalMs = Math.max(
    MIN_PROBE_INTERVAL_MS,
    Math.floor((lastFailedAt - firstFailedAt) / 4),
  );
  return lastProbeAt + Math.min(intervalMs, MAX_PROBE_INTERVAL_MS);
}

/** Indexes over the nodes' streaks and drain deadlines. All of it follows from the node records. */
export class NodeHealth {
  /** By kind of work. */
  readonly suspects = new Map<string, Map<NodeEntry, FailureStreak>>();
  /** A cache for avoid.ts. It is cleared whenever a node changes. */
  readonly candidates = new Map<string, readonly (readonly NodeEntry[])[]>();
  /** No streak or drain deadline is due before this time. */
  dueAt: ClusterTime = Number.POSITIVE_INFINITY;
  /** The number of streaks of all nodes. */
  streaks = 0;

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
      this.suspects.set(
        streak.work,
        (this.suspects.get(streak.work) ?? new Map()).set(node, streak),
      );
      this.dueAt = Math.min(this.dueAt, streakDueAt(streak));
    }
    if (node.drainDeadline > 0) this.dueAt = Math.min(this.dueAt, node.drainDeadline);
  }
}

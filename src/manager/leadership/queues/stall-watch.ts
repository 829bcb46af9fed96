import type { NodeEntry, TaskEntry } from '../../../cluster/state/entries.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import type { RecordLookup } from '../../../cluster/state/tasks/finished.ts';
import { downtimeSince } from '../../../model/dates.ts';
import { taskId } from '../../../model/ids.ts';
import { isStuck } from '../../../model/tasks/attempts.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import type { AttemptUsage } from '../../../model/tasks/usage.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { findStalls, type Stall } from './stalls.ts';
import { UsualDurations } from './usual-durations.ts';

/** An attempt is *quiet* while it shows no progress. It is never hung before this time. */
const MIN_QUIET_MS = 30 * 60_000;
/** A hung attempt must also have been quiet for this many times its queue's usual duration. */
const USUAL_DURATION_FACTOR = 3;
/** For a program whose use of CPU cannot be measured, in a queue without any known success. */
const UNMEASURED_QUIET_MS = 6 * 3_600_000;
/** One per cent of a core. The timers of an idle runtime use less than that. */
const MIN_BUSY_CPU_MILLIS = 10;
/** PERF: the notifier, the dashboard and Prometheus share the result of a search for this long. */
const SEARCH_INTERVAL_MS = 4000;
/** PERF: a search costs more in a large cluster, so 1,000 nodes are searched only every 30 s. */
const SEARCH_INTERVAL_MS_PER_NODE = 30;
const MAX_HANDOFF_AGE_MS = 5 * 60_000;
const MAX_HANDOFF_QUEUES = 100;

/**
 * Remembers when each running attempt last showed progress, and decides which attempts are hung.
 *
 * Progress is known only to the leader that has seen it. A new leader therefore assumes that an
 * attempt was making progress until the election, unless the attempt's queue was known to hang.
 */
export class StallWatch {
  readonly #watchingSince: ClusterTime;
  readonly #durations: UsualDurations;
  readonly #progressAt = new WeakMap<TaskEntry, ClusterTime>();
  /** The attempts whose use of CPU the worker cannot measure. */
  readonly #unmeasured = new WeakSet<TaskEntry>();
  /**
   * The queues whose attempts cause stalls, as this leader or the previous leader last saw them.
   */
  #blockingQueues: ReadonlySet<string>;
  /** The result of the latest search, or null before the first. */
  #stalls: readonly Stall[] | null = null;
  #searchedAt: ClusterTime;

  constructor(lookup: RecordLookup, nowMs: ClusterTime, inheritedQueues: readonly string[] = []) {
    this.#durations = new UsualDurations(lookup);
    this.#watchingSince = nowMs;
    this.#searchedAt = nowMs;
    this.#blockingQueues = new Set(inheritedQueues);
  }

  /**
   * Called when an attempt has reported its progress, or has written a step, a checkpoint or a
   * chunk.
   */
  recordProgress(node: NodeEntry, attempt: AttemptRef, nowMs: ClusterTime): void {
    const task = findCurrent(node, attempt);
    if (task !== null) this.#progressAt.set(task, nowMs);
  }

  recordUsage(node: NodeEntry, usages: readonly AttemptUsage[], nowMs: ClusterTime): void {
    for (const usage of usages) {
      const task = findCurrent(node, usage);
      if (task === null) continue;

      if (usage.used === undefined) this.#unmeasured.add(task);
      else this.#unmeasured.delete(task);
      if ((usage.used?.cpuMillis ?? 0) >= MIN_BUSY_CPU_MILLIS) this.#progressAt.set(task, nowMs);
    }
  }

  recordSuccess(queue: string, ranMs: number): void {
    if (USUAL_DURATION_FACTOR * ranMs > MIN_QUIET_MS) this.#durations.recordLongRun(queue, ranMs);
  }

  /** The stalled queues, as the latest search has found them. */
  list(state: ClusterState, nowMs: ClusterTime): readonly Stall[] {
    const intervalMs = Math.max(SEARCH_INTERVAL_MS, SEARCH_INTERVAL_MS_PER_NODE * state.nodes.size);
    const isRecent = nowMs - this.#searchedAt < intervalMs;
    const isStillRunning = ({ oldest }: Stall): boolean =>
      oldest.status.state === 'running' || oldest.status.state === 'assigned';
    if (isRecent && this.#stalls?.every(isStillRunning)) return this.#stalls;

    this.#stalls = findStalls(state, nowMs, () => this.#listHung(state, nowMs));
    this.#searchedAt = nowMs;
    this.#blockingQueues = new Set(this.#stalls.flatMap(({ blockingQueues }) => blockingQueues));
    return this.#stalls;
  }

  /** The queues that the next leader should inherit. */
  listForHandoff(nowMs: ClusterTime): string[] {
    const isOutdated = nowMs - this.#searchedAt > MAX_HANDOFF_AGE_MS;
    return isOutdated ? [] : [...this.#blockingQueues].slice(0, MAX_HANDOFF_QUEUES);
  }

  #listHung(state: ClusterState, nowMs: ClusterTime): TaskEntry[] {
    this.#durations.beginSearch();

    const hung: TaskEntry[] = [];
    for (const node of state.nodes.values()) {
      for (const task of node.assigned.values()) {
        if (isJob(task.options) && this.#isHung(state, task, nowMs)) hung.push(task);
      }
    }
    return hung;
  }

  #isHung(state: ClusterState, task: TaskEntry, nowMs: ClusterTime): boolean {
    // While all managers were down, the attempt could not show any progress.
    const quietSince = this.#getQuietSince(task);
    const quietMs = nowMs - quietSince - downtimeSince(state.clockSegments, quietSince);
    if (quietMs < MIN_QUIET_MS) return false;
    if (isStuck(task)) return true;

    // A timeout ends the attempt, unless its worker is blocked. Such a worker may not even have
    // reported the start, in which case the attempt is never marked as stuck.
    const { timeout, stopTimeout } = task.options;
    if (timeout > 0) return quietMs >= timeout + stopTimeout + MIN_QUIET_MS;

    // A new default timeout applies only to new tasks, but it must also end a false alarm about the
    // tasks that are already running.
    const { name, settings } = task.schedulingClass.queueEntry;
    if (quietMs < (settings.defaults.timeout ?? 0)) return false;

    const usualMs = this.#durations.get(state, name, nowMs);
    // If this search may read no more from disk, the previous verdict stands. If `usualMs` is null,
    // the queue has no known success to compare with.
    if (usualMs === 'unread') return this.#blockingQueues.has(name);
    if (usualMs !== null) return quietMs >= USUAL_DURATION_FACTOR * usualMs;
    return !this.#unmeasured.has(task) || quietMs >= UNMEASURED_QUIET_MS;
  }

  #getQuietSince(task: TaskEntry): ClusterTime {
    const { attempts, progress, history } = task.status;
    const knownAt = Math.max(attempts.at(-1)?.assignedAt ?? 0, this.#progressAt.get(task) ?? 0);

    const hasNeverProgressed = task.run.type === 'handler' && progress === null && history === null;
    const wasStalled = this.#blockingQueues.has(task.schedulingClass.queue);
    return hasNeverProgressed || wasStalled ? knownAt : Math.max(knownAt, this.#watchingSince);
  }
}

type AttemptRef = Pick<AttemptUsage, 'taskId' | 'epoch'>;

function findCurrent(node: NodeEntry, attempt: AttemptRef): TaskEntry | null {
  const task = node.assigned.get(taskId(attempt.taskId));
  return task?.status.epoch === attempt.epoch ? task : null;
}

/**
 * After a restart of all managers there is no handoff, but the channels remember the open stalls.
 */
export function listStoredBlockingQueues({ notifications }: ClusterState): string[] {
  return (
    [...notifications.channels.values()]
      .flatMap(({ problems }) => problems)
      // A problem's `quietSince` is null for as long as its alert is present.
      .filter(({ alert, quietSince }) => alert.code === 'queueStalled' && quietSince === null)
      .flatMap(({ alert }) => alert.facts?.blockingQueues ?? [])
  );
}

/*
 * Purges finished tasks. A *pass* goes through them from the oldest to the newest, a slice in each
 * call, and purges a task for one of three reasons:
 *
 * - Heap: The index of finished tasks takes too much memory.
 * - Count: There are more than `maxFinishedTasks`, and the task's queue has more than its share.
 * - Age: The task is older than the retention of its queue.
 *
 * The first two reasons can begin to apply only at the start of a pass, while the oldest tasks
 * still lie ahead. Otherwise the pass would purge newer tasks in their place.
 *
 * Each finished task has a *slot* in a record on disk. After a purge, the slot may keep the task's
 * id reserved until `heldUntil`, and a later pass frees it.
 */
import { holdsTask } from '../../../cluster/codec/records.js';
import {
  computeExcess,
  isOlderThan,
  MAX_PURGED_TASKS,
  selectPurge,
} from '../../../cluster/queries/tasks/retention.js';
import type { ClusterState } from '../../../cluster/state/state.js';
import { type OutcomeCounts, sumOutcomes } from '../../../cluster/state/tasks/finished.js';
import type { SlotGroup } from '../../../cluster/state/tasks/pack-header.js';
import { toSchedulingQueue } from '../../../model/queue.js';
import { DEFAULT_SETTINGS } from '../../../model/settings.js';
import type { ClusterTime, MonotonicTime } from '../../../model/time.js';
import { getLargest } from '../../shared/cluster-flags.js';
import type { Limits } from '../../shared/config.js';
import { REPORT_TTL_MS } from '../manager-reports.js';
import type { Controller, ControllerContext, Decision, Now } from './controller.js';

/** The pause after a pass that found little to delete. */
const IDLE_INTERVAL_MS = 5000;

/** Finished tasks are numbered from 1, in the order in which they finished. */
const FIRST_SEQ = 1;

type RetentionLimits = Pick<Limits, 'maxFinishedTasks' | 'taskRetentionMs' | 'retryWindowMs'>;

export const taskRetentionController = (context: ControllerContext): Controller =>
  new TaskRetention(context);

class TaskRetention implements Controller {
  readonly #context: ControllerContext;
  #nextPassAt: MonotonicTime = 0;
  /** The number of the finished task at which the pass continues. */
  #nextSeq = FIRST_SEQ;
  #purgedInPass = 0;
  /** Whether the index has been full ever since this pass began. */
  #isFreeingHeap = false;
  /** How many tasks must still go, by queue and outcome. Null within `maxFinishedTasks`. */
  #excess: Map<string, OutcomeCounts> | null = null;

  constructor(context: ControllerContext) {
    this.#context = context;
  }

  idleMs(): number {
    return this.#isAtStart ? Number.POSITIVE_INFINITY : 0;
  }

  *reconcile(state: ClusterState, now: Now): Iterable<Decision> {
    const mayFreeHeap = this.#isAtStart || this.#isFreeingHeap;
    this.#isFreeingHeap = mayFreeHeap && isIndexFull(state);
    if (now.monotonic < this.#nextPassAt && !this.#isFreeingHeap) return;
    if (this.#awaitsFlags(now.monotonic) && this.#isAtStart) return;

    const limits = this.#getLimits();
    this.#updateExcess(state, limits.maxFinishedTasks);

    const isDue = (slot: SlotGroup): boolean => this.#isDue(state, slot, limits, now.cluster);
    const countAndAccept = (slot: SlotGroup): boolean => {
      this.#reduceExcess(slot);
      return true;
    };
    // This selects all tasks up to the number `upTo`, and those in `seqs`: `slots` tasks in total.
    // `next` is where the pass continues, or null at its end.
    const { upTo, seqs, slots, next } = selectPurge(
      state,
      this.#context.host.lookup,
      this.#nextSeq,
      isDue,
      countAndAccept,
    );

    this.#purgedInPass += slots;
    if (next === null) this.#endPass(now.monotonic);
    else this.#nextSeq = next;

    const { retryWindowMs } = limits;
    if (slots > 0)
      yield { commands: [{ type: 'purge', upTo, seqs, retryWindowMs }], requeue: next !== null };
  }

  get #isAtStart(): boolean {
    return this.#nextSeq === FIRST_SEQ;
  }

  /**
   * A restarted manager may have a longer retention than its stored flags say, so a new leader
   * waits briefly for all managers to report.
   */
  #awaitsFlags(nowMs: MonotonicTime): boolean {
    const { host, startedAt } = this.#context;
    const isAnyUnknown = host.flags().some(({ isRunning }) => !isRunning);
    return isAnyUnknown && nowMs - startedAt < REPORT_TTL_MS;
  }

  /** The largest limits of any manager, so that a change of leader deletes nothing early. */
  #getLimits(): RetentionLimits {
    const { host } = this.#context;
    const getLimit = (name: keyof RetentionLimits): number =>
      Math.max(host.config.limits[name], getLargest(host.flags(), name));
    return {
      maxFinishedTasks: getLimit('maxFinishedTasks'),
      taskRetentionMs: getLimit('taskRetentionMs'),
      retryWindowMs: getLimit('retryWindowMs'),
    };
  }

  #updateExcess(state: ClusterState, maxFinishedTasks: number): void {
    // `internal` counts the tasks that are not jobs, such as the instances of services.
    const { byQueue, internal } = state.finished;
    if (countFinished(state) <= maxFinishedTasks) this.#excess = null;
    else if (this.#isAtStart)
      this.#excess = computeExcess(new Map([...byQueue, ...internal]), maxFinishedTasks);
  }

  #reduceExcess(slot: SlotGroup): void {
    const counts = this.#excess?.get(toSchedulingQueue(slot.kind, slot.queue));
    if (counts !== undefined && holdsTask(slot.state)) counts[slot.state]--;
  }

  #isDue(
    { clockSegments, queues }: ClusterState,
    slot: SlotGroup,
    { taskRetentionMs, retryWindowMs }: RetentionLimits,
    nowMs: ClusterTime,
  ): boolean {
    const { state: outcome, finishedAt, heldUntil } = slot;
    // The task of such a slot is already gone, and only its id is reserved.
    if (!holdsTask(outcome)) return heldUntil <= nowMs;
    if (this.#isFreeingHeap) return true;

    // Keep tasks within the retry window: a caller may repeat its submit, or fetch the result.
    if (!isOlderThan(clockSegments, finishedAt, retryWindowMs, nowMs)) return false;

    const queue = toSchedulingQueue(slot.kind, slot.queue);
    const excessCount = this.#excess?.get(queue)?.[outcome] ?? 0;
    if (excessCount > 0) return true;

    const retentionMs = queues.byName.get(queue)?.settings.retention[outcome] ?? taskRetentionMs;
    return (
      isOlderThan(clockSegments, finishedAt, retentionMs, nowMs) &&
      isOlderThan(clockSegments, heldUntil, retryWindowMs, nowMs)
    );
  }

  #endPass(nowMs: MonotonicTime): void {
    if (this.#purgedInPass < MAX_PURGED_TASKS) this.#nextPassAt = nowMs + IDLE_INTERVAL_MS;
    this.#purgedInPass = 0;
    this.#nextSeq = FIRST_SEQ;
  }
}

/** Whether the index of finished tasks takes too much of the heap. */
function isIndexFull({ finished, settings }: ClusterState): boolean {
  // Lowering `maxStateBytes` below its default must never delete tasks.
  const maxStateBytes = Math.max(settings.maxStateBytes, DEFAULT_SETTINGS.maxStateBytes);
  const capacityBytes = settings.heapCapacityBytes ?? maxStateBytes;
  return finished.headBytes > capacityBytes / 2;
}

/** The limit on finished tasks protects the disk, so it counts all kinds. */
function countFinished({ counts, finished }: ClusterState): number {
  let count = sumOutcomes(counts);
  for (const outcomes of finished.internal.values()) count += sumOutcomes(outcomes);
  return count;
}

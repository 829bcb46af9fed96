/*
 * Purges finished tasks. A *pass* goes through them from the oldest to the newest, a slice in each
 * call, and purges a task for one of three reasons:
 *
 * - Heap: The index of finished tasks takes too much memory.
 * - Count: There are more than `maxFinishedTasks`, and the task's queue has more than its share.
 * - Age: The task is older than the retention of its queue.
 *
 * Unless somebody has set a retention for them, failed jobs and workflows do not expire by age
 * (kept-failures.ts). The old ones may fill a tenth of `maxFinishedTasks`, and beyond that the queue
 * with the most loses its oldest. When the heap is full, a tenth's worth of failures goes last.
 *
 * The first two reasons can begin to apply only at the start of a pass, while the oldest tasks
 * still lie ahead. Otherwise the pass would purge newer tasks in their place.
 *
 * Each finished task has a *slot* in a record on disk. After a purge, the slot may keep the task's
 * id reserved until `heldUntil`, and a later pass frees it. Slots that keep a result for other tasks
 * have passes of their own (kept-tasks.ts).
 */
import { holdsTask } from '../../../cluster/codec/records.ts';
import {
  countKeptFailures,
  hasKeptMembers,
  isKeptFailure,
} from '../../../cluster/queries/tasks/kept-failures.ts';
import {
  computeExcess,
  countKept,
  isOlderThan,
  MAX_PURGED_TASKS,
  selectPurge,
} from '../../../cluster/queries/tasks/retention.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import {
  findHead,
  OR_NEWER,
  type OutcomeCounts,
  type Slot,
  sumOutcomes,
} from '../../../cluster/state/tasks/finished.ts';
import type { SlotGroup } from '../../../cluster/state/tasks/pack-header.ts';
import { toSchedulingQueue } from '../../../model/queue.ts';
import { DEFAULT_SETTINGS } from '../../../model/settings.ts';
import type { ClusterTime, MonotonicTime } from '../../../model/time.ts';
import { getClusterFlags, getLargest } from '../../shared/cluster-flags.ts';
import { REPORT_TTL_MS } from '../manager-reports.ts';
import type { Controller, ControllerContext, Decision, Now } from './controller.ts';
import { KeptTasks, MAX_KEPT_SHARE } from './kept-tasks.ts';

/** The pause after a pass that found little to delete. */
const IDLE_INTERVAL_MS = 5000;
/** Other workflows in the pack of a kept workflow can expire this much too late. */
const REST_MS = 3_600_000;

/** Finished tasks are numbered from 1, in the order in which they finished. */
const FIRST_SEQ = 1;

/** The share of `maxFinishedTasks` that failures may fill after the retention has ended. */
const KEPT_FAILURES_SHARE = 0.1;

interface RetentionLimits {
  readonly maxFinishedTasks: number;
  readonly taskRetentionMs: number;
  readonly retryWindowMs: number;
  readonly keepsFailures: boolean;
}

/** Why a slot is purged, or null if it stays. `tooManyFailures` is the bound of kept failures. */
type Reason = 'released' | 'heap' | 'count' | 'age' | 'tooManyFailures' | null;

export const taskRetentionController = (context: ControllerContext): Controller =>
  new TaskRetention(context);

class TaskRetention implements Controller {
  readonly #context: ControllerContext;
  readonly #kept = new KeptTasks();
  /** For the groups in the summaries of packs. A pack gets a new summary when it changes. */
  readonly #restsUntil = new WeakMap<SlotGroup, ClusterTime>();
  #nextPassAt: MonotonicTime = 0;
  /** The number of the finished task at which the pass continues. */
  #nextSeq = FIRST_SEQ;
  #purgedInPass = 0;
  /** Whether the index has been full ever since this pass began. */
  #isFreeingHeap = false;
  /** How many tasks must still go, by queue and outcome. Null within `maxFinishedTasks`. */
  #excess: Map<string, OutcomeCounts> | null = null;
  /** How many kept failures must still go, by queue. */
  #failureExcess = new Map<string, OutcomeCounts>();
  /** Whether the other kept failures stay although the index is full. */
  #sparesFailures = false;

  constructor(context: ControllerContext) {
    this.#context = context;
  }

  idleMs(): number {
    return this.#isAtStart && !this.#kept.isInPass ? Number.POSITIVE_INFINITY : 0;
  }

  *reconcile(state: ClusterState, now: Now): Iterable<Decision> {
    yield* this.#releaseKept(state, now);
    yield* this.#purgeDue(state, now);
  }

  *#releaseKept(state: ClusterState, now: Now): Iterable<Decision> {
    if (!this.#kept.isDue(state, now) || this.#awaitsFlags(now.monotonic)) return;

    const { maxFinishedTasks, retryWindowMs } = this.#getLimits();
    const isOverLimit = countFinished(state) + countKept(state) > maxFinishedTasks;
    const reader = { state, lookup: this.#context.host.lookup };
    const seqs = this.#kept.advance(reader, now, { maxFinishedTasks, retryWindowMs, isOverLimit });
    if (seqs.length > 0)
      yield { commands: [{ type: 'purge', upTo: 0, seqs, retryWindowMs }], requeue: true };
  }

  *#purgeDue(state: ClusterState, now: Now): Iterable<Decision> {
    const mayFreeHeap = this.#isAtStart || this.#isFreeingHeap;
    const wasFreeingHeap = this.#isFreeingHeap;
    this.#isFreeingHeap = mayFreeHeap && state.finished.headBytes > getMaxIndexBytes(state);
    // For the heap, young failures were counted too, and no old one must go in their place.
    if (wasFreeingHeap && !this.#isFreeingHeap) this.#failureExcess.clear();
    if (now.monotonic < this.#nextPassAt && !this.#isFreeingHeap) return;
    if (this.#awaitsFlags(now.monotonic) && this.#isAtStart) return;

    const limits = this.#getLimits();
    if (this.#isAtStart) this.#surveyFailures(state, limits, now.cluster);
    this.#updateExcess(state, limits.maxFinishedTasks);

    const findReason = (slot: SlotGroup) => this.#findReason(state, slot, limits, now.cluster);
    const isDue = (slot: SlotGroup): boolean => {
      const reason = findReason(slot);
      const isResting = reason === 'age' && now.cluster < (this.#restsUntil.get(slot) ?? 0);
      return reason !== null && !isResting;
    };
    const countAndAccept = (slot: Slot): boolean => {
      const reason = findReason(slot);
      if (reason === 'age' && limits.keepsFailures && hasKeptMembers(state, slot)) {
        this.#rest(state, slot, now.cluster);
        return false;
      }
      reduceExcess(reason === 'tooManyFailures' ? this.#failureExcess : this.#excess, slot);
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
    const own = getClusterFlags(host.config);
    const getLimit = (name: keyof RetentionLimits): number =>
      Math.max(own[name], getLargest(host.flags(), name));
    return {
      maxFinishedTasks: getLimit('maxFinishedTasks'),
      taskRetentionMs: getLimit('taskRetentionMs'),
      retryWindowMs: getLimit('retryWindowMs'),
      keepsFailures: getLimit('keepsFailures') > 0,
    };
  }

  #surveyFailures(state: ClusterState, limits: RetentionLimits, nowMs: ClusterTime): void {
    const maxFailures = Math.floor(limits.maxFinishedTasks * KEPT_FAILURES_SHARE);
    const mayHaveTooMany = this.#isFreeingHeap || countFailed(state) > maxFailures;
    this.#failureExcess = new Map();
    this.#sparesFailures = false;
    if (!limits.keepsFailures || !mayHaveTooMany) return;

    const isOld = (at: ClusterTime): boolean =>
      this.#isFreeingHeap || isOlderThan(state.clockSegments, at, limits.taskRetentionMs, nowMs);
    const kept = countKeptFailures({ state, lookup: this.#context.host.lookup }, isOld);
    this.#failureExcess = computeExcess(kept.byQueue, maxFailures);

    // One failure keeps the summary of a whole pack in memory. If such summaries could fill the
    // index, every new success would be purged at once.
    const leavesRoom = kept.headBytes <= getMaxIndexBytes(state) / 2;
    this.#sparesFailures = this.#isFreeingHeap && (leavesRoom || this.#failureExcess.size > 0);
  }

  /** PERF: a succeeded workflow that stays for its members is always due, and each pass would read it. */
  #rest({ finished }: ClusterState, slot: Slot, nowMs: ClusterTime): void {
    const group = findHead(finished, slot.finishedSeq, OR_NEWER)?.groups.find(
      ({ kind, queue, state }) =>
        kind === 'workflow' && state === 'succeeded' && queue === slot.queue,
    );
    if (group !== undefined) this.#restsUntil.set(group, nowMs + REST_MS);
  }

  #updateExcess(state: ClusterState, maxFinishedTasks: number): void {
    const kept = Math.min(countKept(state), Math.floor(maxFinishedTasks * MAX_KEPT_SHARE));
    if (countFinished(state) + kept <= maxFinishedTasks) this.#excess = null;
    else if (this.#isAtStart) {
      // `internal` counts the tasks that are not jobs, such as the instances of services.
      const counts = new Map([...state.finished.byQueue, ...state.finished.internal]);
      // The failures that this pass purges anyway make room, so no success must go in their place.
      for (const [queue, outcomes] of counts) {
        const failed = outcomes.failed - (this.#failureExcess.get(queue)?.failed ?? 0);
        counts.set(queue, { ...outcomes, failed });
      }
      this.#excess = computeExcess(counts, maxFinishedTasks - kept);

      // Kept results displace only the failures that keep them, and only after an alert.
      const withoutKept = computeExcess(counts, maxFinishedTasks);
      for (const [queue, excess] of this.#excess)
        excess.failed = Math.min(excess.failed, withoutKept.get(queue)?.failed ?? 0);
    }
  }

  #findReason(
    state: ClusterState,
    slot: SlotGroup,
    { taskRetentionMs, retryWindowMs, keepsFailures }: RetentionLimits,
    nowMs: ClusterTime,
  ): Reason {
    const { state: outcome, finishedAt, heldUntil } = slot;
    // The task of such a slot is already gone, and only its id is reserved.
    if (!holdsTask(outcome)) return heldUntil <= nowMs ? 'released' : null;

    const queue = toSchedulingQueue(slot.kind, slot.queue);
    const isKept = keepsFailures && isKeptFailure(state, slot);
    const isSurplus = isKept && (this.#failureExcess.get(queue)?.failed ?? 0) > 0;
    if (this.#isFreeingHeap) {
      if (isSurplus) return 'tooManyFailures';
      return isKept && this.#sparesFailures ? null : 'heap';
    }

    // Keep tasks within the retry window: a caller may repeat its submit, or fetch the result.
    const isOlder = (time: ClusterTime, ageMs: number): boolean =>
      isOlderThan(state.clockSegments, time, ageMs, nowMs);
    if (!isOlder(finishedAt, retryWindowMs)) return null;

    if (isSurplus && isOlder(finishedAt, taskRetentionMs)) return 'tooManyFailures';
    if ((this.#excess?.get(queue)?.[outcome] ?? 0) > 0) return 'count';
    if (isKept) return null;

    const { byName } = state.queues;
    const retentionMs = byName.get(queue)?.settings.retention[outcome] ?? taskRetentionMs;
    return isOlder(finishedAt, retentionMs) && isOlder(heldUntil, retryWindowMs) ? 'age' : null;
  }

  #endPass(nowMs: MonotonicTime): void {
    if (this.#purgedInPass < MAX_PURGED_TASKS) this.#nextPassAt = nowMs + IDLE_INTERVAL_MS;
    this.#purgedInPass = 0;
    this.#nextSeq = FIRST_SEQ;
  }
}

function reduceExcess(excess: Map<string, OutcomeCounts> | null, slot: SlotGroup): void {
  const counts = excess?.get(toSchedulingQueue(slot.kind, slot.queue));
  if (counts !== undefined && holdsTask(slot.state)) counts[slot.state]--;
}

/** How much of the heap the index of finished tasks may take. */
function getMaxIndexBytes({ settings }: ClusterState): number {
  // Lowering `maxStateBytes` below its default must never delete tasks.
  const maxStateBytes = Math.max(settings.maxStateBytes, DEFAULT_SETTINGS.maxStateBytes);
  return (settings.heapCapacityBytes ?? maxStateBytes) / 2;
}

function countFailed({ counts, finished }: ClusterState): number {
  let count = counts.failed;
  for (const { failed } of finished.internal.values()) count += failed;
  return count;
}

/** The limit on finished tasks protects the disk, so it counts all kinds. */
function countFinished({ counts, finished }: ClusterState): number {
  let count = sumOutcomes(counts);
  for (const outcomes of finished.internal.values()) count += sumOutcomes(outcomes);
  return count;
}

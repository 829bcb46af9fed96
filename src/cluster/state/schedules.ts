/*
 * The schedules in memory (model/schedule.ts), with heaps that show when the leader must next act.
 */

import type { ScheduleId } from '../../model/ids.ts';
import { queueOf } from '../../model/queue.ts';
import {
  getWaitingRun,
  isDeferred,
  isFailing,
  isRunOf,
  type RunOutcome,
  type Schedule,
  type ScheduleSpec,
  usesClusterTime,
} from '../../model/schedule.ts';
import type { Task } from '../../model/task.ts';
import type { ClusterTime, WallTime } from '../../model/time.ts';
import { addTo, addToSum, deleteFrom } from '../../model/util/multimap.ts';
import { scheduleBytes } from './sizes.ts';
import { Heap, setHeapIndex } from './util/heap.ts';

interface Entry {
  readonly schedule: Schedule;
  readonly wakeAt: number;
  /** What the schedule counts towards the limit of the state. */
  bytes: number;
  heapIndex: number;
}

/** A schedule that will never be due again is kept for a day, so that users can look at it. */
const FINISHED_RETENTION_MS = 86_400_000;

const soonerFirst = (a: Entry, b: Entry): boolean =>
  a.wakeAt < b.wakeAt || (a.wakeAt === b.wakeAt && a.schedule.id < b.schedule.id);

/**
 * When the leader must next act on a schedule: at once (0) if a missed run may start, and otherwise
 * at its next due time. A schedule without further due times (`exhaustedAt`) wakes to be deleted. A
 * deferred schedule waits for a resume or for its missed runs, and not for a time.
 */
const getWakeTime = (schedule: Schedule): number => {
  if (schedule.isPruned) return Number.POSITIVE_INFINITY;
  if (getWaitingRun(schedule) !== undefined) return 0;
  if (isDeferred(schedule)) return Number.POSITIVE_INFINITY;
  const { dueAt, exhaustedAt, waitingRuns } = schedule;
  if (exhaustedAt !== null && waitingRuns.length === 0) return exhaustedAt + FINISHED_RETENTION_MS;
  return dueAt ?? Number.POSITIVE_INFINITY;
};

const MAX_RECENT_OUTCOMES = 10;

export const appendOutcome = ({ recentOutcomes }: Schedule, outcome: RunOutcome): RunOutcome[] =>
  [...recentOutcomes, outcome].slice(-MAX_RECENT_OUTCOMES);

/** All schedules, ordered by when they are due. */
export class Schedules {
  readonly #byId = new Map<ScheduleId, Entry>();
  /** Intervals and ended schedules wake by the cluster time, all others by the date. */
  readonly #byTime = new Heap<Entry>(soonerFirst, setHeapIndex);
  readonly #byDate = new Heap<Entry>(soonerFirst, setHeapIndex);
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<ScheduleId, Schedule | null>();
  /** The size of all schedules. */
  bytes = 0;
  /** How many schedules each queue has. */
  readonly countByQueue = new Map<string, number>();
  readonly failing = new Set<Schedule>();
  /** The unfinished tasks with each `scheduleId`. Their order differs after a restart. */
  readonly runs = new Map<string, Set<Task>>();

  get(id: ScheduleId): Schedule | undefined {
    return this.#byId.get(id)?.schedule;
  }

  *values(): Generator<Schedule, void, undefined> {
    for (const { schedule } of this.#byId.values()) yield schedule;
  }

  put(schedule: Schedule): void {
    this.#store(schedule, scheduleBytes(schedule));
  }

  #store(schedule: Schedule, bytes: number): void {
    this.#unindex(schedule.id);
    // If the last run was rejected, the leader waits before it tries again.
    const wakeAt = Math.max(getWakeTime(schedule), schedule.rejection?.retryAt ?? 0);
    const entry: Entry = { schedule, wakeAt, bytes, heapIndex: -1 };
    this.#byId.set(schedule.id, entry);
    if (isFailing(schedule)) this.failing.add(schedule);
    this.bytes += bytes;
    addToSum(this.countByQueue, queueOf(schedule.task), 1);
    this.#getHeap(schedule).push(entry);
    this.dirty.set(schedule.id, schedule);
  }

  /** Changes fields of a schedule that exists. The spec stays the same, and so does the size. */
  update(id: ScheduleId, changes: Partial<Omit<Schedule, keyof ScheduleSpec>>): void {
    const { schedule, bytes } = this.#byId.get(id) as Entry;
    this.#store({ ...schedule, ...changes }, bytes);
  }

  /** The unfinished runs that a new run must not overlap, oldest first. */
  findOverlapping(schedule: Schedule): Task[] {
    if (schedule.overlap === 'allow') return [];
    return [...(this.runs.get(schedule.id) ?? [])]
      .filter((task) => isRunOf(schedule, task))
      .sort((a, b) => a.queuedSeq - b.queuedSeq);
  }

  /** Called for every new or restored task. */
  onAdded(task: Task): void {
    const { scheduleId } = task.options;
    if (scheduleId !== '') addTo(this.runs, scheduleId, task);
  }

  /** Records the outcome of a finished task, if it is a run of a schedule. */
  onFinished(task: Task): void {
    const { state, finishedAt } = task.status;
    const { scheduleId } = task.options;
    if (scheduleId === '') return;
    deleteFrom(this.runs, scheduleId, task);

    const schedule = this.get(scheduleId as ScheduleId);
    if (schedule === undefined || !isRunOf(schedule, task)) return;
    const { id, activeTaskId } = schedule;
    this.update(id, {
      activeTaskId: task.id === activeTaskId ? null : activeTaskId,
      recentOutcomes: appendOutcome(schedule, state as RunOutcome),
      ...(state === 'succeeded' ? { lastSucceededAt: finishedAt, runsSinceSuccess: 0 } : null),
    });
  }

  remove(id: ScheduleId): void {
    this.#unindex(id);
    this.#byId.delete(id);
    this.dirty.set(id, null);
  }

  /**
   * The schedules that are due by this time or date, unordered. PERF: visits only those schedules
   * and their children in the heap.
   */
  *due(at: ClusterTime, dateMs: WallTime): Generator<Schedule, void, undefined> {
    yield* dueIn(this.#byTime, at);
    yield* dueIn(this.#byDate, dateMs);
  }

  /** Milliseconds until the next schedule is due, or Infinity. */
  untilDueMs(at: ClusterTime, dateMs: WallTime): number {
    const wakeAt = ({ first }: Heap<Entry>): number => first?.wakeAt ?? Number.POSITIVE_INFINITY;
    return Math.min(wakeAt(this.#byTime) - at, wakeAt(this.#byDate) - dateMs);
  }

  #getHeap(schedule: Schedule): Heap<Entry> {
    return usesClusterTime(schedule) ? this.#byTime : this.#byDate;
  }

  /** Takes a schedule out of the heaps and sums. The caller replaces or deletes it in `#byId`. */
  #unindex(id: ScheduleId): void {
    const existing = this.#byId.get(id);
    if (existing === undefined) return;
    this.failing.delete(existing.schedule);
    this.bytes -= existing.bytes;
    addToSum(this.countByQueue, queueOf(existing.schedule.task), -1);
    this.#getHeap(existing.schedule).remove(existing.heapIndex);
  }
}

function* dueIn({ items }: Heap<Entry>, at: number): Generator<Schedule, void, undefined> {
  const indexes = [0];
  for (let index = indexes.pop(); index !== undefined; index = indexes.pop()) {
    const entry = items[index];
    if (entry === undefined || entry.wakeAt > at) continue;
    yield entry.schedule;
    indexes.push(2 * index + 2, 2 * index + 1);
  }
}

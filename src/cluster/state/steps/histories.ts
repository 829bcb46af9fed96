/*
 * The part of the handlers' histories (model/steps/history.ts) that is kept in memory. Mostly these
 * are the *open waits*: sleeps, backoffs of steps, and waits for signals or children that have not
 * ended. A heap of timers shows which wait ends next.
 *
 * If a thousand steps want to retry but a rate limit holds them back, their waits form a *line*.
 * Only the first wait of a line is in the heap of timers, so that the others cost nothing.
 */

import type { TaskId } from '../../../model/ids.ts';
import { FOREVER } from '../../../model/steps/history.ts';
import { findRenamedStepRun } from '../../../model/steps/renamed-steps.ts';
import {
  type HistoryHeader,
  isStepRetry,
  type OpenWait,
} from '../../../model/steps/stored-history.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { addTo, addToSum, deleteFrom } from '../../../model/util/multimap.ts';
import { formatSeq } from '../../codec/records.ts';
import type { TaskEntry } from '../entries.ts';
import { waitBytes } from '../sizes.ts';
import { Heap, setHeapIndex } from '../util/heap.ts';

interface Timer {
  wait: OpenWait;
  heapIndex: number;
  /** The timer's position in the heap of its line, if the wait has been in a line. */
  lineIndex?: number;
}

/** The records that are left of a history which no task has any more. */
export type DroppedHistory = Pick<HistoryHeader, 'id' | 'length' | 'counts'>;

/** Makes the orders total, so that all replicas end the same waits in a batch. */
const breakTie = (a: OpenWait, b: OpenWait): boolean =>
  a.taskId === b.taskId ? a.index < b.index : a.taskId < b.taskId;

const endsFirst = ({ wait: a }: Timer, { wait: b }: Timer): boolean =>
  a.until === b.until ? breakTie(a, b) : a.until < b.until;

function cameFirst({ wait: a }: Timer, { wait: b }: Timer): boolean {
  const lead = (b.line?.since ?? 0) - (a.line?.since ?? 0);
  return lead === 0 ? breakTie(a, b) : lead > 0;
}

function setLineIndex(timer: Timer, index: number): void {
  timer.lineIndex = index;
}

const toMap = (timers: Timer | Map<number, Timer>): Map<number, Timer> =>
  timers instanceof Map ? timers : new Map([[timers.wait.index, timers]]);

const idOf = ({ taskId, index }: OpenWait): string => `${taskId}/${formatSeq(index)}`;

/**
 * The open waits, the unfinished children, and the histories whose records must still be deleted.
 */
export class Histories {
  /** The size of all open waits (sizes.ts). */
  bytes = 0;
  /** Records to write or, with null, to delete. */
  readonly dirtyWaits = new Map<string, OpenWait | null>();
  readonly dirtyDropped = new Map<number, DroppedHistory | null>();
  readonly dropped = new Heap<DroppedHistory>((a, b) => a.id < b.id);
  /**
   * The child tasks that a handler starts are members of a workflow. These are the unfinished
   * workflows of that kind, oldest first, by the task that runs the handler (their `owner`).
   */
  readonly children = new Map<TaskId, Set<TaskEntry>>();
  /** The workflows of children that were admitted although the state was full. */
  readonly overdrafts = new Set<TaskEntry>();
  /** For each task with failed steps that wait for a retry, the number of such steps. */
  readonly stepRetries = new Map<TaskId, number>();
  /** By queue, the tasks that wait for the repair of a renamed step. Only the alert reads this. */
  readonly mismatched = new Map<string, Set<TaskEntry>>();
  /** PERF: most tasks have one wait, and a Map for it would take 180 bytes. */
  readonly #byTask = new Map<TaskId, Timer | Map<number, Timer>>();
  readonly #byWorkflow = new Map<TaskId, OpenWait>();
  readonly #timers = new Heap<Timer>(endsFirst, setHeapIndex);
  /**
   * The backoffs that wait for a limit, by the id of their line. Only the first is in `#timers`.
   */
  readonly #lines = new Map<string, Heap<Timer>>();

  /** The wait whose time is over first. */
  get next(): OpenWait | undefined {
    return this.#timers.first?.wait;
  }

  get dueAt(): ClusterTime {
    return this.next?.until ?? Number.POSITIVE_INFINITY;
  }

  /** The waits that end by `nowMs`, the earliest first. The state must not change meanwhile. */
  *listDue(nowMs: ClusterTime): Generator<OpenWait, void, undefined> {
    for (const { wait } of this.#timers.sorted()) {
      if (wait.until > nowMs) return;
      yield wait;
    }
  }

  /** The open waits of a task, oldest first. */
  listWaits(id: TaskId): OpenWait[] {
    const timers = this.#byTask.get(id);
    if (timers instanceof Map) return Array.from(timers.values(), ({ wait }) => wait);
    return timers === undefined ? [] : [timers.wait];
  }

  /** The oldest open wait of a task with this kind and name. */
  findWait(id: TaskId, kind: OpenWait['kind'], name: string): OpenWait | undefined {
    return this.listWaits(id).find((wait) => wait.kind === kind && wait.name === name);
  }

  countWaits(id: TaskId): number {
    const timers = this.#byTask.get(id);
    if (timers === undefined) return 0;
    return timers instanceof Map ? timers.size : 1;
  }

  findByWorkflow(id: TaskId): OpenWait | undefined {
    return this.#byWorkflow.get(id);
  }

  /** All open waits, with the ids of their records. */
  *waits(): Generator<[string, OpenWait]> {
    for (const id of this.#byTask.keys()) {
      for (const wait of this.listWaits(id)) yield [idOf(wait), wait];
    }
  }

  /** The waits of one task must be added in order of index. */
  addWait(wait: OpenWait): void {
    const timer = { wait, heapIndex: -1 };
    const timers = this.#byTask.get(wait.taskId);
    if (timers === undefined) {
      this.#byTask.set(wait.taskId, timer);
    } else {
      const byIndex = toMap(timers);
      byIndex.set(wait.index, timer);
      this.#byTask.set(wait.taskId, byIndex);
    }
    this.#index(timer);
  }

  /** Replaces the open wait with the same task and index. */
  replaceWait(wait: OpenWait): void {
    const timer = this.#timersOf(wait).get(wait.index) as Timer;
    this.#unindex(timer);
    timer.wait = wait;
    this.#index(timer);
  }

  removeWait(wait: OpenWait): void {
    const timers = this.#timersOf(wait);
    this.#unindex(timers.get(wait.index) as Timer);
    const isLastWait = timers.size === 1;
    if (isLastWait) this.#byTask.delete(wait.taskId);
    else timers.delete(wait.index);
  }

  #timersOf({ taskId }: OpenWait): Map<number, Timer> {
    return toMap(this.#byTask.get(taskId) as Timer | Map<number, Timer>);
  }

  #index(timer: Timer): void {
    const { wait } = timer;
    if (wait.line) this.#changeLine(wait.line.id, (line) => line.push(timer));
    else if (wait.until !== FOREVER) this.#timers.push(timer);
    if (wait.workflowId !== null) this.#byWorkflow.set(wait.workflowId, wait);
    this.dirtyWaits.set(idOf(wait), wait);
    this.bytes += waitBytes(wait);
    if (isStepRetry(wait)) addToSum(this.stepRetries, wait.taskId, 1);
  }

  #unindex({ wait, heapIndex, lineIndex = -1 }: Timer): void {
    if (wait.line) this.#changeLine(wait.line.id, (line) => line.delete(lineIndex));
    else this.#timers.delete(heapIndex);
    if (wait.workflowId !== null) this.#byWorkflow.delete(wait.workflowId);
    this.dirtyWaits.set(idOf(wait), null);
    this.bytes -= waitBytes(wait);
    if (isStepRetry(wait)) addToSum(this.stepRetries, wait.taskId, -1);
  }

  /** Changes a line, and makes sure that its first wait, and no other, is in the heap of timers. */
  #changeLine(id: string, change: (line: Heap<Timer>) => void): void {
    const line = this.#lines.get(id) ?? new Heap(cameFirst, setLineIndex);
    this.#lines.set(id, line);

    if (line.first !== undefined) this.#timers.delete(line.first.heapIndex);
    change(line);
    if (line.first === undefined) this.#lines.delete(id);
    else this.#timers.push(line.first);
  }

  /** Lets this batch and the next ones delete the records of a history. */
  drop({ id, length, counts }: DroppedHistory): void {
    const rest = { id, length, counts };
    this.dropped.push(rest);
    this.dirtyDropped.set(id, rest);
  }

  /** Called after the status of a task has changed. */
  onChanged(task: TaskEntry): void {
    const { queue } = task.schedulingClass;
    if (findRenamedStepRun(task) !== null) addTo(this.mismatched, queue, task);
    else if (this.mismatched.size > 0) deleteFrom(this.mismatched, queue, task);
  }

  onAdded(task: TaskEntry): void {
    this.onChanged(task);
    const { links } = task.own;
    if (links?.owner === undefined) return;
    addTo(this.children, links.owner, task);
    if (links.isOverdraft) this.overdrafts.add(task);
  }

  onRemoved(task: TaskEntry): void {
    const { links } = task.own;
    if (links?.owner === undefined) return;
    deleteFrom(this.children, links.owner, task);
    this.overdrafts.delete(task);
  }
}

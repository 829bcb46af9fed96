import { placeOf, type Task } from '../../model/model.js';
import type { ClusterTime } from '../../model/time.js';
import type { Queues, SchedulingClass, TaskEntry } from './entries.js';
import { olderFirst } from './queue.js';
import { isPaused } from './queues/paused.js';

/** Due tasks without a group, by priority and age. The state must not change. */
export function* ungroupedTasks({
  priorityQueues,
}: SchedulingClass): Generator<Task, void, undefined> {
  for (const { first, requeued } of priorityQueues) {
    if (requeued.items.length === 0) {
      yield* tasksInList(first);
      continue;
    }

    const inList = tasksInList(first);
    const inHeap = requeued.sorted();
    let a = inList.next();
    let b = inHeap.next();
    while (a.done !== true || b.done !== true) {
      if (b.done === true || (a.done !== true && olderFirst(a.value, b.value))) {
        yield a.value as Task;
        a = inList.next();
      } else {
        yield b.value;
        b = inHeap.next();
      }
    }
  }
}

/** When the longest wait of an unpaused task began, or null. */
export function longestWaitSinceMs(
  { byName }: Queues,
  paused: ReadonlyMap<string, number>,
): ClusterTime | null {
  let since = Number.POSITIVE_INFINITY;
  for (const { name, due } of byName.values())
    if (!isPaused(paused, name)) since = Math.min(since, due.oldestAt ?? since);
  return since === Number.POSITIVE_INFINITY ? null : since;
}

/** A due task at the front of a scheduling class, or null if their groups hold back all. */
export const firstWaiting = (schedulingClass: SchedulingClass): Task | null =>
  firstUngrouped(schedulingClass) ?? schedulingClass.openLanes.first?.due.first ?? null;

/** The first of `ungroupedTasks`, or null. */
export function firstUngrouped({ priorityQueues: [top] }: SchedulingClass): Task | null {
  const listed = top?.first ?? null;
  const requeued = top?.requeued.first;
  return requeued !== undefined && (listed === null || olderFirst(requeued, listed))
    ? requeued
    : listed;
}

export function* tasksInList(first: TaskEntry | null): Generator<Task, void, undefined> {
  for (let task = first; task !== null; task = task.next) yield task;
}

/** Counts the due tasks without a group that go first. PERF: visits each of them. */
export function countBefore(
  { priorityQueues }: SchedulingClass,
  priority: number,
  place: number,
): number {
  let before = 0;
  for (const { priority: queuePriority, first, requeued } of priorityQueues) {
    if (queuePriority < priority) break;
    const all = queuePriority > priority;
    for (const task of requeued.items) if (all || placeOf(task) < place) before++;
    for (let task = first; task !== null && (all || placeOf(task) < place); task = task.next)
      before++;
  }
  return before;
}

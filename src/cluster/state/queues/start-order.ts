/*
 * Reads the waiting tasks in the order in which they should start. For each priority, the tasks
 * without a group are divided between a linked list and a heap (waiting-tasks.ts), so the two are
 * merged.
 *
 * A *scheduling class* has the tasks with the same requirements. Its tasks with a group wait in one
 * *lane* for each group.
 */

import { placeOf, type Task } from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { Queues, SchedulingClass, TaskEntry } from '../entries.ts';
import { isQueuePaused } from './shared-limits.ts';
import { olderFirst } from './waiting-tasks.ts';

/** Due tasks without a group, by priority and age. The state must not change. */
export function* ungroupedTasks({
  priorityQueues,
}: SchedulingClass): Generator<Task, void, undefined> {
  for (const { first, requeued } of priorityQueues) {
    if (requeued.items.length === 0) {
      yield* tasksInList(first);
      continue;
    }

    let listed = first;
    for (const task of requeued.sorted()) {
      while (listed !== null && olderFirst(listed, task)) {
        yield listed;
        listed = listed.next;
      }
      yield task;
    }
    yield* tasksInList(listed);
  }
}

/** When the longest wait of an unpaused task began, or null. */
export function longestWaitSinceMs(
  queues: Queues,
  paused: ReadonlyMap<string, number>,
): ClusterTime | null {
  let since = Number.POSITIVE_INFINITY;
  for (const { name, due } of queues.byName.values()) {
    if (!isQueuePaused({ paused, queues }, name)) since = Math.min(since, due.oldestAt ?? since);
  }
  return since === Number.POSITIVE_INFINITY ? null : since;
}

/** A due task at the front of a scheduling class, or null if their groups hold back all. */
export const firstWaiting = (schedulingClass: SchedulingClass): Task | null =>
  firstUngrouped(schedulingClass) ?? schedulingClass.openLanes.first?.due.first ?? null;

/** The first of `ungroupedTasks`, or null. */
export function firstUngrouped({ priorityQueues: [top] }: SchedulingClass): Task | null {
  const listed = top?.first ?? null;
  const requeued = top?.requeued.first;
  if (requeued === undefined) return listed;
  if (listed === null) return requeued;
  return olderFirst(requeued, listed) ? requeued : listed;
}

export function* tasksInList(first: TaskEntry | null): Generator<Task, void, undefined> {
  for (let task = first; task !== null; task = task.next) yield task;
}

/**
 * Counts the due tasks without a group that are ahead of a task with this priority and place. PERF:
 * visits each of those tasks.
 */
export function countBefore(
  { priorityQueues }: SchedulingClass,
  priority: number,
  place: number,
): number {
  let before = 0;
  for (const { priority: queuePriority, first, requeued } of priorityQueues) {
    if (queuePriority < priority) break;
    const isHigher = queuePriority > priority;
    for (const task of requeued.items) {
      if (isHigher || placeOf(task) < place) before++;
    }
    for (let task = first; task !== null && (isHigher || placeOf(task) < place); task = task.next)
      before++;
  }
  return before;
}

import type { Queued, Queues, Requirement, TaskEntry } from './entries.js';
import { Heap } from './heap.js';
import type { ClusterTime } from '../../model/time.js';
import { isPaused } from './paused.js';
import type { Task } from '../../model/model.js';
import { olderFirst, waitsSinceMs } from './queue.js';

/**
 * The placeable tasks of a requirement in order of placement: by priority, then by
 * age. They may be copies. The queue must not change during the iteration.
 */
export function* placeableTasks({ levels }: Requirement): Generator<Task, void, undefined> {
  for (const { first, returned } of levels) {
    if (returned.items.length === 0) {
      yield* tasksInList(first);
      continue;
    }
    const inList = tasksInList(first);
    const inHeap = byAge(returned.items);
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

/**
 * Since when the task that has waited longest for a node is waiting; null if none waits. Paused
 * tasks do not count. PERF: reads only the next tasks of each requirement and priority.
 */
export function longestWaitSinceMs(
  { active, alone }: Queues,
  paused: ReadonlyMap<string, number>,
): ClusterTime | null {
  let since = Number.POSITIVE_INFINITY;
  for (const requirement of active)
    if (!isPaused(paused, requirement.run)) since = Math.min(since, waitingSinceMs(requirement));
  for (const task of alone.items)
    if (!isPaused(paused, task.requirement.run)) since = Math.min(since, waitsSinceMs(task));
  return since === Number.POSITIVE_INFINITY ? null : since;
}

/**
 * The same for the placeable tasks of one requirement, paused or not; Infinity if there are none.
 */
export function waitingSinceMs({ levels }: Requirement): ClusterTime {
  let since = Number.POSITIVE_INFINITY;
  for (const { first, returned } of levels)
    for (const task of [returned.first, tasksInList(first).next().value])
      if (task != null) since = Math.min(since, waitsSinceMs(task));
  return since;
}

/** The placeable task of a requirement that is placed first; null if there is none. */
export function firstWaiting({ levels }: Requirement): Task | null {
  for (const { first, returned } of levels) {
    const task = returned.first ?? tasksInList(first).next().value;
    if (task != null) return task;
  }
  return null;
}

function* tasksInList(first: Queued | null): Generator<Task, void, undefined> {
  for (let queued = first; queued !== null; queued = queued.next) {
    if (queued.queued === 'range') yield* queued.tasks();
    else yield queued;
  }
}

/** The items of a task heap in order, without changing it. */
export function* byAge(items: readonly TaskEntry[]): Generator<TaskEntry, void, undefined> {
  const next = new Heap<number>((a, b) => olderFirst(items[a] as TaskEntry, items[b] as TaskEntry));
  next.push(0);
  for (let at = next.remove(); at !== undefined; at = next.remove()) {
    yield items[at] as TaskEntry;
    for (let child = 2 * at + 1; child <= 2 * at + 2 && child < items.length; child++)
      next.push(child);
  }
}

/**
 * How many placeable tasks of a requirement come before this priority and queuedSeq. PERF: one step
 * for each range, so up to 15 too few.
 */
export function countBefore({ levels }: Requirement, priority: number, queuedSeq: number): number {
  let before = 0;
  for (const { priority: theirs, first, returned } of levels) {
    if (theirs < priority) break;
    const all = theirs > priority;
    for (const task of returned.items) if (all || task.queuedSeq < queuedSeq) before++;
    for (
      let queued = first;
      queued !== null && (all || queued.queuedSeq < queuedSeq);
      queued = queued.next
    )
      before += queued.queued === 'range' ? queued.count : 1;
  }
  return before;
}

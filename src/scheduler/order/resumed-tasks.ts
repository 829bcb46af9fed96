/*
 * Suppose that a handler sleeps between two steps, while 10,000 new tasks wait in its queue. Its
 * task has *begun*, and should not have to wait behind all of them when it wakes. This file chooses
 * the task's *place*, the number by which the due tasks of one priority are sorted.
 *
 * A new task's place is its number in the order of submission (`queuedSeq`). A task that has begun
 * has a `begunPlace` between two such numbers, such as 41.5. For other tasks that field is 0.
 */

import type { TaskEntry } from '../../cluster/state/entries.ts';
import { tasksInList } from '../../cluster/state/queues/start-order.ts';
import { FIRST_PLACE, placeOf, type Task } from '../../model/task.ts';

/** These limit the search for one suspension. */
const MAX_LISTS = 128;
const MAX_TASKS_PER_LIST = 32;
/**
 * If the search gives up, the task moves back by this share of its distance to the end of the
 * queue.
 */
const BLIND_SHARE = 1 / 16;

/**
 * Returns the place in its queue that a task will have after the wait that it is beginning now. The
 * task goes just behind the next due task of the same queue, group and priority that has not begun
 * yet. If there is no such task, it goes behind the tasks that have begun.
 *
 * As a result, begun work stays ahead of the backlog. But tasks that poll in a loop cannot starve
 * the backlog, because each round of their polls lets one new task start.
 *
 * `lastSeq` is the cluster's queuedSeq. The leader puts the result in the log, because the indexes
 * that this function reads may differ between replicas.
 */
export function findNextPlace(task: TaskEntry, lastSeq: number): number {
  const place = task.status.begunPlace || FIRST_PLACE;
  const { priority } = task.options;
  let nextNewPlace = Number.POSITIVE_INFINITY;
  // The task moves back by at least one place, even if no other task is behind it.
  let lastBegunPlace = place + 1;
  let hasGivenUp = false;
  let lists = 0;

  for (const due of listRivals(task)) {
    let visits = 0;
    for (const other of due) {
      if (other.options.priority < priority) break;

      const isBehind = other.options.priority === priority && placeOf(other) > place;
      const hasBegun = other.status.begunPlace !== 0;
      if (isBehind && !hasBegun) {
        nextNewPlace = Math.min(nextNewPlace, placeOf(other));
        break;
      }
      if (isBehind) lastBegunPlace = Math.max(lastBegunPlace, placeOf(other));

      visits++;
      if (visits === MAX_TASKS_PER_LIST) break;
    }

    lists++;
    hasGivenUp ||= visits === MAX_TASKS_PER_LIST || lists === MAX_LISTS;
    if (lists === MAX_LISTS) break;
  }

  if (Number.isFinite(nextNewPlace)) return justBehind(nextNewPlace);
  const unseenDistance = hasGivenUp ? (lastSeq - place) * BLIND_SHARE : 0;
  return justBehind(lastBegunPlace + unseenDistance);
}

/** New tasks have whole numbers as places. FIRST_PLACE is a fraction, which lies between them. */
const justBehind = (place: number): number => Math.floor(place) + FIRST_PLACE;

/** The due tasks of the task's queue and group, in several lists that are each in order. */
function* listRivals({ lane, schedulingClass, options }: TaskEntry): Generator<Iterable<Task>> {
  // Only a task in a group has a lane. The group has one lane for each set of requirements.
  if (lane !== null) {
    for (const { due } of lane.group.lanes.values()) yield due.sorted();
    return;
  }

  for (const { priorityQueues } of schedulingClass.queueEntry.classes) {
    const queue = priorityQueues.find(({ priority }) => priority === options.priority);
    yield tasksInList(queue?.first ?? null);
    yield queue?.requeued.sorted() ?? [];
  }
}

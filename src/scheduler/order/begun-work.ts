import type { TaskEntry } from '../../cluster/state/entries.js';
import { tasksInList } from '../../cluster/state/walk.js';
import { FIRST_PLACE, placeOf, type Task } from '../../model/model.js';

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
  const places: number[] = [];
  let lastBegun = place + 1;
  let hasGivenUp = false;
  let lists = 0;

  for (const due of listRivals(task)) {
    let visits = 0;
    for (const other of due) {
      const isBehind = other.options.priority === priority && placeOf(other) > place;
      const isNext = isBehind && other.status.begunPlace === 0;
      if (isNext) places.push(placeOf(other));
      else if (isBehind) lastBegun = Math.max(lastBegun, placeOf(other));
      if (isNext || other.options.priority < priority || ++visits === MAX_TASKS_PER_LIST) break;
    }

    lists++;
    hasGivenUp ||= visits === MAX_TASKS_PER_LIST || lists === MAX_LISTS;
    if (lists === MAX_LISTS) break;
  }

  if (places.length === 0)
    places.push(lastBegun + (hasGivenUp ? (lastSeq - place) * BLIND_SHARE : 0));
  return Math.floor(Math.min(...places)) + FIRST_PLACE;
}

/** The due tasks of the task's queue and group, in several lists that are each in order. */
function* listRivals({ lane, schedulingClass, options }: TaskEntry): Generator<Iterable<Task>> {
  if (lane !== null) for (const { due } of lane.group.lanes.values()) yield due.sorted();
  else
    for (const { priorityQueues } of schedulingClass.queueEntry.classes) {
      const queue = priorityQueues.find(({ priority }) => priority === options.priority);
      yield tasksInList(queue?.first ?? null);
      yield queue?.requeued.sorted() ?? [];
    }
}

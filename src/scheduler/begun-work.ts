import type { TaskEntry } from '../cluster/state/entries.js';
import { ungroupedTasks } from '../cluster/state/walk.js';
import { FIRST_PLACE, placeOf, type Task } from '../model/model.js';

/** These limit the search for one suspension. */
const MAX_CLASSES = 64;
const MAX_TASKS_PER_CLASS = 32;
/** The share of its way to the end of the queue that a task moves at most if the search gives up. */
const BLIND_SHARE = 1 / 16;

/**
 * The place of a task after the wait that it begins now: just behind the next due task of its queue,
 * group and priority. So begun work stays ahead of the backlog, and yet each round of the tasks that
 * poll lets one other task start. `lastSeq` is the cluster's queuedSeq. The leader puts the result in
 * the log, because the indexes that this reads may differ between replicas.
 */
export function findNextPlace(task: TaskEntry, lastSeq: number): number {
  const place = task.status.begunPlace || FIRST_PLACE;
  const { priority } = task.options;
  const guess = place + 1 + (lastSeq - place) * BLIND_SHARE;
  const findBehind = (due: Iterable<Task>): number[] => {
    let visits = 0;
    for (const other of due) {
      if (other.options.priority < priority) break;
      if (other.options.priority === priority && placeOf(other) > place) return [placeOf(other)];
      if (++visits === MAX_TASKS_PER_CLASS) return [guess];
    }
    return [];
  };
  const places: number[] = [];
  let classes = 0;
  for (const due of listRivals(task)) {
    places.push(...(++classes > MAX_CLASSES ? [guess] : findBehind(due)));
    if (classes > MAX_CLASSES) break;
  }
  return Math.floor(places.length === 0 ? place + 1 : Math.min(...places)) + FIRST_PLACE;
}

/** The due tasks of the task's queue and group, in order for each class. */
function* listRivals({ lane, schedulingClass }: TaskEntry): Generator<Iterable<Task>> {
  if (lane !== null) for (const { due } of lane.group.lanes.values()) yield due.sorted();
  else for (const each of schedulingClass.queueEntry.classes) yield ungroupedTasks(each);
}

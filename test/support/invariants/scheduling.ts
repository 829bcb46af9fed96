import type { SchedulingClass } from '../../../src/cluster/state/entries.ts';
import { ungroupedTasks } from '../../../src/cluster/state/queues/start-order.ts';
import type { ClusterState, TaskEntry } from '../../../src/cluster/state/state.ts';
import { placeOf, type Task } from '../../../src/model/task.ts';
import { invariant } from '../../../src/model/util/invariant.ts';

/**
 * Checks the lists and heaps in which pending tasks wait for the scheduler. A scheduling class has
 * the tasks with equal requirements, in one "level" for each priority.
 */
export function checkQueues(state: ClusterState): void {
  const { classes, active, delayed, quarantined } = state.queues;
  const shared = new Map<SchedulingClass, number>();
  for (const task of state.tasks.values())
    shared.set(task.schedulingClass, (shared.get(task.schedulingClass) ?? 0) + 1);

  let queued = delayed.items.length + quarantined.items.length;
  for (const task of state.tasks.values()) if (task.queued === 'blocked') queued++;
  quarantined.items.forEach((task, i) => {
    const isInPlace =
      task.queued === 'quarantined' &&
      task.heapIndex === i &&
      task.status.quarantinedUntil > state.nowMs;
    invariant(
      isInPlace,
      'those that wait for a node without tasks are quarantined tasks, and know their place',
      task.id,
      task.queued,
      i,
    );
  });

  for (const schedulingClass of classes.values()) {
    const { key } = schedulingClass;
    invariant(
      classes.get(key) === schedulingClass && schedulingClass.tasks === shared.get(schedulingClass),
      'a scheduling class lives as long as a task has it',
      key,
      schedulingClass.tasks,
    );
    invariant(
      active.has(schedulingClass) === schedulingClass.placeable > 0,
      'a scheduling class is active while a task of it can be placed',
      key,
      schedulingClass.placeable,
    );
    queued += checkSchedulingClass(schedulingClass);
  }
  for (const schedulingClass of active)
    invariant(
      classes.get(schedulingClass.key) === schedulingClass,
      'an active scheduling class is a known one',
      schedulingClass.key,
    );

  const pending = [...state.tasks.values()].filter(
    (task) => task.status.state === 'pending',
  ).length;
  invariant(queued === pending, 'every pending task is queued once', queued, pending);

  delayed.items.forEach((task, i) => {
    const parent = delayed.items[(i - 1) >> 1];
    invariant(
      task.heapIndex === i &&
        task.queued === 'delayed' &&
        (i === 0 || !delayed.before(task, parent as TaskEntry)),
      'the delayed tasks are a heap',
      task.id,
      i,
    );
  });
}

/** Returns the number of placeable tasks in the class. */
function checkSchedulingClass(schedulingClass: SchedulingClass): number {
  const { key, priorityQueues } = schedulingClass;
  let seen = 0;
  priorityQueues.forEach((queue, i) => {
    let last = 0;
    invariant(
      i === 0 || queue.priority < (priorityQueues[i - 1] as typeof queue).priority,
      'levels go from high to low',
      key,
      queue.priority,
    );
    invariant(
      priorityQueues.length === 1 || queue.first !== null || queue.requeued.items.length > 0,
      'only a sole level is empty',
      key,
      queue.priority,
    );

    let before: TaskEntry | null = null;
    for (let queued = queue.first; queued !== null; queued = queued.next) {
      invariant(
        queued.previous === before && queued.schedulingClass === schedulingClass,
        'the list of a level is whole',
        key,
        queued.queuedSeq,
      );
      invariant(
        queued.queued === 'listed' && queued.options.priority === queue.priority,
        'the list of a level has its own',
        key,
      );
      invariant(placeOf(queued) > last, 'the list of a level is in order', key, last);
      last = placeOf(queued);
      seen++;
      before = queued;
    }
    invariant(queue.last === before, 'the list of a level ends with its last', key);

    queue.requeued.items.forEach((task, index) => {
      const parent = queue.requeued.items[(index - 1) >> 1];
      invariant(
        task.heapIndex === index &&
          task.queued === 'requeued' &&
          task.options.priority === queue.priority &&
          task.schedulingClass === schedulingClass,
        'the returned tasks know their place',
        key,
        task.id,
      );
      invariant(
        index === 0 || !queue.requeued.before(task, parent as TaskEntry),
        'the returned tasks are a heap',
        key,
        task.id,
      );
      seen++;
    });
  });

  checkWalk(schedulingClass, seen);
  for (const { lanes } of schedulingClass.queueEntry.groups.values())
    seen += lanes.get(schedulingClass)?.due.items.length ?? 0;
  invariant(
    seen === schedulingClass.placeable,
    'a scheduling class counts its placeable tasks',
    key,
    seen,
    schedulingClass.placeable,
  );
  return seen;
}

/** ungroupedTasks must give each placeable task once, in order. */
function checkWalk(schedulingClass: SchedulingClass, expected: number): void {
  let steps = 0;
  let before: Task | null = null;
  for (const task of ungroupedTasks(schedulingClass)) {
    const inOrder =
      before === null ||
      task.options.priority < before.options.priority ||
      (task.options.priority === before.options.priority &&
        (placeOf(task) - placeOf(before) || task.queuedSeq - before.queuedSeq) > 0);
    invariant(inOrder, 'the walk is by priority, then by age', schedulingClass.key, task.id);
    before = task;
    steps++;
  }
  invariant(
    steps === expected,
    'the walk meets every placeable task',
    schedulingClass.key,
    steps,
    expected,
  );
}

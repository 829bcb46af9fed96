/*
 * The scheduler can place a task while the batch that submits or releases it is still *in flight*,
 * which means proposed but not yet applied (in-flight.ts). The state's queues do not list such
 * tasks yet, so these functions group and sort them.
 */

import type { Requirements } from '../../cluster/state/entries.ts';
import { requirementsKey, sameRequirements } from '../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { NEW_STATUS, placeOf, type Task, type TaskSpec } from '../../model/task.ts';

/**
 * The part of a pending task that a plan uses. `queuedSeq` numbers tasks in order of submission.
 */
export type WaitingTask = TaskSpec & Pick<Task, 'status' | 'queuedSeq'>;

export const toWaiting = (
  { id, run, input, options, own }: TaskSpec,
  queuedSeq: number,
): WaitingTask => ({
  id,
  run,
  input,
  options,
  own,
  status: NEW_STATUS,
  queuedSeq,
});

/** Tasks in flight with the same requirements. */
export interface TaskGroup {
  readonly requirements: Requirements;
  readonly tasks: WaitingTask[];
}

/**
 * Groups the tasks that fit on the same nodes. PERF: a key is computed only for a task whose
 * requirements differ from those of the previous task.
 */
export function groupByRequirements(tasks: WaitingTask[]): TaskGroup[] {
  const [first] = tasks;
  if (first !== undefined && tasks.every((task) => sameRequirements(first, task)))
    return [{ requirements: first, tasks }];

  const groups = new Map<string, TaskGroup>();
  let latest: TaskGroup | null = null;
  for (const task of tasks) {
    if (latest === null || !sameRequirements(latest.requirements, task)) {
      const key = requirementsKey(task);
      latest = groups.get(key) ?? { requirements: task, tasks: [] };
      groups.set(key, latest);
    }
    latest.tasks.push(task);
  }
  return [...groups.values()];
}

/**
 * Yields the tasks of a group in order of placement. A repeated submit of a task that already
 * exists is left out.
 */
export function* inOrder(
  state: ClusterState,
  tasks: WaitingTask[],
): Generator<WaitingTask, void, undefined> {
  tasks.sort((a, b) => b.options.priority - a.options.priority || placeOf(a) - placeOf(b));
  for (const task of tasks) {
    // A task with links to other tasks is being released by them, so it exists already.
    const isRepeatedSubmit = task.own.links === null && state.tasks.get(task.id) !== undefined;
    if (!isRepeatedSubmit) yield task;
  }
}

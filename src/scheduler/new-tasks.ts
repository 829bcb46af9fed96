import type { Needs } from '../cluster/state/entries.js';
import { needsKey, sameNeeds } from '../cluster/state/queue.js';
import type { ClusterTime } from '../model/time.js';
import type { ClusterState } from '../cluster/state/state.js';
import type { Command } from '../model/command.js';
import type { Task, TaskSpec } from '../model/model.js';

/** The part of a pending task that a plan uses. */
export type WaitingTask = Pick<Task, 'spec' | 'queuedSeq'>;

/** Tasks of one block with the same needs. */
export interface Group {
  readonly needs: Needs;
  readonly tasks: WaitingTask[];
}

/** The tasks that these commands submit and that may start at once. */
export function newTasksOf(commands: readonly Command[], nowMs: ClusterTime): TaskSpec[] {
  const newTasks: TaskSpec[] = [];
  for (const command of commands)
    if (command.type === 'submit' && command.task.delay === 0 && command.task.runAt <= nowMs)
      newTasks.push(command.task);
  return newTasks;
}

/**
 * Groups the tasks by their needs. Their order is after all pending tasks. PERF: computes a key
 * only if a task differs from the one before it.
 */
export function groupByNeeds({ queuedSeq }: ClusterState, newTasks: readonly TaskSpec[]): Group[] {
  const groups = new Map<string, Group>();
  let latest: Group | null = null;
  let place = queuedSeq;
  for (const spec of newTasks) {
    if (latest === null || !sameNeeds(latest.needs, spec)) {
      const key = needsKey(spec);
      latest = groups.get(key) ?? { needs: spec, tasks: [] };
      groups.set(key, latest);
    }
    latest.tasks.push({ spec, queuedSeq: ++place });
  }
  return [...groups.values()];
}

/** The tasks of a group in order of placement, without those that were submitted before. */
export function* inOrder(
  state: ClusterState,
  { tasks }: Group,
): Generator<WaitingTask, void, undefined> {
  tasks.sort((a, b) => b.spec.priority - a.spec.priority || a.queuedSeq - b.queuedSeq);
  for (const task of tasks) if (state.tasks.get(task.spec.id) === undefined) yield task;
}

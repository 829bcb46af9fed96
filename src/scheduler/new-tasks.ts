import type { Requirements } from '../cluster/state/entries.js';
import { requirementsKey, sameRequirements } from '../cluster/state/queue.js';
import type { ClusterTime } from '../model/time.js';
import type { ClusterState } from '../cluster/state/state.js';
import type { Command } from '../model/command.js';
import type { Task, TaskSpec } from '../model/model.js';

/** The part of a pending task that a plan uses. */
export type WaitingTask = TaskSpec & Pick<Task, 'queuedSeq'>;

const toWaiting = ({ id, run, input, options, own }: TaskSpec, queuedSeq: number): WaitingTask => ({
  id,
  run,
  input,
  options,
  own,
  queuedSeq,
});

/** Tasks of one batch with the same requirements. */
export interface TaskGroup {
  readonly requirements: Requirements;
  readonly tasks: WaitingTask[];
}

/** The tasks that these commands submit and that may start at once. */
export function getNewTasks(commands: readonly Command[], nowMs: ClusterTime): TaskSpec[] {
  const newTasks: TaskSpec[] = [];
  for (const command of commands)
    if (
      command.type === 'submit' &&
      command.task.own.delay === 0 &&
      command.task.own.runAt <= nowMs &&
      command.task.own.links === null
    )
      newTasks.push(command.task);
  return newTasks;
}

/** New tasks sort after pending ones. PERF: computes a key only when the requirements change. */
export function groupByRequirements(
  { queuedSeq }: ClusterState,
  newTasks: readonly TaskSpec[],
): TaskGroup[] {
  const [first] = newTasks;
  if (first !== undefined && newTasks.every((spec) => sameRequirements(first, spec)))
    return [
      {
        requirements: first,
        tasks: newTasks.map((spec, i) => toWaiting(spec, queuedSeq + i + 1)),
      },
    ];
  const groups = new Map<string, TaskGroup>();
  let latest: TaskGroup | null = null;
  let index = queuedSeq;
  for (const spec of newTasks) {
    if (latest === null || !sameRequirements(latest.requirements, spec)) {
      const key = requirementsKey(spec);
      latest = groups.get(key) ?? { requirements: spec, tasks: [] };
      groups.set(key, latest);
    }
    latest.tasks.push(toWaiting(spec, ++index));
  }
  return [...groups.values()];
}

/** The tasks of a group in order of placement, without repeated submits. */
export function* inOrder(
  state: ClusterState,
  { tasks }: TaskGroup,
): Generator<WaitingTask, void, undefined> {
  tasks.sort((a, b) => b.options.priority - a.options.priority || a.queuedSeq - b.queuedSeq);
  for (const task of tasks)
    if (task.own.links !== null || state.tasks.get(task.id) === undefined) yield task;
}

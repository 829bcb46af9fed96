/*
 * Suppose that an ordered group applies the changes of one account, and the second change fails.
 * With `haltOnFailure`, the third change must not run. A *halt* records the failed task and its
 * place, and blocks the group until a user retries or deletes that task, or resumes the group after
 * it.
 *
 * A task's place in its group is its `groupSeq`. Lower numbers run first.
 */

import type { Outcome } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import { type Halt, queueOf } from '../../../model/queue.ts';
import { groupSeqOf, type Task } from '../../../model/task.ts';
import { dependencyId } from '../../../model/workflow.ts';
import { findAwaited } from '../../queries/tasks/awaited-tasks.ts';
import { findTask } from '../../queries/views.ts';
import { indexHalt, removeHalt } from '../../state/queues/ordered-groups.ts';
import type { ApplyContext, ClusterState, TaskEntry } from '../../state/state.ts';

/** The dependencies and workflows without which the task cannot be retried. A halt keeps them. */
function listNeededForRetry(tasks: ClusterState['tasks'], task: Task): TaskId[] {
  const needs: TaskId[] = [];
  let { links } = task.own;
  while (links !== null) {
    const { parent, dependsOn } = links;
    // Dependencies within the same workflow need no entry, because the workflow keeps its members.
    for (const id of dependsOn.map(dependencyId)) {
      if (parent === undefined || !id.startsWith(`${parent}:`)) needs.push(id);
    }
    if (parent === undefined) break;

    needs.push(parent);
    links = tasks.get(parent)?.own.links ?? null;
  }
  return needs;
}

/** Halts the group of a task that has just failed, if its queue asks for that. */
export function haltGroup({ queues, tasks }: ClusterState, task: TaskEntry): void {
  const queue = task.schedulingClass.queueEntry;
  const { group } = task.own;
  if (!queue.settings.haltOnFailure || task.options.allowFailure) return;

  const needs = listNeededForRetry(tasks, task);
  const halt = { taskId: task.id, queue: queue.name, group, groupSeq: groupSeqOf(task), needs };
  // A salvaged state can have a halt whose task is unfinished.
  removeHalt(queues, task.id);
  indexHalt(queues, queue, halt);
  queues.dirtyHalts.set(task.id, halt);
}

/**
 * The halt that this failed task has caused. It remembers the task's place in its group for a
 * retry.
 */
export const findOwnHalt = ({ queues }: ClusterState, id: TaskId): Halt | undefined =>
  queues.halts.get(id)?.halt;

/**
 * Whether the task `waiter` cannot finish before `failed` is retried, because the waiter, or a task
 * for which it waits, is behind a halt at `failed` or at a member of `failed`. Such a waiter must
 * not block that retry with its unique key, or each of the two would wait for the other.
 */
export function waitsForRetry(state: ClusterState, waiter: TaskId, failed: TaskId): boolean {
  if (state.queues.halts.size === 0) return false;
  const ownHalt = findOwnHalt(state, failed);
  if (ownHalt === undefined && !state.queues.keptByHalts.has(failed)) return false;

  const isBehindHalt = (id: TaskId): boolean => {
    const task = state.tasks.get(id);
    if (task?.status.state !== 'pending' || task.options.kind !== 'job') return false;
    // If `failed` is a workflow, the halt is that of a member, and names the workflow in `needs`.
    const halt = ownHalt ?? task.schedulingClass.queueEntry.halts.get(task.own.group)?.first?.halt;
    return (
      halt?.queue === queueOf(task) &&
      halt.group === task.own.group &&
      halt.groupSeq < groupSeqOf(task) &&
      (halt === ownHalt || halt.needs.includes(failed))
    );
  };

  if (isBehindHalt(waiter)) return true;
  // If the waiter waits for too many tasks to visit, its key keeps blocking the retry.
  const awaited = findAwaited(state, [waiter])?.ends ?? [];
  return [...awaited].some(isBehindHalt);
}

/**
 * Lets a group continue without this failed task, and without the tasks that failed before it in
 * the group. Repeating the command changes nothing, so a repeat cannot skip a later failure.
 */
export function resumeAfter(context: ApplyContext, queue: string | null, id: TaskId): Outcome {
  const { state, index, lookup } = context;
  const entry = state.queues.halts.get(id);
  const task = findTask(state, id, lookup);
  const taskQueue = task === null ? undefined : queueOf(task);
  const actualQueue = entry?.halt.queue ?? taskQueue;
  if (actualQueue !== queue) return { code: 'taskNotFound', taskId: id };
  if (entry === undefined && state.tasks.has(id))
    return { code: 'taskNotFinished', taskId: id, state: (task as Task).status.state };

  // The heap has the group's halts, earliest first. Remove them up to and including this task's.
  const heap = entry?.queue.halts.get(entry.halt.group);
  while (heap?.first !== undefined && state.queues.halts.has(id))
    removeHalt(state.queues, heap.first.halt.taskId);
  return { code: 'ok', revision: index };
}

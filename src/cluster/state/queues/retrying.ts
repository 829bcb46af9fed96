/*
 * A task is *retrying* from a failure until its next try begins. Either it is pending after a
 * failed attempt, or one of its steps is in a backoff, during which the task may be running or
 * suspended. So this is not a state or a pending reason, but an index beside them. It follows from
 * the tasks and their waits, is not stored, and no outcome of `apply` depends on it.
 */

import type { TaskId } from '../../../model/ids.ts';
import { awaitsRetry } from '../../../model/tasks/attempts.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import type { TaskEntry } from '../entries.ts';
import type { ClusterState } from '../state.ts';

/** Called after the status or the waits of a task have changed. */
export function updateRetrying({ histories }: ClusterState, task: TaskEntry): void {
  const { retrying, retryingByGroup, kind } = task.schedulingClass.queueEntry;
  const { stepRetries } = histories;
  const hasRetryingStep =
    stepRetries.size > 0 && task.status.finishedAt === null && stepRetries.has(task.id);
  const isRetryingNow = hasRetryingStep || awaitsRetry(task);

  // PERF: for a healthy queue, every change of every task ends here.
  if (!isRetryingNow && retrying.size === 0) return;
  if (kind !== 'job' || isRetryingNow === retrying.has(task)) return;
  if (isRetryingNow) retrying.add(task);
  else retrying.delete(task);
  addToSum(retryingByGroup, task.own.group, isRetryingNow ? 1 : -1);
}

export function isRetrying({ tasks }: ClusterState, id: TaskId): boolean {
  const task = tasks.get(id);
  return task?.schedulingClass.queueEntry.retrying.has(task) === true;
}

/**
 * Says which tasks a retry "with dependents" follows, by id and by filter alike:
 *
 * - The tasks that have recorded one of the retried task's *causes* as their own.
 * - The parent that has failed because of the retried child, and then the dependents of that parent.
 */

import { listReopenedChildren } from '../../../../cluster/commands/steps/manual-retry.ts';
import { findOwner, findParent } from '../../../../cluster/queries/steps/parents.ts';
import type { Reader } from '../../../../cluster/queries/workflows/workflows.ts';
import type { TaskId } from '../../../../model/ids.ts';
import type { Task } from '../../../../model/task.ts';
import { getEnding } from '../../../../model/workflow.ts';

/**
 * The array and workflow around a task. Suppose that two elements have failed, and the first is
 * retried. The array fails again, and now its dependents record the array itself as their cause.
 */
export function listEnclosingIds(reader: Reader, task: Task): TaskId[] {
  const parent = findParent(reader, task);
  return parent === null ? [] : [parent.id, ...listEnclosingIds(reader, parent)];
}

/** The retry of one member does not take back the cancel of its whole workflow. */
export const mayFollowEnclosing = (dependent: Task): boolean =>
  getEnding(dependent).outcome !== 'cancelled';

/** The task whose `runChildren` needs this child, or this workflow of children, to succeed. */
export function findAwaitingParent(
  reader: Reader,
  task: Task,
): { readonly parent: Task; readonly workflowId: TaskId } | null {
  if (task.options.allowFailure) return null;
  const workflow = findParent(reader, task) ?? task;
  const parent = findOwner(reader, workflow);
  // The parent may have started afresh, or continued as new, since it has started these children.
  const since = parent?.status.history?.since ?? Number.POSITIVE_INFINITY;
  return parent && since <= workflow.submitted.revision
    ? { parent, workflowId: workflow.id }
    : null;
}

/** A cancelled parent stays cancelled. A parent that has reacted to the failure cannot be retried. */
export function hasFailedBecauseOf(reader: Reader, parent: Task, workflowId: TaskId): boolean {
  const { state, result } = parent.status;
  if (state !== 'failed') return false;
  return (
    listReopenedChildren(reader, parent).includes(workflowId) ||
    result?.errors[0]?.code === 'childFailed'
  );
}

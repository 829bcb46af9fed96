/*
 * Suppose that a parent charges a card, its child `ship` fails, and the parent refunds the money.
 * The child is now a failed task like any other, but running it would ship a refunded order. So a
 * bulk retry leaves a child out if one of its ancestors has given up on it.
 *
 * The search goes up from the child, and asks each parent whether it still waits for the task below
 * it, or would wait again after a plain retry. The search ends early at a task whose parent need
 * not wait for it: a task with `allowFailure`, or a task whose retry only undoes it.
 *
 * Rules: docs/reference/step-rules.md#children-in-a-bulk-retry.
 */

import type { TaskId } from '../../../model/ids.js';
import type { Task } from '../../../model/model.js';
import { hasUndoBegun } from '../../../model/undo.js';
import { findTaskOrRemains, type Reader } from '../../queries/workflows.js';
import { findRetryObstacle, isPastDeadline, listReopenedChildren } from './reopen.js';
import { isCancelled } from './waits.js';

/**
 * The workflow through which a parent may have given up on this finished task. Returns null if the
 * task may be retried whatever its ancestors have done.
 */
export function findWorkflowToCheck(task: Task, fresh: boolean): TaskId | null {
  const { links } = task.own;
  if (links?.owner !== undefined) return task.id;
  if (links?.parent === undefined || task.options.allowFailure) return null;
  return !fresh && hasUndoBegun(task) ? null : links.parent;
}

/**
 * Returns the nearest ancestor that has given up on the children in this workflow. Returns null if
 * there is no such ancestor, or if the workflow does not hold the children of a handler.
 * `getRetry` says whether and how the same bulk retry is about to retry a task.
 */
export function findAncestorThatGaveUp(
  reader: Reader,
  firstWorkflowId: TaskId,
  getRetry: (id: TaskId) => 'plain' | 'fresh' | null = () => null,
): TaskId | null {
  let workflow = findTaskOrRemains(reader, firstWorkflowId);

  while (workflow?.own.links?.owner !== undefined) {
    const parentId = workflow.own.links.owner;
    const parent = findTaskOrRemains(reader, parentId);
    const header = parent?.status.history;
    // A parent gets a new history from `continueAsNew` or `fresh`, or if its id is used again.
    if (!parent || !header || header.since > workflow.submitted.revision) return parentId;

    const retry = getRetry(parentId);
    const staysCancelled = parent.status.state === 'cancelled' && retry === null;
    if (retry === 'fresh' || staysCancelled) return parentId;
    if (!waitsFor(reader, parent, workflow.id)) return parentId;

    const nextId = parent.options.allowFailure ? undefined : parent.own.links?.parent;
    workflow = nextId === undefined ? null : findTaskOrRemains(reader, nextId);
  }
  return null;
}

/** The reason for leaving a child out, followed by advice. `ancestorId` may be kept secret. */
export function describeGivenUp(childId: TaskId, ancestorId: TaskId | null): string {
  const ancestor = ancestorId === null ? 'one of its ancestors' : `its ancestor ${ancestorId}`;
  return `${ancestor} no longer waits for it, and may have undone or replaced its work, so a bulk retry leaves it out. To run it anyway: quorate retry ${childId}`;
}

/** Whether the parent waits for these children now, or would wait after a plain retry. */
function waitsFor(reader: Reader, parent: Task, workflowId: TaskId): boolean {
  const { state, finishedAt } = parent.status;
  if (finishedAt === null) {
    const wait = reader.state.histories.findByWorkflow(workflowId);
    return wait !== undefined && !isCancelled(parent, wait);
  }

  const isDeleted = parent.own.links?.isDigest === true;
  if (state === 'succeeded' || isDeleted || isPastDeadline(reader, parent)) return false;
  return (
    listReopenedChildren(reader, parent).includes(workflowId) &&
    findRetryObstacle(reader, parent) === null
  );
}

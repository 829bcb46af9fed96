/*
 * Suppose that a parent charges a card, its child `ship` fails, and the parent refunds the money.
 * The child is now a failed task like any other, but running it would ship a refunded order. So a
 * child is not retried if one of its ancestors has given up on it.
 *
 * The search goes up from the child, and asks each parent whether it still waits for the task below
 * it, or would wait again after a plain retry. A parent need not wait for a task with `allowFailure`,
 * so above such a task, the search only asks whether an ancestor has discarded its work. A task whose
 * retry only undoes it needs no search.
 *
 * Rules: docs/guides/managing-tasks.md#why-a-task-may-not-run-again.
 */

import type { TaskId } from '../../../model/ids.ts';
import { getUndoState, hasUndoBegun } from '../../../model/steps/undo.ts';
import type { Task } from '../../../model/task.ts';
import { hasRule } from '../../../model/versions.ts';
import { findTaskOrRemains, type Reader } from '../../queries/workflows/workflows.ts';
import { findForcedDescendant } from './forced-descendants.ts';
import {
  findRetryObstacle,
  hasActedOnError,
  isPastDeadline,
  listReopenedChildren,
} from './manual-retry.ts';
import { isCancelled } from './waits.ts';

/** afterRepair: the user may be repairing the children that stand in the way of the task's retry. */
type Retry = 'plain' | 'fresh' | 'afterRepair' | null;

export interface WorkflowToCheck {
  readonly id: TaskId;
  /** Whether the task that is retried has `allowFailure`. */
  readonly isOptional: boolean;
}

/**
 * The workflow through which a parent may have given up on this finished task. Returns null if the
 * task may be retried whatever its ancestors have done.
 */
export function findWorkflowToCheck(task: Task, fresh: boolean): WorkflowToCheck | null {
  const { links } = task.own;
  if (links?.owner !== undefined) return { id: task.id, isOptional: false };
  if (links?.parent === undefined || (!fresh && hasUndoBegun(task))) return null;
  return { id: links.parent, isOptional: task.options.allowFailure };
}

/**
 * Returns the nearest ancestor that has given up on the children in this workflow. Returns null if
 * there is no such ancestor, or if the workflow does not hold the children of a handler.
 * `getRetry` says whether and how the same call is about to retry a task.
 */
export function findAncestorThatGaveUp(
  reader: Reader,
  first: WorkflowToCheck,
  getRetry: (id: TaskId) => Retry = () => null,
): TaskId | null {
  let workflow = findTaskOrRemains(reader, first.id);
  let { isOptional } = first;

  while (workflow?.own.links?.owner !== undefined) {
    if (isOptional && !hasRule(reader.state, 'undoingCoversAllowedFailures')) return null;
    const parentId = workflow.own.links.owner;
    const parent = findTaskOrRemains(reader, parentId);
    if (parent === null) return isOptional ? null : parentId;

    const hasGivenUp = isOptional
      ? hasDiscardedWork(parent, workflow)
      : hasStoppedWaiting(reader, parent, workflow, getRetry(parentId));
    if (hasGivenUp) return parentId;

    isOptional ||= parent.options.allowFailure;
    const nextId = parent.own.links?.parent;
    workflow = nextId === undefined ? null : findTaskOrRemains(reader, nextId);
  }
  return null;
}

/** A parent gets a new history from `continueAsNew` or `fresh`, or if its id is used again. */
const hasNewHistory = ({ status: { history } }: Task, workflow: Task): boolean =>
  history === null || history.since > workflow.submitted.revision;

function hasStoppedWaiting(reader: Reader, parent: Task, workflow: Task, retry: Retry): boolean {
  if (hasNewHistory(parent, workflow)) return true;
  if (retry === 'afterRepair' && awaitsRepairOfChild(reader, parent, workflow.id)) return false;
  const staysCancelled = parent.status.state === 'cancelled' && retry !== 'plain';
  if (retry === 'fresh' || staysCancelled) return true;
  return !waitsFor(reader, parent, workflow.id);
}

/** Whether a retry of the parent would be refused with the advice to deal with a child first. */
function awaitsRepairOfChild(reader: Reader, parent: Task, workflowId: TaskId): boolean {
  const { state } = parent.status;
  if ((state !== 'failed' && state !== 'cancelled') || hasUndoBegun(parent)) return false;
  return (
    !hasActedOnError(reader, parent) &&
    listReopenedChildren(reader, parent).includes(workflowId) &&
    (findRetryObstacle(reader, parent) ?? findForcedDescendant(reader, parent)) !== null
  );
}

/** Whether the parent is undone or being undone, or has started afresh, as it may after an undoing. */
function hasDiscardedWork(parent: Task, workflow: Task): boolean {
  if (!hasNewHistory(parent, workflow))
    return hasUndoBegun(parent) || getUndoState(parent) === 'running';

  const { history, retriedAt } = parent.status;
  const hasOnlyContinued = (history?.firstSince ?? Infinity) <= workflow.submitted.revision;
  return retriedAt > workflow.submitted.at && !hasOnlyContinued;
}

/** The reason for refusing a child, followed by advice. `ancestorId` may be kept secret. */
export function describeGivenUp(ancestorId: TaskId | null, advice: string): string {
  const ancestor = ancestorId === null ? 'one of its ancestors' : `its ancestor ${ancestorId}`;
  return `${ancestor} no longer waits for it, and may have undone or replaced its work. ${advice}`;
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

/*
 * Suppose that a parent charges a card, its child `ship` fails, and the parent refunds the money.
 * The child is now a failed task like any other, but running it would ship a refunded order. So a
 * bulk retry leaves a child out if one of its ancestors has given up on it.
 *
 * The search goes up from the child, and asks each parent whether it still waits for the task below
 * it, or would wait again after a plain retry. The search ends early at a task whose parent need
 * not wait for it: a task with `allowFailure`, or a task that undoes work.
 *
 * Rules: docs/reference/step-rules.md#children-in-a-bulk-retry.
 */

import type { TaskId } from '../../../model/ids.js';
import type { Task } from '../../../model/model.js';
import type { HistoryHeader } from '../../../model/stored-history.js';
import { findTaskOrRemains, type Reader } from '../../queries/workflows.js';
import { readEntry } from '../../state/history/records.js';
import {
  findRetryObstacle,
  isPastDeadline,
  listReopenedChildren,
  onlyUndoes,
  stillWaits,
} from './reopen.js';

/**
 * The workflow through which a parent may have given up on this finished task. Returns null if the
 * task may be retried whatever its ancestors have done.
 */
export function findWorkflowToCheck(reader: Reader, task: Task, fresh: boolean): TaskId | null {
  const { links } = task.own;
  if (links?.owner !== undefined) return task.id;
  if (links?.parent === undefined || task.options.allowFailure) return null;
  return !fresh && onlyUndoes(reader, task) ? null : links.parent;
}

/**
 * Returns the nearest ancestor that has given up on the children in this workflow. Returns null if
 * there is no such ancestor, or if the workflow does not hold the children of a handler.
 * `startsAfresh` says whether a task is about to forget its children, because of `fresh`.
 */
export function findAncestorThatGaveUp(
  reader: Reader,
  firstWorkflowId: TaskId,
  startsAfresh: (id: TaskId) => boolean = () => false,
): TaskId | null {
  let workflow = findTaskOrRemains(reader, firstWorkflowId);

  while (workflow?.own.links?.owner !== undefined) {
    const { owner: parentId, isUndoing } = workflow.own.links;
    if (isUndoing) return null;

    const parent = findTaskOrRemains(reader, parentId);
    const header = parent?.status.history;
    // A parent gets a new history from `continueAsNew` or `fresh`, or if its id is used again.
    if (!parent || !header || header.since > workflow.submitted.revision) return parentId;
    if (startsAfresh(parentId)) return parentId;

    if (wasStartedToUndo(reader, header, workflow)) return null;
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
    return wait !== undefined && stillWaits(reader, parent, wait);
  }

  const isDeleted = parent.own.links?.isDigest === true;
  if (state === 'succeeded' || isDeleted || isPastDeadline(reader, parent)) return false;
  return (
    listReopenedChildren(reader, parent).includes(workflowId) &&
    findRetryObstacle(reader, parent) === null
  );
}

/**
 * Whether the parent has started these children in order to undo its work. Such children are inside
 * `nonCancellable`, but ordinary work can be there too. The children count as ordinary work if
 * their failure is the parent's first error, and the parent has reacted to that error.
 *
 * This finds the undoings that lack `isUndoing`: those that follow an error of the handler's own
 * code, which leaves no entry, and those that began before cluster version 8.
 */
function wasStartedToUndo(reader: Reader, header: HistoryHeader, workflow: Task): boolean {
  const index = findWaitIndex(reader, header, workflow);
  if (index === null) return false;

  const { entry, end } = readEntry(reader, header, index);
  if (entry.nonCancellable !== true) return false;
  if (end === undefined || end >= header.actedOn) return true;

  let errorIndex = end;
  while (errorIndex > index) errorIndex = readEntry(reader, header, errorIndex).previousError ?? -1;
  return errorIndex >= 0;
}

/**
 * The index of the entry that has started the workflow, or null. That entry has the time of the
 * workflow's submit, and times never run backwards, so a binary search finds the entry.
 */
function findWaitIndex(reader: Reader, header: HistoryHeader, workflow: Task): number | null {
  let low = 0;
  let high = header.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (readEntry(reader, header, middle).at < workflow.submitted.at) low = middle + 1;
    else high = middle;
  }

  for (let index = low; index < header.length; index++) {
    const { at, workflowId } = readEntry(reader, header, index);
    if (workflowId === workflow.id) return index;
    if (at > workflow.submitted.at) break;
  }
  return null;
}

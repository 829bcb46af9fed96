/*
 * Reads the history of a task (docs/internals/state.md#the-history-of-a-task), and the results of
 * its children. The children of one `runChildren` call are the members of a workflow, whose *owner*
 * is the parent task.
 */

import type { TaskId } from '../../../model/ids.ts';
import {
  type CheckpointValue,
  type HistoryEntry,
  type HistoryPage,
  isLongHistory,
} from '../../../model/steps/history.ts';
import { measureName } from '../../../model/steps/names.ts';
import { chooseRulesVersion } from '../../../model/steps/task-rules.ts';
import { hasIrreversibleWork } from '../../../model/steps/undo.ts';
import type { Attempt, Task } from '../../../model/task.ts';
import { hasBegun, hasHistory } from '../../../model/tasks/attempts.ts';
import { compressedBytes } from '../../../model/tasks/payload-size.ts';
import { shell } from '../../../model/text/shell.ts';
import type { ClusterState, TaskEntry } from '../../state/state.ts';
import { findRow, headerOf, readEntry, readRow, readRowName } from '../../state/steps/records.ts';
import { findTaskOrRemains, listMembers, type Reader, resultView } from '../workflows/workflows.ts';

/**
 * The unfinished workflows of a task's children. Workflows that are older than the task are left
 * out, because they belong to a former task with the same id.
 */
export const listOpenChildren = ({ histories }: ClusterState, task: Task): TaskEntry[] =>
  [...(histories.children.get(task.id) ?? [])].filter(
    ({ submitted }) => submitted.revision >= task.submitted.revision,
  );

/** The workflow of these children, or null if it is gone. */
export function findChildren(reader: Reader, owner: Task, id: TaskId): Task | null {
  const workflow = findTaskOrRemains(reader, id);
  return workflow?.own.links?.owner === owner.id ? workflow : null;
}

/** The task whose `runChildren` has started this task, finished or not, or null if there is none. */
export function findParentOrRemains(reader: Reader, child: Task): Task | null {
  const workflowId = child.own.links?.parent;
  const workflow = workflowId === undefined ? null : findTaskOrRemains(reader, workflowId);
  const parentId = workflow?.own.links?.owner;
  const parent = parentId === undefined ? null : findTaskOrRemains(reader, parentId);
  // A task that was submitted later has only reused the parent's id.
  return parent !== null && parent.submitted.revision <= child.submitted.revision ? parent : null;
}

/** The rules that the task's next attempt is offered (model/steps/task-rules.ts). */
export function findRulesVersion(reader: Reader, task: Task): number | undefined {
  const parentHeader = findParentOrRemains(reader, task)?.status.history ?? null;
  return chooseRulesVersion(reader.state, task.status.history, parentHeader);
}

/** A child, or the workflow of a call's children, was deleted while its parent could still run. */
export class ChildGoneError extends Error {
  constructor(parent: Task, id: TaskId) {
    super(
      shell`the children of task ${parent.id} are incomplete, because ${id} was deleted. To finish that delete, run: quorate delete ${parent.id}`,
    );
  }
}

/** Without the error, a parent would take the rest for all its children, and return a wrong sum. */
function* listChildren(reader: Reader, parent: Task, workflowId: TaskId, from: number) {
  const workflow = findChildren(reader, parent, workflowId);
  if (workflow === null) throw new ChildGoneError(parent, workflowId);

  for (const { index, id, task: child } of listMembers(reader, workflow, from)) {
    if (child === null) throw new ChildGoneError(parent, id);
    yield { index, id, child };
  }
}

/**
 * Like `listResults`, for the children with this name. The values never change: a child that had
 * not succeeded when the wait ended has none, even if it was retried since. To continue a list,
 * pass the `position` of a result as the last argument. Throws ChildGoneError.
 */
export function* listChildResults(reader: Reader, task: Task, name: string, [from = 0]: number[]) {
  const ended = findRow(reader, task.status.history, 'children', name);
  if (!ended) return;
  for (const { index, id, child } of listChildren(reader, task, ended.workflowId, from)) {
    const hadSucceeded =
      child.status.state === 'succeeded' && child.status.finishedSeq <= ended.finishedSeq;
    yield { position: [index], result: resultView(id, hadSucceeded ? child : null) };
  }
}

/**
 * The children that the entry at `entryIndex` has started, for a parent that asks which have
 * failed. `result` is null for a child that had succeeded when the wait ended. Throws
 * ChildGoneError.
 */
export function* listChildFailures(
  reader: Reader,
  task: Task,
  entryIndex: number,
  [from = 0]: number[],
) {
  const header = headerOf(task);
  if (entryIndex >= header.length) return;
  const { entry, workflowId } = readEntry(reader, header, entryIndex);
  if (workflowId === undefined) return;

  const endedSeq = findRow(reader, header, 'children', entry.name)?.finishedSeq ?? Infinity;
  for (const { index, id, child } of listChildren(reader, task, workflowId, from)) {
    const hadSucceeded = child.status.state === 'succeeded' && child.status.finishedSeq <= endedSeq;
    const { error = null, errors = [] } = child.status.result ?? {};
    const result = {
      id,
      value: null,
      exitCode: null,
      output: '',
      state: child.status.state,
      error,
      // Leave out the stack frames and the members of each error.
      errors: errors.map(({ frames, members, ...fields }) => fields),
      needsUndo: isLeftToParent(child),
    };
    yield { position: [index], result: hadSucceeded ? null : result };
  }
}

/** Whether a child that has not succeeded in time may have done work that it does not undo itself. */
function isLeftToParent(child: Task): boolean {
  const { state, history, attempts } = child.status;
  if (state === 'succeeded' || hasIrreversibleWork(child)) return true;
  if (history?.undo !== undefined) return false;

  // A worker can be lost before it has reported the start.
  return hasHistory(child) || attempts.some((run) => hasBegun(run) || run.outcome === 'lost');
}

/** How many names of signals are searched, beginning with the newest. */
const MAX_SEARCHED_NAMES = 2000;

/** The names of the signals that no wait has taken, each with their number. */
export function listUnusedSignals(reader: Reader, task: Task): [name: string, count: number][] {
  const header = headerOf(task);
  const found: [string, number][] = [];
  const first = Math.max(0, header.counts.inbox - MAX_SEARCHED_NAMES);
  let left = header.unusedSignals;
  // There is one `inbox` row for each name, which counts its signals.
  for (let at = header.counts.inbox - 1; at >= first && left > 0; at--) {
    const { sent, taken } = readRow(reader, header, 'inbox', at);
    if (sent > taken) found.push([readRowName(reader, header, 'inbox', at), sent - taken]);
    left -= sent - taken;
  }
  return found.reverse();
}

/**
 * The prefix of the idempotency keys of an unfinished task's steps. No task id contains a `~`, so
 * the suffix for the generation cannot cause a collision. The generation rises when a task starts
 * afresh. A child's key builds on the `stepKey` of its workflow.
 */
export function getStepKey({ tasks }: ClusterState, { id, own, status }: Task): string {
  const workflow = own.links?.parent && tasks.get(own.links.parent);
  const inherited = workflow?.own.links?.stepKey;
  const key = workflow && inherited ? inherited + id.slice(workflow.id.length) : id;
  return status.generation === 0 ? key : `${key}~${status.generation}`;
}

/** What reading one record counts towards the size of a page. */
const READ_BYTES = 1024;

const measureRead = ({ name, payload }: HistoryEntry | CheckpointValue): number =>
  READ_BYTES + measureName(name) + compressedBytes(payload);

/**
 * Entries from index `from` on, then values. The page ends with the record that reaches `maxBytes`.
 * Without `valuesFrom`, it has no values.
 */
export function readHistory(
  reader: Reader,
  task: Task,
  { from, valuesFrom }: { readonly from: number; readonly valuesFrom?: number },
  maxBytes: number,
): HistoryPage {
  const header = headerOf(task);
  const valueCount = header.counts.value;
  const entries: HistoryEntry[] = [];
  const values: CheckpointValue[] = [];
  let bytes = 0;

  for (let index = from; index < header.length && bytes < maxBytes; index++) {
    const { entry } = readEntry(reader, header, index);
    entries.push(entry);
    bytes += measureRead(entry);
  }

  for (let index = valuesFrom ?? valueCount; index < valueCount && bytes < maxBytes; index++) {
    const { at: _, ...value } = readRow(reader, header, 'value', index);
    values.push(value);
    bytes += measureRead(value);
  }

  return { length: header.length, valueCount, entries, values };
}

/** Whether the worker of this attempt may have kept the handler's run, so that it needs no replay. */
export const mayBeKept = (
  { status }: Pick<Task, 'status'>,
  attempt: Attempt | undefined,
): attempt is Attempt =>
  attempt?.outcome === 'suspended' && isLongHistory(status.history?.length ?? 0);

/** The last entries of the history, as far back as they are ends of waits or reach `maxBytes`. */
export function readLastEnds(reader: Reader, task: Task, maxBytes: number): HistoryEntry[] {
  const header = headerOf(task);
  const ends: HistoryEntry[] = [];
  let bytes = 0;

  for (let index = header.length - 1; index >= 0 && bytes < maxBytes; index--) {
    const { entry } = readEntry(reader, header, index);
    if (entry.kind !== 'end') break;
    ends.push(entry);
    bytes += measureRead(entry);
  }
  return ends.reverse();
}

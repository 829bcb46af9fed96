/*
 * Suppose that a step reads a model's answer from a stream, and the task is cancelled. The model's
 * client ends the stream quietly, so the step returns half an answer. A payment that finishes just
 * after the cancel looks the same, and a saga needs its value to undo it. So the worker stores the
 * value in both cases, and marks the step with `wasAborted`.
 *
 * The mark matters only when a retry withdraws the cancel. The user must then choose whether such
 * steps run again, or keep their values. Reasons: docs/decisions/tasks.md#aborted-steps.
 *
 * The header of a parent lists the last ten descendants that have stored such a step, so that a
 * retry can check them without reading all children. The header also keeps the choice until the
 * children are retried.
 */

import type { TaskId } from '../../../model/ids.ts';
import { ABORTED_STEPS_FLAG } from '../../../model/steps/history.ts';
import type { HistoryHeader } from '../../../model/steps/stored-history.ts';
import type { Task } from '../../../model/task.ts';
import { formatFirst } from '../../../model/text/counts.ts';
import { shell } from '../../../model/text/shell.ts';
import type { Reader } from '../../queries/workflows/workflows.ts';
import type { ApplyContext, ClusterState, TaskEntry } from '../../state/state.ts';
import { changeHeader, headerOf, putEntry, readEntry } from '../../state/steps/records.ts';
import { deliver } from './waits.ts';

/**
 * One noted child is enough to refuse the retry of its parent. More are noted in case that child
 * has been retried by hand.
 */
const MAX_NOTED_CHILDREN = 10;
const MAX_NAMED_STEPS = 5;

export interface AbortedStep {
  readonly index: number;
  readonly name: string;
}

/** Lists the steps that the cancel at `cancelIndex` has aborted. */
export function listAbortedSteps(
  context: Reader,
  header: HistoryHeader,
  cancelIndex: number | undefined,
): AbortedStep[] {
  if (cancelIndex === undefined) return [];

  const steps: AbortedStep[] = [];
  for (let index = cancelIndex + 1; index < header.length; index++) {
    const { kind, name, wasAborted } = readEntry(context, header, index).entry;
    if (kind === 'step' && wasAborted) steps.push({ index, name });
  }
  return steps;
}

/** Discards the value of a step, so that the next attempt runs the step again. */
export function withdrawStep(context: ApplyContext, task: TaskEntry, { index }: AbortedStep): void {
  const header = headerOf(task);
  putEntry(context, header, index, { ...readEntry(context, header, index), isWithdrawn: true });
  changeHeader(context, task, { steps: header.steps - 1 });
  deliver(context, task, { kind: 'reopen', name: '', ref: index });
}

/**
 * Tells the ancestors of a child about its aborted step, so that their retry need not search for
 * it.
 */
export function noteAbortedChild(context: ApplyContext, child: TaskEntry): void {
  const { state } = context;
  for (let parent = findParent(state, child); parent; parent = findParent(state, parent)) {
    const { history } = parent.status;
    if (history === null) return;
    changeHeader(context, parent, { abortedChildren: withChild(history.abortedChildren, child) });
  }
}

/** Adds a child to a list in a header, and drops the oldest child if the list is full. */
export function withChild(noted: readonly TaskId[] | undefined, child: Task): TaskId[] {
  const others = noted?.filter((id) => id !== child.id) ?? [];
  return [...others, child.id].slice(-MAX_NOTED_CHILDREN);
}

/** The unfinished task that has started this task with `runChildren`. */
export function findParent({ tasks }: ClusterState, child: Task): TaskEntry | undefined {
  const workflowId = child.own.links?.parent;
  const parentId = workflowId && tasks.get(workflowId)?.own.links?.owner;
  const parent = parentId && tasks.get(parentId);
  // A task that was submitted later has only reused the parent's id.
  return parent && parent.submitted.revision < child.submitted.revision ? parent : undefined;
}

/**
 * Why the task `retriedId` needs a choice. The steps belong to `ownerId`, which may be its child.
 */
export function describeAbortedSteps(
  steps: readonly AbortedStep[],
  ownerId: TaskId,
  retriedId: TaskId,
): string {
  const names = formatFirst(steps, MAX_NAMED_STEPS, ({ name }) => JSON.stringify(name));
  const noun = steps.length === 1 ? 'step' : 'steps';
  const owner = ownerId === retriedId ? '' : ` of its child ${ownerId}`;
  const retry = (choice: string): string =>
    shell`quorate retry ${ABORTED_STEPS_FLAG} ${choice} ${retriedId}`;

  return `the ${noun} ${names}${owner} returned after the cancel had aborted the signal, and may have done only part of the work. To run the ${noun} again: ${retry('repeat')}. To continue with what was returned: ${retry('keep')}. In the SDK, the option is abortedSteps`;
}

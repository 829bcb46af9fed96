/*
 * The sentences of `quorate explain` about a handler's steps and waits. A task is *closing* if its
 * outcome is decided, but its cancelled children have not stopped yet.
 */

import { listOpenChildren } from '../../cluster/queries/steps/history.ts';
import { countSubtasks } from '../../cluster/queries/tasks/subtasks.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { describeWaits, FOREVER } from '../../model/steps/history.ts';
import type { OpenWait } from '../../model/steps/stored-history.ts';
import { hasUndoBegun } from '../../model/steps/undo.ts';
import type { Task } from '../../model/task.ts';
import { formatSubtasks } from '../../model/tasks/subtasks.ts';
import { shell } from '../../model/text/shell.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { Explanation } from '../../protocol/schemas/explanation.ts';
import type { ExplainContext } from './context.ts';

const MAX_LISTED = 10;

/** A sentence about the finished steps of a task, if it has any. */
export function describeSteps({ status }: Task): string[] {
  if (!status.history?.steps) return [];
  const { steps, lastStep } = status.history;
  return [`Finished steps: ${steps}, most recently ${JSON.stringify(lastStep)}.`];
}

/** A sentence for each step of a running task that waits for its next try. */
export function describeRetries(
  { histories }: ClusterState,
  { id, status }: Task,
  { time }: { time(at: ClusterTime): string },
): string[] {
  if (status.state !== 'running') return [];
  return histories
    .listWaits(id)
    .filter(({ kind }) => kind === 'backoff')
    .slice(0, MAX_LISTED)
    .map(({ name, until, line }) => {
      // `line` is set if the try is due, but has to wait in line behind a limit.
      const wait = line ? 'for a rate limit or hold of its queue or group' : `until ${time(until)}`;
      return `The next try of step ${JSON.stringify(name)} waits ${wait}.`;
    });
}

/** A sentence for a task that is being undone, or whose handler runs on after a cancel or deadline. */
export function describeUndo(task: Task): string[] {
  const { id, status } = task;
  if (status.undoReason === null || status.closing !== null) return [];

  const advice = shell`To end the task without undoing its work: quorate cancel --force ${id}.`;
  if (hasUndoBegun(task)) return [`It is being undone. ${advice}`];
  const cause = status.cancelRequested ? 'was cancelled' : 'has missed its deadline';
  return [`It ${cause}, and its handler is still running to undo its work. ${advice}`];
}

/** Explains what a suspended task waits for, and how to end the wait. */
export function explainSuspension(
  state: ClusterState,
  task: Task,
  { time, canSee }: ExplainContext,
): Pick<Explanation, 'summary' | 'unblock' | 'waitsFor'> {
  const waitsFor = listOpenChildren(state, task)
    .slice(0, MAX_LISTED)
    .map(({ id }) => id);
  if (task.status.closing !== null) return explainClosing(task, waitsFor);

  const waits = state.histories.listWaits(task.id);
  const until = waits.reduce((first, wait) => Math.min(first, wait.until), FOREVER);
  const limit = until === FOREVER ? '' : `, at most until ${time(until)}`;
  const children = countSubtasks(state, task, canSee);
  const progress = children === null ? '' : ` Children: ${formatSubtasks(children)}.`;

  const toAdvice = ({ kind, name, workflowId }: OpenWait): string => {
    // No period follows these words, because a pasted period would become a part of the name.
    const words = name.startsWith('-') ? [task.id, '--', name] : [task.id, name];
    if (kind === 'wait') return shell`Send the signal: quorate signal ${words}`;
    if (kind === 'children')
      return shell`See what its children wait for: quorate explain ${workflowId ?? task.id}.`;
    if (kind === 'sleep') return shell`Wait, or end the sleep: quorate wake ${words}`;
    return `Wait, or try step ${JSON.stringify(name)} again now: ${shell`quorate retry ${task.id}`}.`;
  };

  return {
    summary: `Suspended, and not using a worker slot. It waits for ${describeWaits(waits)}${limit}.${progress}`,
    unblock: waits.slice(0, MAX_LISTED).map(toAdvice),
    waitsFor,
  };
}

function explainClosing(task: Task, waitsFor: string[]) {
  return {
    summary: `It will finish as ${task.status.closing?.state} when its cancelled children have stopped.`,
    unblock: [
      ...waitsFor.map((id) => shell`See what its children wait for: quorate explain ${id}.`),
      shell`Finish it without waiting for them: quorate cancel --force ${task.id}.`,
    ],
    waitsFor,
  };
}

/*
 * Suppose that a handler charges a card in a step with an `undo`, and then fails. Only the managers
 * know whether the task will run again, so they decide when the money is refunded. The field `undo`
 * of the history's header goes through these phases:
 *
 *   declared   A step with an `undo` has begun. The task may still succeed.
 *   begun      The task would have finished without success, and its children have stopped. It runs
 *              again instead, and its worker calls the `undo` functions (steps/undos.ts).
 *   done       The worker has stored that every `undo` has succeeded.
 *
 * When the phase is `done`, the task finishes in the way that it would have finished before. If the
 * task finishes in the phase `begun`, its undoing is outstanding, and a retry continues the undoing.
 *
 * When an irreversible step succeeds, the steps so far can no longer be undone. The field is then
 * removed, until a later step declares an `undo`. held-undos.ts has the consequences for its parent.
 *
 * While undos are open, an irreversible step needs an `undo` of its own, because it may fail after
 * its effect. If every such failure left the undoing outstanding, a declined card would keep a seat
 * held and page somebody. The empty step after protected children is exempt. We cannot see that a
 * function is empty, so if an exempt step does fail, its undoing stays outstanding.
 *
 * Rules: docs/guides/sagas.md. Reasons: docs/decisions/tasks.md#steps.
 */

import { UNDO_FAILED, UNDO_REASON } from '../../../model/steps/undo.ts';
import type { AttemptResult, FinishedState, Task } from '../../../model/task.ts';
import { invariant } from '../../../model/util/invariant.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeHeader, headerOf, putRow, readEntry } from '../../state/steps/records.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { markInProgress } from '../tasks/attempts.ts';
import { requeue } from '../tasks/create.ts';
import { holdUndosOfAncestors } from './held-undos.ts';
import { append } from './waits.ts';

interface Ending extends Pick<AttemptResult, 'error' | 'errors' | 'nonRetryable'> {
  readonly state: FinishedState;
}

/**
 * Lets a task run again in order to undo its steps, and remembers how the task would have finished.
 * The task must be in no queue and on no node. It is placed like any other retry.
 */
export function beginUndoing(
  context: ApplyContext,
  task: TaskEntry,
  state: FinishedState,
  { error, errors, nonRetryable }: AttemptResult,
): void {
  const ending = JSON.stringify({ state, error, errors, nonRetryable } satisfies Ending);
  const entry = { kind: 'undoing', name: '' } as const;
  const index = append(context, task, { entry, at: context.state.nowMs, ending });

  // The handler's work will not continue, so a retry must leave its errors and waits as they are.
  const undo = { phase: 'begun', index, epoch: task.status.epoch } as const;
  changeHeader(context, task, { undo, actedOn: index, retriesChildren: false });
  putRow(context, task, 'parked', '', []);

  markInProgress(context, task);
  changeTask(context, task, {
    state: 'pending',
    nodeId: null,
    backoffUntil: 0,
    suspension: null,
    closing: null,
    deadlineMissed: false,
    undoReason: UNDO_REASON,
    result: null,
  });
  requeue(context, task);
  context.state.recorder.recordTask(task);
}

/** Called for a worker's entries of the kinds `undoable` and `undone`. */
export function noteUndoEntry(
  context: ApplyContext,
  task: TaskEntry,
  kind: 'undoable' | 'undone',
): void {
  const { undo } = headerOf(task);
  if (kind === 'undoable' && undo === undefined)
    changeHeader(context, task, { undo: { phase: 'declared' } });
  else if (kind === 'undone' && undo?.phase === 'begun')
    changeHeader(context, task, { undo: { ...undo, phase: 'done' } });
}

/** Called for a worker's entry of the kind `irreversibleDone`. */
export function noteIrreversibleWork(context: ApplyContext, task: TaskEntry): void {
  const { undo: _, undoHeldBy: __, ...header } = headerOf(task);
  changeTask(context, task, { history: { ...header, irreversible: 'done' } });
  holdUndosOfAncestors(context, task);
}

/** A forced cancel undoes nothing. A retry removes this mark again. */
export function setForced(context: ApplyContext, task: TaskEntry, isForced: boolean): void {
  const { undo } = headerOf(task);
  if (undo?.phase === 'declared') changeHeader(context, task, { undo: { ...undo, isForced } });
}

/** How a task whose undoing has begun will finish, if all its undos succeed. */
export function readEnding(context: ApplyContext, task: Task): Ending {
  const header = headerOf(task);
  const { undo } = header;
  const ending = undo && 'index' in undo && readEntry(context, header, undo.index).ending;
  invariant(!!ending, 'an undoing has the ending that caused it', task.id);
  return JSON.parse(ending) as Ending;
}

/** How a task finishes whose undoing has begun. `state` and `result` are those of its last run. */
export function endUndoing(
  context: ApplyContext,
  task: TaskEntry,
  state: FinishedState,
  result: AttemptResult,
): { readonly state: FinishedState; readonly result: AttemptResult } {
  const { state: endedAs, ...failure } = readEnding(context, task);
  if (headerOf(task).undo?.phase === 'done')
    return { state: endedAs, result: { ...result, ...failure } };

  const message = `${result.error}. The undoing began after: ${failure.error}`;
  const errors = [{ name: 'UndoError', message, code: UNDO_FAILED }, ...result.errors];
  return {
    state: state === 'cancelled' ? state : 'failed',
    result: { ...result, error: `${UNDO_FAILED}: ${message}`, errors },
  };
}

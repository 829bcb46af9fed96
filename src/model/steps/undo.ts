/*
 * Questions about a task whose steps have an `undo` (docs/guides/steps.md). Such a task is either
 * completed or undone, unless it has passed an irreversible step. cluster/commands/steps/undo.ts
 * changes the state that these functions read.
 */

import type { TaskId } from '../ids.ts';
import type { Attempt, AttemptResult, FinishedState, Task } from '../task.ts';
import { isJob } from '../tasks/kind.ts';
import type { HistoryHeader } from './stored-history.ts';
import { hasTaskRule } from './task-rules.ts';

/**
 * - running: The task is being undone.
 * - done: Every `undo` has succeeded, and no irreversible step has succeeded.
 * - outstanding: The task has ended without success, and some `undo` has not run or has failed.
 */
export const UNDO_STATES = ['running', 'done', 'outstanding'] as const;
export type UndoState = (typeof UNDO_STATES)[number];

/** The words for the lists of tasks in the CLI and the dashboard. */
export const UNDO_LABELS: { readonly [State in UndoState]: string } = {
  running: 'being undone',
  done: 'undone',
  outstanding: 'undo outstanding',
};

/** The `undoReason` of a task that is being undone, and the reason of the attempt that undoes it. */
export const UNDO_REASON = 'the task was undone';

/** A run that has undone its task is stored as `cancelled`, even if nobody has cancelled the task. */
export const getShownOutcome = ({
  outcome,
  reason,
}: Pick<Attempt, 'outcome' | 'reason'>): string | null =>
  outcome === 'cancelled' && reason === UNDO_REASON ? 'undone' : outcome;

/** The `code` of the error of a task whose undoing has begun, but has not been completed. */
export const UNDO_FAILED = 'undoFailed';

/** The `code` of the error of a task that could not undo a failed irreversible step before the next. */
export const EARLIER_UNDO_FAILED = 'earlierUndoFailed';

/** The errors in the use of steps. They are not stored in the history, so a deploy can repair them. */
const REPAIRABLE_CODES: ReadonlySet<unknown> = new Set([
  'duplicateStep',
  'duplicateWait',
  'nestedStep',
  'invalidStep',
  'stepMismatch',
  'secretInResult',
  'childRefused',
  'checkpointsTooLarge',
]);

export function isRepairable(result: Pick<AttemptResult, 'errors'> | null): boolean {
  const error = result?.errors[0];
  // An application's own errors may well have this name or this code, so both must match.
  const isSchemaError = error?.name === 'InvalidInputError' && error.code === 'invalidInput';
  return REPAIRABLE_CODES.has(error?.code) || isSchemaError;
}

/** The error of a result that cannot be stored. The name tells it from an application's own error. */
export const INVALID_RESULT = { name: 'InvalidResultError', code: 'invalidValue' } as const;

/** The `code` of the error of a handler that would collect too many results of other tasks. */
export const RESULTS_TOO_LARGE = 'resultsTooLarge';

/** Like `isRepairable`. A handler whose result is invalid has done its work, which must stay. */
export function awaitsRepair(
  header: HistoryHeader,
  result: Pick<AttemptResult, 'errors'> | null,
): boolean {
  const error = result?.errors[0];
  if (error?.code === RESULTS_TOO_LARGE) return hasTaskRule(header, 'boundedResults');
  if (error?.code === EARLIER_UNDO_FAILED) return hasTaskRule(header, 'irreversibleAlone');

  const isInvalidResult = error?.name === INVALID_RESULT.name && error.code === INVALID_RESULT.code;
  return isRepairable(result) || (isInvalidResult && hasTaskRule(header, 'exactValues'));
}

/** Whether the managers have decided to undo the task. From then on, it can no longer succeed. */
export function hasUndoBegun({ status }: Pick<Task, 'status'>): boolean {
  const phase = status.history?.undo?.phase;
  return phase === 'begun' || phase === 'done';
}

/** Whether an irreversible step has succeeded, so that some of the task's work will stay. */
export const hasIrreversibleWork = ({ status }: Pick<Task, 'status'>): boolean =>
  status.history?.irreversible === 'done';

/** Whether a task that is about to finish in this way must be undone first. */
export function needsUndo(
  { status, options }: Task,
  state: FinishedState,
  result: AttemptResult | null,
): boolean {
  const { history } = status;
  if (history?.undo?.phase !== 'declared' || history.undo.isForced || !isJob(options)) return false;
  if (state === 'succeeded' || history.undoHeldBy !== undefined) return false;

  const wasStopped = status.cancelRequested || status.undoReason !== null;
  return wasStopped || !awaitsRepair(history, result);
}

/** What users are told about the task's undoing, or null if there is nothing to tell. */
export function getUndoState(task: Task): UndoState | null {
  const { history, state, finishedAt, closing, result, undoReason } = task.status;
  if (history?.undo === undefined || state === 'succeeded') return null;
  if (finishedAt !== null) {
    if (history.undo.phase !== 'done') return 'outstanding';
    // People retry undone tasks with `fresh`, which would repeat the irreversible step.
    return hasIrreversibleWork(task) ? null : 'done';
  }

  if (hasUndoBegun(task)) return 'running';
  if (history.undoHeldBy !== undefined) return null;
  const willBeUndone =
    closing === null ? undoReason !== null : needsUndo(task, closing.state, result);
  return willBeUndone ? 'running' : null;
}

/** The descendant because of which somebody must decide on this finished task's undoing, if any. */
export function findUndoHolder(task: Task): TaskId | undefined {
  const awaitsDecision = getUndoState(task) === 'outstanding' && !hasUndoBegun(task);
  return awaitsDecision ? task.status.history?.undoHeldBy : undefined;
}

/** The fields of a task as the API shows it. */
interface ShownTask {
  readonly undo?: UndoState;
  readonly undoHeldBy?: string | undefined;
  readonly result: Pick<AttemptResult, 'errors'> | null;
}

/** Whether the task's undoing has begun and broken off, so that a retry completes the undoing. */
export const hasFailedUndo = (task: ShownTask): boolean =>
  task.undo === 'outstanding' && task.result?.errors[0]?.code === UNDO_FAILED;

/** A sentence for the CLI and the dashboard, or null if the task has no undoing. */
export function describeUndoState(task: ShownTask): string | null {
  if (task.undo === undefined) return null;
  if (task.undo === 'running') return 'The task is being undone.';
  if (task.undo === 'done') return 'The task has been undone.';
  if (task.undoHeldBy !== undefined)
    return `The undoing is outstanding, because the descendant ${task.undoHeldBy} has passed an irreversible step, or has not been undone. Retry the task to continue its work, or cancel it to undo it all the same.`;
  return hasFailedUndo(task)
    ? 'The undoing is outstanding. Retry the task to complete the undoing.'
    : 'The undoing is outstanding. Retry the task to continue its work, or cancel it to undo it.';
}

/*
 * What a manual retry does to a history. Suppose that the step `charge` has failed for good. A
 * replay of the history would only throw the stored error again. So the retry *withdraws* that
 * error, and the step runs again.
 *
 * An error stays if the handler has *acted on* it, by beginning another step such as `refund`. The
 * later entries make sense only after that error.
 *
 * The steps and waits inside `nonCancellable` are the handler's *undoing*. If the handler has acted
 * on a cancel, or its deadline has passed, a retry withdraws only the errors of the undoing.
 *
 * Rules: docs/internals/history.md#retries.
 */

import type { AbortedStepsChoice, HistoryEntry } from '../../../model/history.js';
import type { TaskId } from '../../../model/ids.js';
import type { Task } from '../../../model/model.js';
import type { HistoryHeader, OpenWait } from '../../../model/stored-history.js';
import { getCause, getEnding } from '../../../model/workflow.js';
import { findChildren } from '../../queries/history.js';
import { findTaskOrRemains, type Reader } from '../../queries/workflows.js';
import { changeTask, findEnded } from '../../state/change-task.js';
import { withCorrection } from '../../state/corrections.js';
import { findRemains } from '../../state/finished.js';
import {
  changeHeader,
  findRow,
  headerOf,
  putEntry,
  putRow,
  readEntry,
} from '../../state/history/records.js';
import type { ApplyContext, TaskEntry } from '../../state/state.js';
import {
  describeAbortedSteps,
  findParent,
  listAbortedSteps,
  withChild,
  withdrawStep,
} from './aborted-steps.js';
import { deliver, isCancelled, openWait } from './waits.js';

interface StoredError extends HistoryEntry {
  readonly index: number;
}

/** These failures are not replayed from the history, so a deploy can repair them. */
const REPAIRABLE_CODES: ReadonlySet<unknown> = new Set([
  'duplicateStep',
  'duplicateWait',
  'nestedStep',
  'invalidStep',
  'stepMismatch',
  'secretInResult',
  'childRefused',
  'checkpointsTooLarge',
  'invalidInput',
]);
/** How many generations of children a retry checks in advance. */
const MAX_CHECKED_DEPTH = 16;

export function isPastDeadline({ state }: Reader, task: Task): boolean {
  const { deadline } = withCorrection(state, task).own;
  return deadline !== 0 && deadline <= state.nowMs;
}

/**
 * Finds the errors that a retry withdraws.
 *
 * - `withdrawn` has the errors after which the handler has begun no step or children, oldest first.
 * - `lastError` is the index of the newest error before those errors, or -1.
 * - `isCancelled` says that the history has a cancel which is not withdrawn.
 * - `cancelIndex` is the index of the cancel, if the cancel is withdrawn.
 * - `hasFailedUndoing` says that a step or wait inside `nonCancellable` has a withdrawn error.
 */
function findErrors(context: Reader, task: Task, header: HistoryHeader) {
  const errors: StoredError[] = [];
  let { lastError } = header;
  // The errors form a chain, newest first. The handler has acted on the entries below `actedOn`.
  while (lastError >= header.actedOn) {
    const { entry, previousError = -1 } = readEntry(context, header, lastError);
    const { payload: _, ...fields } = entry;
    errors.push({ ...fields, index: lastError });
    lastError = previousError;
  }
  errors.reverse();

  const undoingErrors = errors.filter((error) => findCall(context, header, error).nonCancellable);
  const hasFailedUndoing = undoingErrors.length > 0;
  const undoesLate = hasFailedUndoing && isPastDeadline(context, task);
  const hasActedOnCancel = header.isCancelled && !errors.some(({ kind }) => kind === 'cancel');

  const withdrawn = undoesLate || hasActedOnCancel ? undoingErrors : errors;
  const cancelIndex = withdrawn.find(({ kind }) => kind === 'cancel')?.index;
  const isCancelled = header.isCancelled && cancelIndex === undefined;
  return { withdrawn, lastError, isCancelled, cancelIndex, hasFailedUndoing };
}

/** The entry of the step or wait that has ended with this error. */
const findCall = (reader: Reader, header: HistoryHeader, error: HistoryEntry): HistoryEntry =>
  error.ref === undefined ? error : readEntry(reader, header, error.ref).entry;

/** Whether the undoing of this finished task is incomplete, and a plain retry runs nothing else. */
export function onlyUndoes(reader: Reader, task: Task): boolean {
  const { history: header, state, attempts, result } = task.status;
  if (header === null) return false;

  const { hasFailedUndoing, isCancelled } = findErrors(reader, task, header);
  const mayRunOtherSteps = !isCancelled && !isPastDeadline(reader, task);
  if (mayRunOtherSteps) return false;
  if (hasFailedUndoing) return true;

  // An undoing can also break off without a stored error, for example if its workers are lost.
  const hasBrokenOff =
    attempts.at(-1)?.outcome === 'lost' || REPAIRABLE_CODES.has(result?.errors[0]?.code);
  return state === 'failed' && hasBrokenOff && endsInUndoing(reader, header);
}

/** Whether the last step or wait that the handler has stored is inside `nonCancellable`. */
function endsInUndoing(reader: Reader, header: HistoryHeader): boolean {
  for (let index = header.length - 1; index >= 0; index--) {
    const { kind, name, nonCancellable } = readEntry(reader, header, index).entry;
    // The entries of the managers have no name.
    if (kind !== 'note' && name !== '') return nonCancellable === true;
  }
  return false;
}

/** The workflows of the children that a plain retry of this finished task would run again. */
export function listReopenedChildren(reader: Reader, task: Task): TaskId[] {
  const header = task.status.history;
  if (header === null || header.isDiscarded) return [];

  const { withdrawn, isCancelled } = findErrors(reader, task, header);
  return listReopenedWaits(reader, header, withdrawn).flatMap((index) => {
    const { entry, workflowId, isAbandoned } = readEntry(reader, header, index);
    const staysCancelled = isCancelled && !entry.nonCancellable;
    return staysCancelled || isAbandoned ? [] : (workflowId ?? []);
  });
}

/** Whether an unfinished task still wants the children of this open wait to do their work. */
export const stillWaits = (reader: Reader, task: Task, wait: OpenWait): boolean =>
  !isCancelled(task, wait) && !readEntry(reader, headerOf(task), wait.index).isAbandoned;

/**
 * Suppose that a handler awaits a step and the child `ship` with `Promise.all`. The step fails, so
 * the handler refunds the order and fails, without waiting for `ship`. A retry opens the wait for
 * `ship` again, but must not run that child. So if a task has just failed in or after an undoing,
 * this marks the ordinary children that it had started before the error.
 */
export function abandonChildren(context: ApplyContext, task: Task): void {
  const { history: header, state, result } = task.status;
  if (header === null || state !== 'failed') return;
  const { withdrawn, lastError, hasFailedUndoing } = findErrors(context, task, header);
  if (lastError < 0 || !endsInUndoing(context, header)) return;

  // If the handler has failed with the error of children, it has gone on to await those children.
  // That error may be the `cause` of an error that the handler has made.
  const isChildFailure = result?.errors.some(({ code }) => code === 'childFailed');
  const hasAwaitedChildren = !hasFailedUndoing && isChildFailure;
  for (const index of listReopenedWaits(context, header, hasAwaitedChildren ? [] : withdrawn)) {
    const record = readEntry(context, header, index);
    const { kind, nonCancellable } = record.entry;
    if (kind === 'children' && !nonCancellable && index < lastError)
      putEntry(context, header, index, { ...record, isAbandoned: true });
  }
}

/** *Parked* waits were still open when the task ended. An error's `ref` is the wait that it ended. */
function listReopenedWaits(
  reader: Reader,
  header: HistoryHeader,
  withdrawn: StoredError[],
): number[] {
  const parked = findRow(reader, header, 'parked', '') ?? [];
  return [...parked, ...withdrawn.flatMap(({ ref }) => ref ?? [])].sort((a, b) => a - b);
}

/** The reason as a clause about the task, followed by advice. */
type RetryRefusal = string;

/**
 * Explains why a plain retry of this finished task would only replay its history to the same end.
 * Returns null if a retry can make progress.
 */
export function findRetryObstacle(context: Reader, task: Task, depth = 0): RetryRefusal | null {
  const { history: header, state, result } = task.status;
  if (header === null || depth > MAX_CHECKED_DEPTH) return null;

  const mayBeReplayed =
    result?.nonRetryable === true && !REPAIRABLE_CODES.has(result.errors[0]?.code);
  const { withdrawn, lastError, isCancelled, cancelIndex } = findErrors(context, task, header);
  const advice = `To run all its steps again, with their effects: quorate retry --fresh ${task.id}`;

  if (header.isDiscarded) return `its steps were not kept by the upgrade. ${advice}`;
  if (withdrawn.length === 0 && isCancelled && state === 'cancelled')
    return `its handler has acted on the cancel, so it would only be cancelled again. ${advice}`;

  // A cancel stops all children, so the retry would run the others beside a child that is undone.
  const wasCancelled = state === 'cancelled' || cancelIndex !== undefined;
  if (wasCancelled) {
    const undone = listUndoneChildren(context, header, listReopenedChildren(context, task));
    const obstacle = findChildObstacle(context, undone, depth);
    if (obstacle !== null) return obstacle;

    const halfUndone = undone.find((child) => hasBegunUndoing(context, child));
    if (halfUndone)
      return `its child ${halfUndone.id} has begun to undo its work. If that child has only failed at ordinary work inside nonCancellable, retry the child, and then this task. ${advice}`;
  }
  if (!mayBeReplayed || state !== 'failed') return null;

  // If only children have failed, the retry succeeds only if those children can be retried.
  const [first, second] = withdrawn;
  const hasOnlyFailedChildren = first?.code === 'childFailed' && second === undefined;
  if (hasOnlyFailedChildren) {
    const { workflowId } = readEntry(context, header, first.ref as number);
    const workflow = findChildren(context, task, workflowId as TaskId);
    const wereDeleted =
      workflow === null || (workflow.own.links?.isDigest && workflow.status.state !== 'succeeded');
    if (wereDeleted) return `its children were deleted. ${advice}`;

    const cause = workflow.status.finishedAt === null ? null : getCause(workflow);
    const child = cause && findRemains(context, cause);
    const undone = listUndoneChildren(context, header, [workflow.id]);
    const others = undone.filter(({ id }) => id !== cause);
    return findChildObstacle(context, child ? [child, ...others] : others, depth);
  }

  const hasActedOnAllErrors = withdrawn.length === 0 && lastError >= 0;
  if (!hasActedOnAllErrors) return null;
  const { entry } = readEntry(context, header, lastError);
  const { name } = findCall(context, header, entry);
  const what = name === '' ? 'the cancel' : `the failure of ${JSON.stringify(name)}`;
  return `its handler has begun other work after ${what}, so it would only fail again. ${advice}`;
}

function findChildObstacle(reader: Reader, children: Task[], depth: number): RetryRefusal | null {
  for (const child of children) {
    const obstacle = findRetryObstacle(reader, child, depth + 1);
    if (obstacle !== null) return `its child ${child.id} must be retried first, and ${obstacle}`;
  }
  return null;
}

function hasBegunUndoing(reader: Reader, task: Task): boolean {
  const header = task.status.history;
  if (header === null || header.isDiscarded) return false;
  const { hasFailedUndoing, isCancelled } = findErrors(reader, task, header);
  if (hasFailedUndoing || isCancelled) return true;
  // A handler can also undo after an error of its own, which its history does not show.
  return task.status.state === 'failed' && endsInUndoing(reader, header);
}

/** Whether the task has finished in a way that fails its parent's `runChildren`. */
const failsParent = (task: Task): boolean =>
  task.status.finishedAt !== null &&
  task.status.state !== 'succeeded' &&
  !getEnding(task).isAllowed;

/**
 * If a child that has just finished may stand in the way of its parent's retry, tells the parent.
 * Otherwise that retry would have to read all children, of which there can be many thousands.
 */
export function noteUndoneChild(context: ApplyContext, child: Task): void {
  if (!failsParent(child)) return;
  const parent = findParent(context.state, child);
  const header = parent?.status.history;
  if (!parent || !header) return;

  if (hasBegunUndoing(context, child) || findRetryObstacle(context, child) !== null)
    changeHeader(context, parent, { undoneChildren: withChild(header.undoneChildren, child) });
}

/** The noted children in these workflows, except for those that have been retried since. */
function listUndoneChildren(reader: Reader, header: HistoryHeader, workflowIds: TaskId[]): Task[] {
  const noted = header.undoneChildren?.flatMap((id) => findTaskOrRemains(reader, id) ?? []) ?? [];
  return noted.filter(
    (child) => failsParent(child) && workflowIds.some((id) => id === child.own.links?.parent),
  );
}

/** Why a retry of this finished task must say what happens to aborted steps, or null. */
export function findMissingChoice(context: Reader, task: Task): RetryRefusal | null {
  const childIds = task.status.history?.abortedChildren ?? [];
  const children = childIds.flatMap((id) => findEnded(context, id) ?? []);

  for (const owner of [task, ...children]) {
    const { id, status } = owner;
    if (status.history === null) continue;
    const { cancelIndex } = findErrors(context, owner, status.history);
    const steps = listAbortedSteps(context, status.history, cancelIndex);
    if (steps.length > 0) return describeAbortedSteps(steps, id, task.id);
  }
  return null;
}

/**
 * Withdraws the errors on which the handler has not acted, and opens the waits of a retried task
 * again. Returns the number of entries that it has visited.
 */
export function reopenHistory(
  context: ApplyContext,
  task: TaskEntry,
  choice?: AbortedStepsChoice,
): number {
  const header = task.status.history;
  if (header === null) return 0;

  const { withdrawn, lastError, isCancelled, cancelIndex } = findErrors(context, task, header);
  changeHeader(context, task, { lastError, isCancelled, lostBefore: 0 });
  for (const { index } of withdrawn)
    deliver(context, task, { kind: 'reopen', name: '', ref: index });

  const repeated = choice === 'repeat' ? listAbortedSteps(context, header, cancelIndex) : [];
  for (const step of repeated) withdrawStep(context, task, step);
  // The children are retried later, when the task runs again.
  if (header.abortedChildren) changeHeader(context, task, { abortedSteps: choice ?? null });

  const waits = listReopenedWaits(context, header, withdrawn);
  if (findRow(context, header, 'parked', '')?.length) putRow(context, task, 'parked', '', []);
  for (const index of waits) reopenWait(context, task, header, index);
  return withdrawn.length + repeated.length + waits.length;
}

/** A sleep keeps its date, the timeout of a signal begins anew, and a backoff is over. */
function reopenWait(
  context: ApplyContext,
  task: TaskEntry,
  header: HistoryHeader,
  index: number,
): void {
  const { nowMs } = context.state;
  const { end: _, ...record } = readEntry(context, header, index);
  const { kind } = record.entry;
  if (kind === 'backoff') record.until = nowMs;
  if (kind === 'wait' && record.delay !== undefined) record.until = nowMs + record.delay;
  if (kind === 'children') changeHeader(context, task, { retriesChildren: true });

  putEntry(context, header, index, record);
  openWait(context, task, index, record);
}

/**
 * Forgets the steps, checkpoints, signals and stream of a task. If the task had begun, its
 * generation rises, so that its steps get new keys.
 */
export function dropHistory(context: ApplyContext, task: TaskEntry): void {
  const { histories } = context.state;
  const { history, generation } = task.status;
  if (history === null) return;

  for (const wait of histories.listWaits(task.id)) histories.removeWait(wait);
  histories.drop(history);
  if (history.stream !== undefined) context.events.push({ type: 'streamed', taskId: task.id });
  context.state.attemptLogs.take(task.id);

  const hasBegun = history.length > 0 || history.isDiscarded;
  changeTask(context, task, { history: null, generation: generation + (hasBegun ? 1 : 0) });
}

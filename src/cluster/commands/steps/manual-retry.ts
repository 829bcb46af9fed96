/*
 * What a manual retry does to a history. Suppose that the step `charge` has failed for good. A
 * replay of the history would only throw the stored error again. So the retry *withdraws* that
 * error, and the step runs again.
 *
 * An error stays if the handler has *acted on* it, by beginning another step such as `refund`. The
 * later entries make sense only after that error.
 *
 * Once a task's undoing has begun (undo.ts), all earlier errors count as acted on. A retry then
 * withdraws only the error of an `undo`.
 *
 * An entry that begins a step or children says how many entries the handler had seen. The header
 * keeps the highest such number. A plain `retry` withdraws the failures, timeouts and the cancel
 * from there on, by appending a `reopen` for each. It also opens the waits again that were open at
 * the task's end. Children are retried only when their parent runs again.
 *
 * The retry is refused if it can withdraw nothing, the history has an error on which the handler
 * has acted, and the task ended by that cancel or by an error that is not retryable. It is also
 * refused if it depends on a child to which that applies. A child whose undoing has begun, or that
 * cannot be retried, is noted in its parent's header, which keeps the last ten such children, so
 * that a retry need not read all children. Other errors of the handler, and those of the engine,
 * can always be retried, because a deploy may have repaired them.
 *
 * If the handler has acted on a cancel, a retry withdraws only the errors inside `nonCancellable`.
 *
 * Before the retry of a child, the leader asks `abandoned-children.ts` whether the child's ancestors
 * still wait for it. `apply` asks again for a command with `unlessGivenUp`.
 */

import type { TaskId } from '../../../model/ids.ts';
import type { AbortedStepsChoice, HistoryEntry } from '../../../model/steps/history.ts';
import type { HistoryHeader } from '../../../model/steps/stored-history.ts';
import { awaitsRepair, hasIrreversibleWork, hasUndoBegun } from '../../../model/steps/undo.ts';
import type { Task } from '../../../model/task.ts';
import { shell } from '../../../model/text/shell.ts';
import { getCause, getEnding } from '../../../model/workflow.ts';
import { findChildren } from '../../queries/steps/history.ts';
import { findTaskOrRemains, type Reader } from '../../queries/workflows/workflows.ts';
import { withCorrection } from '../../state/clock-corrections.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeHeader, findRow, putEntry, putRow, readEntry } from '../../state/steps/records.ts';
import { changeTask, findEnded } from '../../state/tasks/change.ts';
import { findRemains } from '../../state/tasks/finished.ts';
import {
  describeAbortedSteps,
  findParent,
  listAbortedSteps,
  withChild,
  withdrawStep,
} from './aborted-steps.ts';
import { describeForcedChild, needsOwnRetry } from './forced-cancels.ts';
import { deliver, openWait } from './waits.ts';

interface StoredError extends HistoryEntry {
  readonly index: number;
}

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
 */
function findErrors(context: Reader, header: HistoryHeader) {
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

  // If the cancel stays, only the work that a cancel does not stop can run again.
  const hasActedOnCancel = header.isCancelled && !errors.some(({ kind }) => kind === 'cancel');
  const withdrawn = hasActedOnCancel
    ? errors.filter((error) => findCall(context, header, error).nonCancellable)
    : errors;

  const cancelIndex = withdrawn.find(({ kind }) => kind === 'cancel')?.index;
  const isCancelled = header.isCancelled && cancelIndex === undefined;
  return { withdrawn, lastError, isCancelled, cancelIndex };
}

/** Whether the handler has begun other work, such as a refund, after a failure or a cancel. */
export const hasActedOnError = (reader: Reader, { status: { history } }: Task): boolean =>
  history !== null && findErrors(reader, history).lastError >= 0;

/** The entry of the step or wait that has ended with this error. */
const findCall = (reader: Reader, header: HistoryHeader, error: HistoryEntry): HistoryEntry =>
  error.ref === undefined ? error : readEntry(reader, header, error.ref).entry;

/** The workflows of the children that a plain retry of this finished task would run again. */
export function listReopenedChildren(reader: Reader, task: Task): TaskId[] {
  const header = task.status.history;
  if (header === null) return [];

  const { withdrawn, isCancelled } = findErrors(reader, header);
  return listReopenedWaits(reader, header, withdrawn).flatMap((index) => {
    const { entry, workflowId } = readEntry(reader, header, index);
    const staysCancelled = isCancelled && !entry.nonCancellable;
    return staysCancelled ? [] : (workflowId ?? []);
  });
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

  const mayBeReplayed = result?.nonRetryable === true && !awaitsRepair(header, result);
  const { withdrawn, lastError, isCancelled, cancelIndex } = findErrors(context, header);
  const advice = shell`To run all its steps again, with their effects: quorate retry --fresh ${task.id}`;

  if (header.undo?.phase === 'done' && hasIrreversibleWork(task))
    return `the steps after its irreversible step have been undone. ${advice}`;
  if (header.undo?.phase === 'done') return `it has been undone. ${advice}`;
  if (hasUndoBegun(task)) return null;
  if (withdrawn.length === 0 && isCancelled && state === 'cancelled')
    return `its handler has acted on the cancel, so it would only be cancelled again. ${advice}`;

  // The retry must not run the task or its other children beside a child that is undone.
  const wasCancelled = state === 'cancelled' || cancelIndex !== undefined;
  const undone = listUndoneChildren(context, header, listReopenedChildren(context, task)).filter(
    (child) => wasCancelled || hasUndoBegun(child) || needsOwnRetry(context.state, child),
  );
  const obstacle = findChildObstacle(context, undone, depth);
  if (obstacle !== null) return obstacle;

  const stopped = undone.find((child) => staysStopped(context, child));
  if (stopped)
    return `a retry of its child ${stopped.id} would only complete that child's undoing or cancel. ${advice}`;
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
    const noted = listUndoneChildren(context, header, [workflow.id]);
    const others = noted.filter(({ id }) => id !== cause);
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
    if (needsOwnRetry(reader.state, child)) return describeForcedChild(child);

    const obstacle = findRetryObstacle(reader, child, depth + 1);
    if (obstacle !== null) return `its child ${child.id} must be retried first, and ${obstacle}`;
  }
  return null;
}

/** Whether this finished task would not return to its work, even if a plain retry is accepted. */
function staysStopped(reader: Reader, task: Task): boolean {
  const header = task.status.history;
  return header !== null && (hasUndoBegun(task) || findErrors(reader, header).isCancelled);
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

  const isObstacle =
    staysStopped(context, child) ||
    needsOwnRetry(context.state, child) ||
    findRetryObstacle(context, child) !== null;
  if (isObstacle)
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

  for (const { id, status } of [task, ...children]) {
    if (status.history === null) continue;
    const { cancelIndex } = findErrors(context, status.history);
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

  const { withdrawn, lastError, isCancelled, cancelIndex } = findErrors(context, header);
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

  const hasBegun = history.length > 0;
  changeTask(context, task, { history: null, generation: generation + (hasBegun ? 1 : 0) });
}

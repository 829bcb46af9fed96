/*
 * A handler can wait for a time (`sleep`), a signal (`wait`), the next try of a step (`backoff`) or
 * its `children`. The worker begins such a wait with an entry in the task's history. The wait is
 * then *open* until the managers append an `end` entry, whose `ref` is the index of the first
 * entry. That resumes the task if it was suspended. See
 * docs/internals/state.md#the-history-of-a-task.
 */

import type { TaskId } from '../../../model/ids.ts';
import {
  FOREVER,
  HELD_NOTE,
  type HistoryEntry,
  MAX_ENTRY_ERROR_CHARS,
  type WaitKind,
} from '../../../model/steps/history.ts';
import { measureName } from '../../../model/steps/names.ts';
import {
  type EntryRecord,
  type HistoryTables,
  type OpenWait,
  signalKey,
} from '../../../model/steps/stored-history.ts';
import type { Task } from '../../../model/task.ts';
import type { SerializedValue } from '../../../model/tasks/payload.ts';
import { compressedBytes, plainBytes } from '../../../model/tasks/payload-size.ts';
import { getCause } from '../../../model/workflow.ts';
import { nextWaitEndsAt } from '../../queries/steps/due-waits.ts';
import { updateRetrying } from '../../state/queues/retrying.ts';
import { dequeue } from '../../state/queues/waiting-tasks.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import {
  changeHeader,
  findRow,
  headerOf,
  putEntry,
  putRow,
  readEntry,
} from '../../state/steps/records.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { findRemains } from '../../state/tasks/finished.ts';
import { enqueueUnlessBlocked } from '../../state/tasks/unique-keys.ts';
import { doBoundedWork } from '../bounded-work.ts';
import { admitRetry, findClosedLimit } from './rate-limits.ts';

type End = Pick<HistoryEntry, 'payload' | 'code' | 'error'>;

const SUCCEEDED: End = {};
const TIMED_OUT: End = { code: 'signalTimeout', error: 'it did not come in time' };
const CANCELLED: End = { code: 'cancelled', error: 'the task was cancelled' };
/** Limits the work of one batch. If more waits are due, the leader proposes another `tick`. */
const MAX_ENDS_PER_BATCH = 1000;

/** Appends an entry without checking any limit, and returns its index. */
export function append(context: ApplyContext, task: TaskEntry, record: EntryRecord): number {
  const { kind, name, code, payload, error } = record.entry;
  const { length, bytes, expandedBytes, lastError } = headerOf(task);
  const isError = kind === 'failure' || kind === 'cancel' || code !== undefined;

  changeHeader(context, task, {
    length: length + 1,
    bytes: bytes + measureName(name) + compressedBytes(payload) + compressedBytes(error),
    expandedBytes: expandedBytes + plainBytes(payload),
    lastError: isError ? length : lastError,
  });

  // Errors are chained, so that a retry finds them without reading the whole history.
  const linked = isError ? { ...record, previousError: lastError } : record;
  putEntry(context, headerOf(task), length, linked);
  return length;
}

/**
 * Appends an entry that comes from the managers, not from the worker. The entry is sent to the
 * current attempt, or resumes the task if the task is suspended.
 */
export function deliver(context: ApplyContext, task: TaskEntry, entry: HistoryEntry): number {
  const { state, events } = context;
  const index = append(context, task, { entry, at: state.nowMs });

  const { nodeId, suspension } = task.status;
  if (nodeId !== null) events.push({ type: 'appended', nodeId, taskId: task.id });
  else if (suspension !== null && suspension.until > state.nowMs) {
    dequeue(state.queues, task);
    changeTask(context, task, { suspension: { until: state.nowMs } });
    if (enqueueUnlessBlocked(state, task)) context.placeable = true;
  }
  return index;
}

/** Whether a cancel of the task applies to this wait. */
export const isCancelled = (task: Task, { nonCancellable }: OpenWait): boolean =>
  headerOf(task).isCancelled && !nonCancellable;

export const toOpenWait = (
  taskId: TaskId,
  index: number,
  { entry, until = FOREVER, workflowId, isPostponed }: EntryRecord,
): OpenWait => ({
  taskId,
  index,
  kind: entry.kind as WaitKind,
  name: entry.name,
  until,
  workflowId: workflowId ?? null,
  nonCancellable: entry.nonCancellable === true,
  // By sending `totalDelay`, a worker asks that rate limits pace the next try (rate-limits.ts).
  ...(entry.kind === 'backoff' && entry.totalDelay !== undefined && { isPaced: true }),
  ...(isPostponed && { isPostponed }),
});

/**
 * Opens the wait that the entry at `index` has begun. The wait may end at once, for example because
 * its signal has already arrived. A wait for children never ends here.
 */
export function openWait(
  context: ApplyContext,
  task: TaskEntry,
  index: number,
  record: EntryRecord,
): OpenWait {
  const wait = toOpenWait(task.id, index, record);
  context.state.histories.addWait(wait);
  updateRetrying(context.state, task);

  if (wait.kind === 'children') return wait;
  if (isCancelled(task, wait)) endWait(context, task, wait, CANCELLED);
  else if (wait.kind === 'wait') {
    const payload = takeSignal(context, task, wait.name);
    if (payload !== undefined) endWait(context, task, wait, { payload });
  } else if (wait.isPaced && task.status.nodeId) {
    const blockingLimit = findClosedLimit(context.state, task);
    if (blockingLimit?.isLong) noteHeld(context, task, wait);
  }
  return wait;
}

/**
 * Tells the attempt that this backoff is too long to keep the slot for. The attempt may still keep
 * the slot for its other steps.
 */
function noteHeld(context: ApplyContext, task: TaskEntry, { index }: OpenWait): void {
  deliver(context, task, { kind: 'note', name: '', ref: index, payload: HELD_NOTE });
}

/** Ends the backoff of a step now, or as soon as rate limits and holds allow its next try. */
export function endStepBackoff(context: ApplyContext, task: TaskEntry, wait: OpenWait): void {
  const verdict = admitRetry(context.state, task, wait);
  if (verdict === 'admitted') endWait(context, task, wait, SUCCEEDED);
  else if (verdict === 'held') noteHeld(context, task, wait);
}

/** Returns the value of the oldest unused signal with this name, if there is one. */
function takeSignal(
  context: ApplyContext,
  task: TaskEntry,
  name: string,
): SerializedValue | undefined {
  const header = headerOf(task);
  const inbox = findRow(context, header, 'inbox', name);
  if (inbox === undefined || inbox.taken === inbox.sent) return undefined;

  const key = signalKey(name, inbox.taken);
  // The signal's row stays, but loses its payload, which marks the signal as taken.
  const { payload, ...taken } = findRow(context, header, 'signal', key) as HistoryTables['signal'];
  putRow(context, task, 'signal', key, taken);
  putRow(context, task, 'inbox', name, { ...inbox, taken: inbox.taken + 1 });
  changeHeader(context, task, {
    unusedSignals: header.unusedSignals - 1,
    unusedSignalBytes: header.unusedSignalBytes - plainBytes(payload),
  });
  return payload;
}

/** Appends the `end` entry, and links the wait's first entry to it. */
export function endWait(context: ApplyContext, task: TaskEntry, wait: OpenWait, how: End): void {
  const { index } = wait;
  context.state.histories.removeWait(wait);
  const end = deliver(context, task, { kind: 'end', name: '', ref: index, ...how });
  putEntry(context, headerOf(task), index, { ...readEntry(context, headerOf(task), index), end });
}

/** Ends the sleeps, backoffs and waits for signals whose time is over, the earliest first. */
export function endDueWaits(context: ApplyContext): void {
  const { histories, tasks, nowMs } = context.state;
  const isDue = () => nextWaitEndsAt(context.state) <= nowMs;
  doBoundedWork(context, MAX_ENDS_PER_BATCH, isDue, () => {
    const wait = histories.next as OpenWait;
    const task = tasks.get(wait.taskId) as TaskEntry;
    if (wait.kind === 'backoff') endStepBackoff(context, task, wait);
    else endWait(context, task, wait, wait.kind === 'wait' ? TIMED_OUT : SUCCEEDED);
    return 1;
  });
}

/**
 * Ends the wait for the children in this workflow, if there is such a wait. `workflow` is the
 * finished workflow, or null if it was deleted.
 */
export function endChildren(
  context: ApplyContext,
  workflowId: TaskId,
  workflow: Task | null,
): void {
  const { histories, tasks, finishedSeq } = context.state;
  const wait = histories.findByWorkflow(workflowId);
  if (wait === undefined) return;

  const task = tasks.get(wait.taskId) as TaskEntry;
  if (workflow?.status.state === 'succeeded') {
    putRow(context, task, 'children', wait.name, { workflowId, finishedSeq });
    endWait(context, task, wait, SUCCEEDED);
    return;
  }

  keepChildren(context, task, wait);
  if (isCancelled(task, wait)) endWait(context, task, wait, CANCELLED);
  else
    endWait(context, task, wait, { code: 'childFailed', error: describeCause(context, workflow) });
}

/** Lets an `undo` read the results of children that have not all succeeded. */
function keepChildren(
  context: ApplyContext,
  task: TaskEntry,
  { name, workflowId }: OpenWait,
): void {
  if (workflowId === null) return;
  putRow(context, task, 'children', name, { workflowId, finishedSeq: Number.MAX_SAFE_INTEGER });
}

function describeCause(context: ApplyContext, workflow: Task | null): string {
  if (workflow === null) return 'they were deleted';
  const { id, status } = findRemains(context, getCause(workflow) ?? workflow.id) ?? workflow;
  return `task ${id}: ${status.result?.error ?? status.state}`.slice(0, MAX_ENTRY_ERROR_CHARS);
}

/**
 * Appends a cancel, and ends the waits to which it applies. Returns the workflows of children that
 * the caller must cancel. The wait for them ends when they have stopped.
 */
export function cancelHistory(context: ApplyContext, task: TaskEntry): TaskId[] {
  if (headerOf(task).isCancelled) return [];

  changeHeader(context, task, { isCancelled: true });
  deliver(context, task, { kind: 'cancel', name: '' });

  const waits = context.state.histories.listWaits(task.id).filter((wait) => !wait.nonCancellable);
  for (const wait of waits) if (wait.workflowId === null) endWait(context, task, wait, CANCELLED);
  return waits.flatMap(({ workflowId }) => workflowId ?? []);
}

/** Removes the open waits of a task that runs no more. A retry opens them again. */
export function parkWaits(context: ApplyContext, task: TaskEntry): void {
  const { histories } = context.state;
  const waits = histories.listWaits(task.id);
  if (waits.length === 0) return;

  for (const wait of waits) {
    histories.removeWait(wait);
    keepChildren(context, task, wait);
  }
  const indexes = waits.map(({ index }) => index);
  putRow(context, task, 'parked', '', indexes);
}

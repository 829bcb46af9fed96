/*
 * Stores what a running handler writes to its history: steps, waits, checkpoint values and the
 * chunks of its stream. A handler that only waits can *suspend* its task, which ends the attempt
 * and frees the slot until the history grows. See docs/internals/history.md.
 */

import { getOpenPreemption } from '../../../model/attempts.js';
import type { ReportItem, WriteRefusal } from '../../../model/command.js';
import {
  type CheckpointValue,
  describeWaits,
  type EntryWrite,
  FOREVER,
  HISTORY_LIMITS,
  type HistoryWrite,
  isWait,
  MAX_ENTRIES,
  MAX_STEPS,
  type SuspendRequest,
} from '../../../model/history.js';
import type { TaskId } from '../../../model/ids.js';
import type { AttemptResult, TaskTemplate } from '../../../model/model.js';
import { type EntryRecord, HISTORY_RECORD_BYTES } from '../../../model/stored-history.js';
import { changeTask } from '../../state/change-task.js';
import { changeHeader, findRow, headerOf, putRow } from '../../state/history/records.js';
import { compressedBytes, plainBytes } from '../../state/history/value-bytes.js';
import type { ApplyContext, ClusterState, NodeEntry, TaskEntry } from '../../state/state.js';
import { markInProgress } from '../attempts.js';
import { applyDelay } from '../next-attempt.js';
import { beginsOnceStep, PREEMPTED, recordSavedWork } from '../preemption.js';
import { abandonAttempt, cancel, endAttempt } from '../tasks.js';
import { countStepTry, isPostponement } from '../tries.js';
import { noteAbortedChild } from './aborted-steps.js';
import { submitChildren } from './children.js';
import { continueAsNew } from './continue.js';
import { fitsHistory, hasRoomForWaits, mayBegin, mayWrite } from './limits.js';
import { measureStreamGrowth, storeSegments } from './stream.js';
import { append, deliver, endWait, isCancelled, openWait } from './waits.js';

type Write = HistoryWrite<TaskTemplate>;

/** How long a task waits before it tries again, if the state had no room for its write. */
const NO_ROOM_DELAY_MS = 5000;

/**
 * Stores a write of the task's current attempt. Returns why the write was refused, or null if it
 * was stored or is a repeat.
 */
export function writeHistory(
  context: ApplyContext,
  node: NodeEntry,
  task: TaskEntry,
  write: Write,
): WriteRefusal | null {
  const { state } = context;
  const { seq, entries } = write;
  const { epoch } = task.status;
  const header = headerOf(task);
  if (isRepeat(task, seq)) return null;
  if (getOpenPreemption(task) && entries.some(beginsOnceStep))
    return releaseBeforeOnceStep(context, node, task, write);

  const bytes = measureGrowth(context, task, write);
  if (bytes === null) return { verdict: 'tooLarge', error: HISTORY_LIMITS };

  const beginsHistory = header.length === 0 && entries.length > 0;
  if (beginsHistory && task.status.cancelRequested) {
    // The cancel came before the first step, so nothing would undo that step.
    abandonAttempt(context, task, 'cancelled', null);
    return { verdict: 'superseded' };
  }
  if (beginsHistory && !mayBegin(state, task)) return postpone(context, task);
  if (!mayWrite(state, node, task, bytes)) return { verdict: 'stateFull' };

  if (entries.length > 0) markInProgress(context, task);
  const waits = entries.filter(({ kind }) => isWait(kind)).length;
  // Only the last entry of a write can start children. They are submitted here, before anything is
  // stored, because their refusal refuses the whole write.
  const children = entries.at(-1)?.children;
  const refusal = hasRoomForWaits(state, task, waits)
    ? children && submitChildren(context, task, children)
    : ({ verdict: 'stateFull' } as const);
  if (refusal?.verdict === 'childRefused') return refusal;

  // Any other refusal means that the waits or children have found no room. The rest is still
  // stored, so that no finished step runs again.
  const acceptedEntries = refusal ? entries.filter(({ kind }) => !isWait(kind)) : entries;
  if (task.options.preemptible) recordSavedWork(context, task, write);
  changeHeader(context, task, { epoch, seq });
  storeEntries(context, task, acceptedEntries);
  for (const value of write.values) storeValue(context, task, value);
  if (write.segments !== undefined) storeSegments(context, task, write.segments);
  return refusal ? postpone(context, task) : null;
}

/**
 * Releases a preempted attempt that wants to begin an at-most-once step, because its worker has not
 * received the stop yet. Such a step could not run again after the stop. The rest of the write is
 * stored.
 */
function releaseBeforeOnceStep(
  context: ApplyContext,
  node: NodeEntry,
  task: TaskEntry,
  write: Write,
): WriteRefusal {
  const entries = write.entries.filter((entry) => !beginsOnceStep(entry));
  const refusal = writeHistory(context, node, task, { ...write, entries });
  if (refusal === null) abandonAttempt(context, task, 'released', PREEMPTED);
  return refusal ?? { verdict: 'superseded' };
}

/**
 * Each attempt (`epoch`) numbers its writes (`seq`), and the header has the last that was stored.
 */
function isRepeat(task: TaskEntry, seq: number): boolean {
  const header = headerOf(task);
  return header.epoch === task.status.epoch && header.seq >= seq;
}

/** The bytes that a write adds on disk, or null if it exceeds the limits of its task. */
function measureGrowth(context: ApplyContext, task: TaskEntry, write: Write): number | null {
  const header = headerOf(task);
  const streamBytes = write.segments ? measureStreamGrowth(context, task, write.segments) : 0;
  if (streamBytes === null) return null;

  let bytes = streamBytes;
  let expandedBytes = streamBytes;
  for (const { payload, error } of write.entries) {
    bytes += compressedBytes(payload) + compressedBytes(error);
    expandedBytes += plainBytes(payload);
  }

  let newValues = 0;
  const lastValues = new Map(write.values.map(({ name, payload }) => [name, payload]));
  for (const [name, payload] of lastValues) {
    const before = findRow(context, header, 'value', name)?.payload;
    if (before === undefined) newValues++;
    bytes += compressedBytes(payload) - compressedBytes(before);
    expandedBytes += plainBytes(payload) - plainBytes(before);
  }

  const fits =
    header.length + write.entries.length <= MAX_ENTRIES &&
    header.counts.value + newValues <= MAX_STEPS &&
    fitsHistory(header, bytes, expandedBytes);
  return fits ? bytes + (write.entries.length + newValues) * HISTORY_RECORD_BYTES : null;
}

/**
 * The entries of a write must get consecutive indexes. So all entries are stored before any wait is
 * opened, because a wait that is over at once appends an `end` entry.
 */
function storeEntries(context: ApplyContext, task: TaskEntry, entries: Write['entries']): void {
  const first = headerOf(task).length;
  const records = entries.map((entry) => storeEntry(context, task, entry));

  for (const [offset, record] of records.entries()) {
    if (!isWait(record.entry.kind)) continue;
    const wait = openWait(context, task, first + offset, record);
    // These children never start, but they exist, so that a retry can run them.
    if (wait.workflowId !== null && (isCancelled(task, wait) || task.status.deadlineMissed))
      cancel(context, wait.workflowId, `its parent ${task.id} is stopping`);
  }
}

function storeEntry(
  context: ApplyContext,
  task: TaskEntry,
  write: EntryWrite<TaskTemplate>,
): EntryRecord {
  const {
    delay,
    postpone: heldScope,
    isPostponed: isDeclaredPostponed,
    children,
    ...entry
  } = write;
  const at = context.state.nowMs;
  const { kind, name, seen: seenEntries = 0 } = entry;
  const { actedOn, steps, length } = headerOf(task);

  // A *postponed* try is repeated later, without using up one of the step's tries.
  const isPostponed =
    kind === 'backoff' && (isDeclaredPostponed === true || isPostponement(context, task, entry));
  if (!isPostponed) countStepTry(context, task, entry);

  const record: EntryRecord = {
    entry,
    at,
    ...describeAwaited(write, at),
    ...(isPostponed && { isPostponed }),
  };
  append(context, task, record);
  if (entry.wasAborted) noteAbortedChild(context, task);

  // By beginning new work, the handler acts on all errors that it has seen (reopen.ts).
  if (kind === 'begin' || kind === 'children')
    changeHeader(context, task, { actedOn: Math.max(actedOn, Math.min(seenEntries, length)) });
  else if (kind === 'step' || kind === 'failure') {
    // A finished step is progress, so the attempts lost so far no longer count against the task.
    const lostBefore = task.status.lostAttempts;
    changeHeader(context, task, { steps: steps + 1, lastStep: name, lostBefore });
  } else if (heldScope !== undefined && delay !== undefined) {
    // The step has asked that its whole queue or group waits as long as the step does.
    const hold = { delay, queue: heldScope === 'queue', group: heldScope === 'group' };
    applyDelay(context, task, hold);
  }
  return record;
}

/** The children or the time for which an entry waits, or null if it waits for neither. */
function describeAwaited({ children, delay }: EntryWrite<TaskTemplate>, nowMs: number) {
  if (children) return { workflowId: children.id };
  return delay === undefined ? null : { delay, until: nowMs + delay };
}

function storeValue(context: ApplyContext, task: TaskEntry, value: CheckpointValue): void {
  const header = headerOf(task);
  const before = findRow(context, header, 'value', value.name)?.payload;
  putRow(context, task, 'value', value.name, { ...value, at: context.state.nowMs });
  changeHeader(context, task, {
    bytes: header.bytes + compressedBytes(value.payload) - compressedBytes(before),
    expandedBytes: header.expandedBytes + plainBytes(value.payload) - plainBytes(before),
  });
}

/**
 * Ends the attempt without counting it, because the state is full. This frees its slot for the
 * tasks that can make room.
 */
function postpone(context: ApplyContext, task: TaskEntry): WriteRefusal {
  const reason = 'the state of the cluster is full';
  // An exclusive task must not run again before the lease of this attempt has expired.
  if (task.options.exclusive) abandonAttempt(context, task, 'postponed', reason);
  else endAttempt(context, task, 'postponed', reason, null, { delayMs: NO_ROOM_DELAY_MS });
  return { verdict: 'superseded' };
}

/**
 * Ends the current attempt at no cost. The task is due again when its history is longer than
 * `length`, which is what the attempt has seen. `place` is the task's next place in its queue,
 * which by default is at the back.
 */
export function suspend(
  context: ApplyContext,
  task: TaskEntry,
  { length, nextInputIndex }: SuspendRequest,
  result: AttemptResult,
  place = Number.POSITIVE_INFINITY,
): void {
  const { state } = context;
  markInProgress(context, task);
  if (nextInputIndex !== undefined) continueAsNew(context, task, nextInputIndex);

  const waits = state.histories.listWaits(task.id);
  const isDue = waits.length === 0 || headerOf(task).length > length;
  state.queuedSeq++;
  changeTask(context, task, {
    begunPlace: Math.min(place, state.queuedSeq),
    suspension: { until: isDue ? state.nowMs : FOREVER },
  });

  const reason = waits.length === 0 ? 'its wait has ended' : `it waits for ${describeWaits(waits)}`;
  // If the run has timed out in a step, that error becomes the reason of the attempt.
  endAttempt(context, task, 'suspended', result.error || reason, result);

  // End the backoffs that are in line for a limit. From here on the task itself waits for that
  // limit, so that `explain` and the queue's figures show the wait.
  for (const wait of state.histories.listWaits(task.id)) {
    if (wait.line) endWait(context, task, wait, {});
  }
}

/**
 * After an attempt has suspended its task, it may still write a single note, which resumes the
 * task. Returns the task if this write is such a note, and otherwise null.
 */
export function findResumable(
  { tasks }: ClusterState,
  node: NodeEntry,
  { taskId, epoch }: { readonly taskId: TaskId; readonly epoch: number },
  { seq, entries, values }: HistoryWrite<unknown>,
): TaskEntry | null {
  const task = tasks.get(taskId);
  if (task?.status.suspension == null || task.status.closing !== null) return null;
  if (task.status.epoch !== epoch || task.status.attempts.at(-1)?.nodeId !== node.id) return null;
  if (isRepeat(task, seq)) return null;
  const isSingleNote = entries[0]?.kind === 'note' && entries.length + values.length === 1;
  return isSingleNote ? task : null;
}

/**
 * Stores a note that `findResumable` accepts, which makes the task due. Returns false for any other
 * late write.
 */
export function resume(
  context: ApplyContext,
  node: NodeEntry,
  item: ReportItem,
  write: Write,
): boolean {
  const task = findResumable(context.state, node, item, write);
  if (task === null || measureGrowth(context, task, write) === null) return false;

  changeHeader(context, task, { epoch: item.epoch, seq: write.seq });
  for (const { kind, name, payload = 'null' } of write.entries)
    deliver(context, task, { kind, name, payload });
  return true;
}

/*
 * Measures and stores a handler's write to its history. write.ts decides whether the write may be
 * stored, and model/steps/history.ts describes the kinds of entries.
 *
 * The *header* is the summary of the history in the task's record. Each change replaces the header,
 * so a result of `headerOf` keeps the values that it had when it was read.
 */

import {
  type CheckpointValue,
  type EntryWrite,
  type HistoryWrite,
  isWait,
  MAX_ENTRIES,
  MAX_STEPS,
} from '../../../model/steps/history.ts';
import { measureName } from '../../../model/steps/names.ts';
import {
  type EntryRecord,
  HISTORY_RECORD_BYTES,
  type HistoryHeader,
} from '../../../model/steps/stored-history.ts';
import type { TaskTemplate } from '../../../model/task.ts';
import { compressedBytes, plainBytes } from '../../../model/tasks/payload-size.ts';
import { hasRule } from '../../../model/versions.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeHeader, findRow, headerOf, putRow } from '../../state/steps/records.ts';
import { countStepTry, isPostponement } from '../queues/failure-rate.ts';
import { judgeStepTry } from '../services/probation.ts';
import { cancel } from '../tasks/finish.ts';
import { applyDelay } from '../tasks/next-attempt.ts';
import { recordSavedWork } from '../tasks/preemption.ts';
import { noteAbortedChild } from './aborted-steps.ts';
import { fitsHistory } from './size-limits.ts';
import { keepChunks, measureStreamGrowth, storeSegments } from './stream.ts';
import { noteIrreversibleWork, noteUndoEntry } from './undo.ts';
import { append, isCancelled, openWait } from './waits.ts';

export type Write = HistoryWrite<TaskTemplate>;
type SentEntry = EntryWrite<TaskTemplate>;

/** Whether the current attempt's write with the number `seq` has been stored already. */
export function isRepeat(task: TaskEntry, seq: number): boolean {
  const header = headerOf(task);
  return header.epoch === task.status.epoch && header.seq >= seq;
}

/** The bytes that a write adds on disk, or null if it exceeds the limits of its task. */
export function measureGrowth(context: ApplyContext, task: TaskEntry, write: Write): number | null {
  const header = headerOf(task);
  const streamBytes = write.segments ? measureStreamGrowth(context, task, write.segments) : 0;
  if (streamBytes === null) return null;

  let bytes = streamBytes;
  let expandedBytes = streamBytes;
  for (const { name, payload, error } of write.entries) {
    bytes += measureName(name) + compressedBytes(payload) + compressedBytes(error);
    expandedBytes += plainBytes(payload);
  }

  // A checkpoint value replaces the value with the same name, so only the difference counts.
  let newValues = 0;
  const lastValues = new Map(write.values.map(({ name, payload }) => [name, payload]));
  for (const [name, payload] of lastValues) {
    const before = findRow(context, header, 'value', name)?.payload;
    if (before === undefined) {
      newValues++;
      bytes += measureName(name);
    }
    bytes += compressedBytes(payload) - compressedBytes(before);
    expandedBytes += plainBytes(payload) - plainBytes(before);
  }

  const fits =
    header.length + write.entries.length <= MAX_ENTRIES &&
    header.counts.value + newValues <= MAX_STEPS &&
    fitsHistory(header, bytes, expandedBytes);
  return fits ? bytes + (write.entries.length + newValues) * HISTORY_RECORD_BYTES : null;
}

/** Stores the write's values and segments, and those of its entries that were admitted. */
export function storeWrite(
  context: ApplyContext,
  task: TaskEntry,
  write: Write,
  admittedEntries: readonly SentEntry[],
): void {
  // This comes first, because it needs the header of the previous write.
  if (task.options.preemptible) recordSavedWork(context, task, write);
  changeHeader(context, task, { epoch: task.status.epoch, seq: write.seq });
  if (admittedEntries.length + write.values.length > 0) fixRulesVersion(context, task, write);

  storeEntries(context, task, admittedEntries);
  for (const value of write.values) storeValue(context, task, value);
  if (write.segments !== undefined) storeSegments(context, task, write.segments);
  if (write.keptSteps !== undefined && hasRule(context.state, 'keptChunks'))
    for (const step of write.keptSteps) keepChunks(context, task, step);
}

/** The write that begins a history decides which rules the task keeps (model/steps/task-rules.ts). */
function fixRulesVersion(context: ApplyContext, task: TaskEntry, { rulesVersion }: Write): void {
  const { state } = context;
  if (rulesVersion === undefined || headerOf(task).rulesVersion !== undefined) return;
  if (hasRule(state, 'taskRules'))
    changeHeader(context, task, { rulesVersion: Math.min(rulesVersion, state.version.number) });
}

/**
 * The entries of a write must get consecutive indexes. So all entries are stored before any wait is
 * opened, because a wait that is over at once appends an `end` entry.
 */
function storeEntries(context: ApplyContext, task: TaskEntry, entries: readonly SentEntry[]): void {
  const firstIndex = headerOf(task).length;
  const records = entries.map((entry) => storeEntry(context, task, entry));

  for (const [offset, record] of records.entries()) {
    if (!isWait(record.entry.kind)) continue;
    const wait = openWait(context, task, firstIndex + offset, record);
    if (wait.workflowId === null) continue;

    // The children of a stopping task never start, but they exist, so that a retry can run them.
    const isStopping = isCancelled(task, wait) || task.status.deadlineMissed;
    if (isStopping) cancel(context, wait.workflowId, `its parent ${task.id} is stopping`);
  }
}

function storeEntry(context: ApplyContext, task: TaskEntry, sent: SentEntry): EntryRecord {
  const headerBefore = headerOf(task);
  const record = toRecord(context, task, sent);

  if (!record.isPostponed) {
    countStepTry(context, task, record.entry);
    judgeStepTry(context, task, record.entry);
  }
  append(context, task, record);
  if (sent.wasAborted) noteAbortedChild(context, task);
  applyEntryEffects(context, task, sent, headerBefore);
  return record;
}

/** Builds the record of an entry that has not been appended yet. Changes nothing. */
function toRecord(context: ApplyContext, task: TaskEntry, sent: SentEntry): EntryRecord {
  // The named fields are requests to the managers. The rest is what the handler will replay.
  // `postpone` delays the task's whole queue or group, and is handled by `applyEntryEffects`.
  const { delay, postpone, isPostponed: isMarkedPostponed, children, ...entry } = sent;
  const at = context.state.nowMs;

  // A *postponed* try is repeated later, without using up one of the step's tries.
  const isPostponed =
    entry.kind === 'backoff' &&
    (isMarkedPostponed === true || isPostponement(context, task, entry));
  return { entry, at, ...describeAwaited(sent, at), ...(isPostponed && { isPostponed }) };
}

/** The children or the time for which an entry waits, or null if it waits for neither. */
function describeAwaited({ children, delay }: SentEntry, nowMs: number) {
  if (children) return { workflowId: children.id };
  return delay === undefined ? null : { delay, until: nowMs + delay };
}

/** Updates the header, or the task's queue or group, for an entry that has just been appended. */
function applyEntryEffects(
  context: ApplyContext,
  task: TaskEntry,
  sent: SentEntry,
  headerBefore: HistoryHeader,
): void {
  switch (sent.kind) {
    case 'begin':
    case 'children': {
      // New work may be a reaction to any error that the handler has seen, so a retry must no
      // longer withdraw those errors (manual-retry.ts).
      const seenEntries = Math.min(sent.seen ?? 0, headerBefore.length);
      changeHeader(context, task, { actedOn: Math.max(headerBefore.actedOn, seenEntries) });
      break;
    }
    case 'step':
    case 'failure':
      changeHeader(context, task, {
        steps: headerBefore.steps + 1,
        lastStep: sent.name,
        // A finished step is progress, so the attempts lost so far no longer count.
        lostBefore: task.status.lostAttempts,
      });
      break;
    case 'undoable':
    case 'undone':
      noteUndoEntry(context, task, sent.kind);
      break;
    case 'note':
      if (sent.error !== undefined) {
        const { length } = headerOf(task);
        context.events.push({ type: 'stepHeld', taskId: task.id, length, warning: sent.error });
      }
      break;
    case 'irreversible':
      changeHeader(context, task, { irreversible: headerBefore.irreversible ?? 'begun' });
      break;
    case 'irreversibleDone':
      noteIrreversibleWork(context, task);
      break;
    default: {
      // A step can ask that its whole queue or group waits as long as the step does.
      const { postpone: scope, delay } = sent;
      if (scope !== undefined && delay !== undefined)
        applyDelay(context, task, { delay, queue: scope === 'queue', group: scope === 'group' });
    }
  }
}

function storeValue(context: ApplyContext, task: TaskEntry, value: CheckpointValue): void {
  const header = headerOf(task);
  const before = findRow(context, header, 'value', value.name)?.payload;
  const nameBytes = before === undefined ? measureName(value.name) : 0;
  putRow(context, task, 'value', value.name, { ...value, at: context.state.nowMs });
  changeHeader(context, task, {
    bytes: header.bytes + nameBytes + compressedBytes(value.payload) - compressedBytes(before),
    expandedBytes: header.expandedBytes + plainBytes(value.payload) - plainBytes(before),
  });
}

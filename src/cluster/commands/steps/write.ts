/*
 * A running handler sends its progress in *writes*. A write has entries for the task's history
 * (steps and waits), checkpoint values, and segments of the task's stream. This file decides how
 * much of a write is stored, and whether the attempt may go on:
 *
 *     Situation                                      Stored          Attempt     Verdict
 *     The write was stored before                    nothing         goes on     none
 *     A preempted job begins an at-most-once step    all but that    released    superseded
 *     The history would exceed its limits            nothing         goes on     tooLarge
 *     First entry, but the task was cancelled        nothing         cancelled   superseded
 *     First entry, but the state is full             nothing         postponed   superseded
 *     The state has no room for the write            nothing         goes on     stateFull
 *     The children can never be submitted            nothing         goes on     childRefused
 *     The state has no room for waits or children    all but those   postponed   superseded
 *     Otherwise                                      everything      goes on     none
 *
 * The worker gets the verdict. After `superseded` it stops the attempt, and after `stateFull` it
 * sends the write again. See docs/internals/state.md#the-history-of-a-task.
 */

import type { WriteRefusal } from '../../../model/command.ts';
import { HISTORY_LIMITS, isWait } from '../../../model/steps/history.ts';
import { getOpenPreemption } from '../../../model/tasks/attempts.ts';
import type { ApplyContext, NodeEntry, TaskEntry } from '../../state/state.ts';
import { headerOf } from '../../state/steps/records.ts';
import { markInProgress } from '../tasks/attempts.ts';
import { abandonAttempt, endAttempt } from '../tasks/finish.ts';
import { beginsOnceStep, PREEMPTED } from '../tasks/preemption.ts';
import { submitChildren } from './children.ts';
import { hasRoomForWaits, mayBegin, mayWrite } from './size-limits.ts';
import { isRepeat, measureGrowth, storeWrite, type Write } from './store-write.ts';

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
  if (isRepeat(task, write.seq)) return null;
  if (getOpenPreemption(task) && write.entries.some(beginsOnceStep))
    return releaseBeforeOnceStep(context, node, task, write);

  return admitAndStore(context, node, task, write);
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
  const refusal = admitAndStore(context, node, task, { ...write, entries });
  if (refusal === null) abandonAttempt(context, task, 'released', PREEMPTED);
  return refusal ?? { verdict: 'superseded' };
}

function admitAndStore(
  context: ApplyContext,
  node: NodeEntry,
  task: TaskEntry,
  write: Write,
): WriteRefusal | null {
  const { entries } = write;
  const refusal = admitWrite(context, node, task, write);
  if (refusal !== null) return refusal;
  if (entries.length > 0) markInProgress(context, task);

  // This comes before anything is stored, because `childRefused` refuses the whole write.
  const waitRefusal = admitWaitsAndSubmitChildren(context, task, entries);
  if (waitRefusal === null) {
    storeWrite(context, task, write, entries);
    return null;
  }
  if (waitRefusal.verdict === 'childRefused') return waitRefusal;

  // The waits have found no room. The rest is still stored, so that no finished step runs again.
  const entriesWithoutWaits = entries.filter(({ kind }) => !isWait(kind));
  storeWrite(context, task, write, entriesWithoutWaits);
  return postponeAttempt(context, task);
}

/** Returns null if the write may go ahead. Ends the attempt if its history may not even begin. */
function admitWrite(
  context: ApplyContext,
  node: NodeEntry,
  task: TaskEntry,
  write: Write,
): WriteRefusal | null {
  const { state } = context;
  const bytes = measureGrowth(context, task, write);
  if (bytes === null) return { verdict: 'tooLarge', error: HISTORY_LIMITS };

  const beginsHistory = headerOf(task).length === 0 && write.entries.length > 0;
  if (beginsHistory && task.status.cancelRequested) {
    // The cancel came before the first step, so nothing would undo that step.
    abandonAttempt(context, task, 'cancelled', null);
    return { verdict: 'superseded' };
  }
  if (beginsHistory && !mayBegin(state, task)) return postponeAttempt(context, task);

  if (!mayWrite(state, node, task, bytes)) return { verdict: 'stateFull' };
  return null;
}

/**
 * Checks that the waits among the entries have room, and submits the children for which the handler
 * will wait. A refusal is either `stateFull` or `childRefused`, and has changed nothing.
 */
function admitWaitsAndSubmitChildren(
  context: ApplyContext,
  task: TaskEntry,
  entries: Write['entries'],
): WriteRefusal | null {
  const waitCount = entries.filter(({ kind }) => isWait(kind)).length;
  if (!hasRoomForWaits(context.state, task, waitCount)) return { verdict: 'stateFull' };

  // Only the last entry of a write can start children.
  const children = entries.at(-1)?.children;
  return children ? submitChildren(context, task, children) : null;
}

/**
 * Ends the attempt without counting it, because the state is full. This frees its slot for the
 * tasks that can make room.
 */
function postponeAttempt(context: ApplyContext, task: TaskEntry): WriteRefusal {
  const reason = 'the state of the cluster is full';
  // An exclusive task must not run again before the lease of this attempt has expired.
  if (task.options.exclusive) abandonAttempt(context, task, 'postponed', reason);
  else endAttempt(context, task, 'postponed', reason, null, { delayMs: NO_ROOM_DELAY_MS });
  return { verdict: 'superseded' };
}

/*
 * The commands `signal` and `wake`, with which a caller ends a handler's wait. A signal that comes
 * before its wait is kept as *unused*. For each name, an *inbox* counts the kept signals that were
 * sent and taken, so that waits take them in order.
 */

import type { CommandOf, Outcome, SignalRefusal } from '../../../model/command.ts';
import { MAX_UNUSED_SIGNAL_BYTES, MAX_UNUSED_SIGNALS } from '../../../model/steps/history.ts';
import { type HistoryTables, signalKey } from '../../../model/steps/stored-history.ts';
import { hasUndoBegun } from '../../../model/steps/undo.ts';
import { compressedBytes, plainBytes } from '../../../model/tasks/payload-size.ts';
import { hasRule } from '../../../model/versions.ts';
import { findTask } from '../../queries/views.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeHeader, findRow, headerOf, putRow } from '../../state/steps/records.ts';
import { fitsHistory, hasRoomForSignal } from './size-limits.ts';
import { readEnding } from './undo.ts';
import { endWait } from './waits.ts';

/** Passes a signal to the oldest wait for its name, or keeps the signal for a future wait. */
export function signal(context: ApplyContext, command: CommandOf<'signal'>): Outcome {
  const { state, lookup, index: revision } = context;
  const { taskId, name, requestId } = command;
  const found = findTask(state, taskId, lookup);
  if (found === null) return { code: 'taskNotFound', taskId };

  const { history, closing } = found.status;
  const requestKey = requestId && `${requestId} ${name}`;
  const isRepeat = requestKey && findRow(context, history, 'request', requestKey);
  if (isRepeat) return { code: 'ok', revision };

  if (found.run.type !== 'handler') return { code: 'signalRejected', taskId, reason: 'noHandler' };
  const task = state.tasks.get(taskId);
  // A closing task has its outcome already, and only waits for its children to stop.
  if (task === undefined || closing !== null)
    return { code: 'taskFinished', taskId, state: (closing ?? found.status).state };
  // An `undo` cannot wait, so the handler would never get the signal.
  if (hasUndoBegun(task) && hasRule(state, 'undoingCountsAsEnded'))
    return { code: 'taskFinished', taskId, state: readEnding(context, task).state };

  const reason = deliverOrKeep(context, task, command);
  if (reason !== null) return { code: 'signalRejected', taskId, reason };
  if (requestKey) putRow(context, task, 'request', requestKey, true);
  state.recorder.recordTask(task);
  return { code: 'ok', revision };
}

/** Returns null on success, and otherwise why the signal was refused. */
function deliverOrKeep(
  context: ApplyContext,
  task: TaskEntry,
  { name, payload }: CommandOf<'signal'>,
): SignalRefusal | null {
  const { state } = context;
  const header = headerOf(task);
  const bytes = plainBytes(payload);

  const wait = state.histories.findWait(task.id, 'wait', name);
  // A task gets the signal that it is waiting for, even if it has too many unused signals or the
  // state is full.
  if (wait !== undefined) {
    if (!fitsHistory(header, compressedBytes(payload), bytes)) return 'tooLarge';
    endWait(context, task, wait, { payload });
    return null;
  }

  const unusedSignals = header.unusedSignals + 1;
  const unusedSignalBytes = header.unusedSignalBytes + bytes;
  if (unusedSignals > MAX_UNUSED_SIGNALS || unusedSignalBytes > MAX_UNUSED_SIGNAL_BYTES)
    return 'tooMany';
  if (!hasRoomForSignal(state, task, bytes)) return 'stateFull';

  keepSignal(context, task, { name, at: state.nowMs, payload });
  return null;
}

/** Adds an unused signal without checking any limit. */
export function keepSignal(
  context: ApplyContext,
  task: TaskEntry,
  row: Required<HistoryTables['signal']>,
): void {
  const { name, payload } = row;
  const header = headerOf(task);
  const { sent, taken } = findRow(context, header, 'inbox', name) ?? { sent: 0, taken: 0 };

  changeHeader(context, task, {
    unusedSignals: header.unusedSignals + 1,
    unusedSignalBytes: header.unusedSignalBytes + plainBytes(payload),
  });
  putRow(context, task, 'signal', signalKey(name, sent), row);
  putRow(context, task, 'inbox', name, { sent: sent + 1, taken });
}

/** Ends a sleep before its time. */
export function wake(context: ApplyContext, { taskId, name }: CommandOf<'wake'>): Outcome {
  const { state, lookup, index: revision } = context;
  if (findTask(state, taskId, lookup) === null) return { code: 'taskNotFound', taskId };

  const task = state.tasks.get(taskId);
  const sleep = task && state.histories.findWait(task.id, 'sleep', name);
  if (task === undefined || sleep === undefined) return { code: 'notSleeping', taskId, name };

  endWait(context, task, sleep, {});
  state.recorder.recordTask(task);
  return { code: 'ok', revision };
}

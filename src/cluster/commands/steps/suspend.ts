/*
 * Suppose that a handler sleeps for a day. Its worker will *suspend* the task, which ends the
 * attempt and frees the slot. When the sleep ends, an entry is appended to the task's history. That
 * makes the task due, and a new attempt continues the handler. See
 * docs/internals/state.md#the-history-of-a-task.
 */

import type { ReportItem } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import {
  describeWaits,
  FOREVER,
  type HistoryWrite,
  type SuspendRequest,
} from '../../../model/steps/history.ts';
import type { AttemptResult } from '../../../model/task.ts';
import type { ApplyContext, ClusterState, NodeEntry, TaskEntry } from '../../state/state.ts';
import { changeHeader, headerOf } from '../../state/steps/records.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { markInProgress } from '../tasks/attempts.ts';
import { endAttempt } from '../tasks/finish.ts';
import { continueAsNew } from './continue-as-new.ts';
import { isRepeat, measureGrowth, type Write } from './store-write.ts';
import { deliver, endWait } from './waits.ts';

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

  const isFromLastAttempt =
    task.status.epoch === epoch && task.status.attempts.at(-1)?.nodeId === node.id;
  if (!isFromLastAttempt || isRepeat(task, seq)) return null;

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

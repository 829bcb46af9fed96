import type { Outcome, CommandOf } from '../../model/command.js';
import { type Correction, lastClockSegment } from '../../model/dates.js';
import type { TaskId } from '../../model/ids.js';
import { TIME_OPTION_NAMES, type TimeOption } from '../../model/model.js';
import type { ClusterTime } from '../../model/time.js';
import { changeOptions } from '../state/change-task.js';
import { dequeue } from '../state/queue.js';
import type { ApplyContext, ClusterState, TaskEntry } from '../state/state.js';
import { requeue } from './tasks.js';

/** Beyond this the oldest clock segment is dropped. */
const MAX_CLOCK_SEGMENTS = 100;
/** Limits the work of one batch. Further batches correct the rest. */
const MAX_CORRECTED_PER_BATCH = 5000;

/**
 * Starts a new clock segment after the whole cluster was down. If `downtimeMs` is 0, it only
 * corrects the date of the current segment.
 */
export function setClock(
  { state, index }: ApplyContext,
  { downtimeMs, aheadMs }: CommandOf<'setClock'>,
): Outcome {
  const { clockSegments } = state;
  const before = lastClockSegment(clockSegments);
  const corrections = [...(before.corrections ?? [])];
  const byMs = before.aheadMs - aheadMs;
  if (byMs !== 0) {
    const range = { fromSeq: 0, toSeq: state.queuedSeq };
    corrections.push({ at: state.nowMs, revision: index, byMs, ...range, rescheduled: [] });
  }
  putCorrections(state, []);
  if (downtimeMs === 0)
    clockSegments.splice(-1, 1, { ...lastClockSegment(clockSegments), aheadMs });
  else clockSegments.push({ startAt: state.nowMs, downtimeMs, aheadMs });
  putCorrections(state, corrections);
  if (clockSegments.length > MAX_CLOCK_SEGMENTS) clockSegments.shift();
  return { code: 'ok', revision: index };
}

/** Stores the last segment with these corrections. */
function putCorrections({ clockSegments }: ClusterState, corrections: readonly Correction[]): void {
  const { corrections: _, ...segment } = lastClockSegment(clockSegments);
  clockSegments.splice(-1, 1, corrections.length === 0 ? segment : { ...segment, corrections });
}

/** Applies the oldest unfinished correction to a slice of the tasks, so that they keep their dates. */
export function correctTasks(context: ApplyContext): void {
  const { state } = context;
  const corrections = state.clockSegments.at(-1)?.corrections;
  if (corrections === undefined) return;
  const [first, ...rest] = corrections as [Correction, ...Correction[]];
  const { tasks, nextSeq } = state.tasks.slice(first.fromSeq, first.toSeq, MAX_CORRECTED_PER_BATCH);
  for (const task of tasks) correctTask(context, task, first);
  putCorrections(state, nextSeq === null ? rest : [{ ...first, fromSeq: nextSeq }, ...rest]);
}

function correctTask(context: ApplyContext, task: TaskEntry, correction: Correction): void {
  const { own, options, status, submitted } = task;
  // The start deadline of a scheduled run comes from a duration.
  if (submitted.revision > correction.revision || options.scheduleId !== '') return;
  const changes: { [Name in TimeOption]?: ClusterTime } = {};
  for (const name of TIME_OPTION_NAMES) {
    if (own[name] <= correction.at) continue;
    if (name === 'runAt' && correction.rescheduled.includes(task.id)) continue;
    changes[name] = Math.max(1, own[name] + correction.byMs);
  }
  if (Object.keys(changes).length === 0) return;
  if (changes.runAt !== undefined && own.unique?.maxWait) {
    const latestAt = status.debouncedSince + own.unique.maxWait;
    if (own.runAt <= latestAt) changes.runAt = Math.min(changes.runAt, latestAt);
  }
  const changesPlace = changes.runAt !== undefined && task.queued !== 'no';
  if (changesPlace) dequeue(context.state.queues, task);
  changeOptions(context, task, changes);
  if (changesPlace) requeue(context, task);
}

/** Keeps the unfinished corrections from moving a `runAt` that was given after them. */
export function onRescheduled({ state, index }: ApplyContext, id: TaskId): void {
  const corrections = state.clockSegments
    .at(-1)
    ?.corrections?.map((each) =>
      each.revision < index ? { ...each, rescheduled: [...each.rescheduled, id] } : each,
    );
  if (corrections !== undefined) putCorrections(state, corrections);
}

/*
 * Corrects how cluster times map to dates (docs/decisions/cluster.md#two-clocks). Suppose that the
 * cluster's date was an hour wrong, and a task should run at noon. The task stores that date as a
 * cluster time, which must now move by an hour. There can be too many tasks for one batch, so a
 * *sweep* remembers the range of tasks, by `queuedSeq`, that have yet to be corrected.
 *
 * The mapping is a list of *clock segments*, with one for each period in which the cluster was up.
 */

import type { CommandOf, Outcome } from '../../model/command.ts';
import { getCorrectedMs, lastClockSegment, type Sweep } from '../../model/dates.ts';
import { getCorrection } from '../state/clock-corrections.ts';
import { dequeue } from '../state/queues/waiting-tasks.ts';
import type { ApplyContext, ClusterState, TaskEntry } from '../state/state.ts';
import { changeOptions } from '../state/tasks/change.ts';
import { requeue } from './tasks/create.ts';

/** Beyond this the oldest clock segment is dropped. */
const MAX_CLOCK_SEGMENTS = 100;
/** Limits the work of one batch. Further batches correct the rest. */
const MAX_CORRECTED_PER_BATCH = 5000;

/**
 * Starts a new clock segment after the whole cluster was down. If `downtimeMs` is 0, it only
 * corrects the date of the current segment. `aheadMs` is how far the date is ahead of the cluster
 * time from now on.
 */
export function setClock(
  { state, index }: ApplyContext,
  { downtimeMs, aheadMs }: CommandOf<'setClock'>,
): Outcome {
  const { clockSegments } = state;
  const { sweeps = [], ...before } = lastClockSegment(clockSegments);
  // The sum of all corrections. A task stores the sum that it has seen, and moves by the
  // difference.
  const correctedMs = getCorrectedMs(clockSegments) + aheadMs - before.aheadMs;

  // Only the last segment holds sweeps, so take them off before that segment changes.
  putSweeps(state, []);
  if (downtimeMs === 0) clockSegments.splice(-1, 1, { ...before, aheadMs, correctedMs });
  else clockSegments.push({ startAt: state.nowMs, downtimeMs, aheadMs, correctedMs });

  // A sweep that has already begun is finished first. If every correction started over, frequent
  // corrections would never reach the newest tasks.
  const next = [...sweeps.slice(0, 1), { fromSeq: 0, toSeq: state.queuedSeq }];
  putSweeps(state, aheadMs === before.aheadMs ? sweeps : next);
  if (clockSegments.length > MAX_CLOCK_SEGMENTS) clockSegments.shift();
  return { code: 'ok', revision: index };
}

/** Stores the last segment with these sweeps. */
function putSweeps({ clockSegments }: ClusterState, sweeps: readonly Sweep[]): void {
  const { sweeps: _, ...segment } = lastClockSegment(clockSegments);
  clockSegments.splice(-1, 1, sweeps.length === 0 ? segment : { ...segment, sweeps });
}

/** Applies the corrections of the date to a slice of the unfinished tasks. */
export function correctTasks(context: ApplyContext): void {
  const { state } = context;
  const sweeps = state.clockSegments.at(-1)?.sweeps;
  if (sweeps === undefined) return;
  const [{ fromSeq, toSeq }, ...rest] = sweeps as [Sweep, ...Sweep[]];

  const { tasks, nextSeq } = state.tasks.slice(fromSeq, toSeq, MAX_CORRECTED_PER_BATCH);
  for (const task of tasks) correctTask(context, task);
  putSweeps(state, nextSeq === null ? rest : [{ fromSeq: nextSeq, toSeq }, ...rest]);
}

function correctTask(context: ApplyContext, task: TaskEntry): void {
  const changes = getCorrection(context.state, task);
  if (changes === null) return;

  const changesPlace = changes.runAt !== undefined && task.queued !== 'no';
  if (changesPlace) dequeue(context.state.queues, task);
  changeOptions(context, task, changes);
  if (changesPlace) requeue(context, task);
}

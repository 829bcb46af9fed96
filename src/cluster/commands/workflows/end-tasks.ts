/*
 * Ends the members of workflows without running them, for example after a dependency has failed.
 * Such work is counted in *work units*, so that a large workflow is spread over several batches.
 */

import { type AttemptResult, NO_RESULT } from '../../../model/task.ts';
import {
  ENDING_CODES,
  type ForcedEnding,
  STOP_LEVELS,
  type Stop,
  type Tally,
} from '../../../model/workflow.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeLinks } from '../../state/tasks/change.ts';
import { finishTask, stopWorkflow } from '../tasks/finish.ts';

/** One work unit creates or ends one task. The leader proposes more batches for the rest. */
export const MAX_WORK_PER_BATCH = 1000;
/** Updating an edge is much cheaper than creating a task. */
export const EDGES_PER_WORK_UNIT = 32;
export const BYTES_PER_WORK_UNIT = 4096;

/**
 * The cost in work units of a call of `findAwaited`. Null means that the search was too large and
 * gave up, which uses up the batch.
 */
export const getSearchCost = (awaited: { readonly visits: number } | null): number =>
  awaited === null ? MAX_WORK_PER_BATCH : awaited.visits / EDGES_PER_WORK_UNIT;

/** Ends a pending task, or stops a workflow with all its members. */
export function endTask(context: ApplyContext, task: TaskEntry, ending: ForcedEnding | Stop): void {
  // The stop must end even the members that survive a cancel. A forced stop stays forced.
  const level = Math.max('level' in ending ? ending.level : 0, STOP_LEVELS.all);
  if (task.options.kind === 'workflow') stopWorkflow(context, task, { ...ending, level });
  else finishAs(context, task, ending, null);
}

/**
 * Finishes a task with an ending that none of its attempts has produced. `tally` counts the
 * outcomes of a workflow's members, and is null for other tasks.
 */
export function finishAs(
  context: ApplyContext,
  task: TaskEntry,
  ending: ForcedEnding,
  tally: Tally | null,
): void {
  const { outcome, cause, reason } = ending;
  const isCausedByOther = cause !== task.id;
  const name = isCausedByOther ? 'DependencyError' : 'Error';
  const code = isCausedByOther ? ENDING_CODES[outcome] : ending.code;

  const result: AttemptResult = {
    ...NO_RESULT,
    value: tally && { ...tally, causedBy: isCausedByOther ? cause : null },
    ...(code && { error: `${code}: ${reason}`, errors: [{ name, message: reason, code }] }),
  };

  if (isCausedByOther) changeLinks(context, task, { causedBy: cause });
  finishTask(context, task, outcome === 'failed' ? 'failed' : 'cancelled', result, reason);
}

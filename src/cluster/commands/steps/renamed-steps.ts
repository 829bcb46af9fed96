/*
 * Suppose that a deploy has renamed a finished step, and that the worker has refused to run the step
 * again (worker/steps/renamed-steps.ts). A failed task would refuse its signals, and
 * a saga's work would stay half done. So the task is postponed until a deploy has repaired the code.
 */

import { CLEANUP_SKIPPED, hasRenamedStep } from '../../../model/steps/renamed-steps.ts';
import { hasTaskRule } from '../../../model/steps/task-rules.ts';
import type { AttemptResult } from '../../../model/task.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { headerOf } from '../../state/steps/records.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { withReason } from '../tasks/attempts.ts';
import { endAttempt } from '../tasks/finish.ts';

const FIRST_DELAY_MS = 1000;
/** A task keeps its last ten runs, which is enough to reach this delay. */
const MAX_DELAY_MS = 300_000;

export const waitsForRepair = (task: TaskEntry, result: AttemptResult): boolean =>
  hasRenamedStep(result) && isJob(task.options) && hasTaskRule(headerOf(task), 'renamedSteps');

/** Ends an attempt for which `waitsForRepair` is true. */
export function endMismatchedRun(
  context: ApplyContext,
  task: TaskEntry,
  result: AttemptResult,
): void {
  const { undoReason, attempts } = task.status;

  // The handler does not get the cancel, because its `catch` would not know of the finished steps.
  if (undoReason !== null) {
    const reason = `${undoReason}. The handler ${CLEANUP_SKIPPED}: ${result.error}`;
    context.events.push({ type: 'cleanupSkipped', queue: task.schedulingClass.queue });
    changeTask(context, task, { attempts: withReason(task, reason) });
    endAttempt(context, task, 'cancelled', reason, { ...result, errors: [], nonRetryable: false });
    return;
  }

  const delayMs = Math.min(
    FIRST_DELAY_MS * 2 ** attempts.filter(hasRenamedStep).length,
    MAX_DELAY_MS,
  );
  // Thousands of such tasks must not keep the healthy tasks of their queue waiting.
  changeTask(context, task, { postponedSeq: ++context.state.queuedSeq, begunPlace: 0 });
  endAttempt(context, task, 'postponed', result.error, result, { delayMs });
}

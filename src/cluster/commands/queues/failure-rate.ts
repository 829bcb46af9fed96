/**
 * Decides what counts towards a queue's rate of failed attempts. A failed try of a step counts as a
 * failed attempt, and a successful retry of a step counts as a successful attempt. A step that
 * succeeds at once does not count. Otherwise five such steps would hide that the sixth step fails
 * in every task.
 */

import type { HistoryEntry } from '../../../model/steps/history.ts';
import type { Attempt } from '../../../model/task.ts';
import { isFailure, type TryOutcome } from '../../../model/tasks/attempts.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { headerOf, readEntry } from '../../state/steps/records.ts';

function count({ events }: ApplyContext, task: TaskEntry, outcome: TryOutcome): void {
  if (isJob(task.options))
    events.push({
      type: 'tried',
      queue: task.schedulingClass.queue,
      group: task.own.group,
      outcome,
    });
}

/** Called for an attempt that has just ended. */
export function countAttempt(context: ApplyContext, task: TaskEntry, ended: Attempt): void {
  const { outcome, attempt } = ended;
  if (!isFailure(outcome) || (outcome === 'failed' && endsWithFailedStep(context, task))) return;
  // A lost or rejected attempt says more about its node than about its task.
  const isOwn = outcome === 'failed' || outcome === 'timedOut';
  const isFirst = isOwn && attempt - task.status.lostAttempts === 1;
  count(context, task, isFirst ? 'failedFirst' : 'failedAgain');
}

/** Whether the handler has only passed on the error of a step, which was counted already. */
function endsWithFailedStep(context: ApplyContext, task: TaskEntry): boolean {
  const header = headerOf(task);
  if (header.length === 0 || header.lastError !== header.length - 1) return false;
  return readEntry(context, header, header.lastError).entry.kind === 'failure';
}

/** Called for each entry that an attempt appends, except for the backoff of a postponed step. */
export function countStepTry(context: ApplyContext, task: TaskEntry, entry: HistoryEntry): void {
  const { kind, tries = 1 } = entry;
  if (kind === 'step' && tries > 1) count(context, task, 'succeeded');
  else if (kind === 'backoff' || kind === 'failure')
    count(context, task, tries > 1 ? 'failedAgain' : 'failedFirst');
}

/** A step's previous backoff is about three entries back, unless other steps run beside it. */
const MAX_SEARCHED_ENTRIES = 16;

/**
 * Whether a backoff that is about to be appended follows a postponement. This is the fallback for a
 * write without the flag `isPostponed`. It relies on the fact that a postponed try leaves the
 * step's number of tries as it was.
 *
 * Our workers send the flag, but other workers might not. The result is stored, and the previous
 * release computes it too, so only a new rule could remove the fallback.
 */
export function isPostponement(
  context: ApplyContext,
  task: TaskEntry,
  { name, tries = 0 }: HistoryEntry,
): boolean {
  if (tries === 0) return true;

  const header = headerOf(task);
  const first = Math.max(0, header.length - MAX_SEARCHED_ENTRIES);
  for (let index = header.length - 1; index >= first; index--) {
    const { entry } = readEntry(context, header, index);
    if (entry.name !== name) continue;
    if (entry.kind === 'backoff') return entry.tries === tries;
    if (entry.kind === 'failure') break;
  }
  return false;
}

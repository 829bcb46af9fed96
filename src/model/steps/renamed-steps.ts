/* The tasks that wait for a deploy, because their code has a new step in the place of a finished one. */

import type { Attempt, Task } from '../task.ts';

/** The name tells this mismatch from the others, which fail their task. */
export const RENAMED_STEP = { name: 'RenamedStepError', code: 'stepMismatch' } as const;

/** In the error of such a task after a cancel or its deadline. The alert suggests a search for it. */
export const CLEANUP_SKIPPED = 'could not react to that';

export const hasRenamedStep = ({ errors: [error] }: Pick<Attempt, 'errors'>): boolean =>
  error?.name === RENAMED_STEP.name && error.code === RENAMED_STEP.code;

/**
 * The run that was postponed for a renamed step, or null if the task has come further since. A
 * further try does not count until it has stored something, so that the alert does not flicker.
 */
export function findRenamedStepRun({ status }: Pick<Task, 'status'>): Attempt | null {
  const { history, finishedAt, attempts } = status;
  if (history === null || finishedAt !== null) return null;

  const run = attempts.findLast(({ outcome }) => outcome !== null && outcome !== 'rejected');
  const isWaiting = run?.outcome === 'postponed' && history.epoch <= run.epoch;
  return isWaiting && hasRenamedStep(run) ? run : null;
}

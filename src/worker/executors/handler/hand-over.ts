/*
 * How a suspended run passes from one attempt to the next (kept-runs.ts). The run's signals go with
 * it, because a step may have stored one. They are aborted only if somebody uses them during the
 * wait, and the run is then never continued.
 */

import type { Steps } from '../../steps/steps.ts';
import { StoppedError, SuspendedError } from '../errors.ts';
import { isObserved, unwatch, watchUse } from './abort.ts';
import type { KeptRuns } from './kept-runs.ts';
import type { AttemptOfRun, HandlerRun } from './run.ts';

/** Returns false if the run cannot be kept. `message` describes the suspension. */
export function tryKeepRun(
  run: HandlerRun,
  keptRuns: KeptRuns | undefined,
  message: string,
): boolean {
  const { signals } = run.attempt;
  const held = signals.list();
  if (held.some(isObserved) || !keptRuns?.keep(run)) return false;

  const abort = (): void => {
    for (const signal of held) unwatch(signal);
    run.tie();
    signals.abort(new StoppedError('superseded', message));
  };
  for (const signal of held) watchUse(signal, abort);

  if (run.hasMiddleware) run.suspendMiddleware(new SuspendedError(message));
  return true;
}

/** Gives the run and its signals to the attempt that continues it, and returns the run's steps. */
export function takeOverRun(run: HandlerRun, attempt: AttemptOfRun): Steps {
  attempt.signals.takeFrom(run.attempt.signals);
  return run.moveTo(attempt);
}

/*
 * Decides what a stop costs the task. Suppose that a task times out while a step is running. The
 * step loses a try, but the task must not use up an attempt, so the stop becomes a suspension. The
 * same is true if a worker shuts down while the run only waits for the retry of a step.
 */
import { type HistoryPort, type StopReason, stoppedState } from '../executors/executor.ts';
import { toEntry } from './calls.ts';
import type { HistorySync } from './history.ts';
import type { Phase, Stop } from './phase.ts';
import type { Bodies } from './step-bodies.ts';

/** Call this for the first stop of a run. Returns what the run must remember of the stop. */
export function beginStop(
  reason: StopReason,
  port: HistoryPort,
  phase: Phase,
  bodies: Bodies,
  sync: HistorySync,
): Stop {
  if (phase.isAborted || phase.hasEnded) return { reason, isTimeoutInStep: false };

  const suspend = (): void => void port.suspendAfterStop().catch(() => {});
  const { isInBackoff, isRunning, leavesRetry } = bodies;
  const onlyAwaitsRetry = isInBackoff || (leavesRetry && !isRunning);
  if (stoppedState(reason) === 'released' && onlyAwaitsRetry) suspend();

  const isTimeoutInStep = reason === 'timeout' && bodies.isWithinSteps(sync.isBusy);
  if (isTimeoutInStep) {
    const note = toEntry({ type: 'timedOut', steps: bodies.listTimedOut() });
    sync.write({ ...note, name: 'timedOut' }, (isStored) => {
      if (isStored) suspend();
    });
  }
  return { reason, isTimeoutInStep };
}

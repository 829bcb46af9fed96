import type { Clock } from '../../shared/clock.ts';
import type { Attempt } from './attempt.ts';

type Stop = (epoch: number, cause: 'drain' | 'timeout') => void;

export class Timeouts {
  readonly #clock: Clock;
  readonly #stop: Stop;

  constructor(clock: Clock, stop: Stop) {
    this.#clock = clock;
    this.#stop = stop;
  }

  start(attempt: Attempt, ms: number): void {
    attempt.timeoutTimer = this.#clock.after(ms, () =>
      // If the task has had to wait because the cluster was full, the timeout is not its fault.
      // Release it, so that it does not lose an attempt.
      this.#stop(attempt.assignment.epoch, attempt.history?.hasWaitedForRoom ? 'drain' : 'timeout'),
    );
  }

  /** Cancels the timeout of an attempt. If `next` is 'running', the whole timeout begins again. */
  reset(attempt: Attempt | undefined, next: 'paused' | 'running'): void {
    if (!attempt?.timeoutTimer || attempt.isStopping) return;
    attempt.timeoutTimer.cancel();
    if (next === 'running') this.start(attempt, attempt.assignment.timeout);
  }
}

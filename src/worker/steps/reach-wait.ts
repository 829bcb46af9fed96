import { MAX_WAIT_IN_SLOT_MS } from '../../model/steps/history.ts';
import type { Timer } from '../../shared/clock.ts';
import type { StepsHost } from './calls.ts';

/**
 * How long a replay may take to reach a step, once the handler seems to have gone as far as it can.
 * The step may be queued behind a limiter, which another task can hold during its short backoffs.
 */
const MAX_REACH_MS = MAX_WAIT_IN_SLOT_MS;

/** Sets a timer that ends before the attempt times out, because that error would hide the cause. */
export function setTimerWithinAttempt(host: StepsHost, maxMs: number, onOver: () => void): Timer {
  const waitMs = Math.min(maxMs, (host.getTimeoutAt() - host.clock.nowMs()) / 2);
  return host.clock.after(Math.max(0, Math.ceil(waitMs)), onOver);
}

/** Gives a handler time to get further, such as to a step that its history has. */
export class ReachWait {
  /** Whether the handler has had its time. */
  isOver = false;
  readonly #host: StepsHost;
  readonly #onOver: () => void;
  readonly #maxMs: number;
  #timer: Timer | null = null;

  constructor(host: StepsHost, onOver: () => void, maxMs = MAX_REACH_MS) {
    this.#host = host;
    this.#maxMs = maxMs;
    this.#onOver = onOver;
  }

  get isWaiting(): boolean {
    return this.#timer !== null;
  }

  start(): void {
    if (this.#timer !== null) return;
    this.#timer = setTimerWithinAttempt(this.#host, this.#maxMs, () => {
      this.stop();
      this.isOver = true;
      this.#onOver();
    });
    this.#host.onIdleChanged(true);
  }

  stop(): void {
    if (this.#timer === null) return;
    this.#timer.cancel();
    this.#timer = null;
    this.#host.onIdleChanged(false);
  }
}

/*
 * JavaScript does not show what a function awaits, and a query on a pooled connection creates
 * nothing that async hooks could count. So a run suspends as soon as only waits are open. If the
 * handler goes on nevertheless, the worker appends how long it had awaited, which resumes the task.
 */

import type { Clock, Timer } from '../../shared/clock.ts';

const MIN_LINGER_MS = 1000;
/** A run lingers for this many times the longest await that is known. */
const MARGIN = 4;
/**
 * A handler that continues right after its suspension may only be reacting to the suspension. Such
 * a doubtful case can count as an await only while the longest known await is below this limit.
 */
const MAX_DOUBTFUL_MS = 15_000;
/** Node.js cannot set a much longer timer. */
const MAX_TIMER_MS = 86_400_000;

/**
 * Gives a handler time to finish what it awaits outside its steps, such as a timer or a query. The
 * worker cannot see such an await, and learns of it only when the handler continues after its
 * suspension. Later runs of that task then wait a while (linger) before they suspend.
 */
export class Linger {
  readonly #clock: Clock;
  readonly #longestAwaitMs: number;
  readonly #getTimeoutAt: () => number;
  /** When the handler last made a call or got an answer. An unseen await is measured from then. */
  #activeAt: number;
  /** When the run ended. `measure` is called only after that. */
  #endedAt = 0;
  #timer: Timer | null = null;

  /** `longestAwaitMs` is the longest await of earlier runs, or 0. */
  constructor(clock: Clock, longestAwaitMs: number, getTimeoutAt: () => number) {
    this.#clock = clock;
    this.#longestAwaitMs = longestAwaitMs;
    this.#activeAt = clock.nowMs();
    this.#getTimeoutAt = getTimeoutAt;
  }

  /** The handler has made a call, or has got an answer. */
  onActivity(): void {
    this.#activeAt = this.#clock.nowMs();
  }

  /** Returns true, and calls `onOver` later, if the handler may still go on by itself. */
  wait(onOver: () => void): boolean {
    return this.#longestAwaitMs > 0 && this.waitInDoubt(onOver);
  }

  /** Like `wait`, but also if the handler is not known to await anything outside its steps. */
  waitInDoubt(onOver: () => void): boolean {
    const wantedMs = Math.max(MIN_LINGER_MS, MARGIN * this.#longestAwaitMs);
    // The margin must not make the attempt time out.
    const affordableMs = Math.max(
      this.#longestAwaitMs,
      (this.#getTimeoutAt() - this.#activeAt) / 2,
    );
    const leftMs = this.#activeAt + Math.min(wantedMs, affordableMs) - this.#clock.nowMs();
    if (leftMs <= 0) return false;

    this.#timer?.cancel();
    this.#timer = this.#clock.after(Math.min(Math.ceil(leftMs), MAX_TIMER_MS), onOver);
    return true;
  }

  onRunEnd(): void {
    this.#timer?.cancel();
    this.#endedAt = this.#clock.nowMs();
  }

  /**
   * Called when a handler continues after its suspension. Returns how many milliseconds the handler
   * has awaited, or null if it seems only to be reacting to the suspension. `wasTold` says whether
   * the handler could have learnt of the suspension, through its signal or its middleware.
   */
  measure(wasTold: boolean): number | null {
    const now = this.#clock.nowMs();
    const awaitedMs = Math.max(1, Math.ceil(now - this.#activeAt));
    const isDoubtful = wasTold && now - this.#endedAt < MIN_LINGER_MS;
    if (!isDoubtful) return awaitedMs;

    // Each doubtful case resumes the task. It must double the known await, so that this cannot
    // loop.
    const mayGrow = this.#longestAwaitMs < MAX_DOUBTFUL_MS && awaitedMs >= 2 * this.#longestAwaitMs;
    return mayGrow ? awaitedMs : null;
  }
}

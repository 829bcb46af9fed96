import type { Clock } from '../shared/clock.ts';

interface Waiter {
  /** A waiter that has given up stays in the list, until `release` skips it. */
  isSettled: boolean;
  readonly admit: () => void;
}

/** Lets at most `max` callers run at the same time. The others wait in order. */
export class Semaphore {
  readonly #max: number;
  readonly #clock: Clock;
  #acquired = 0;
  readonly #waiters: Waiter[] = [];

  constructor(max: number, clock: Clock) {
    this.#max = max;
    this.#clock = clock;
  }

  get waiting(): number {
    return this.#waiters.length;
  }

  /** True when acquired: the caller must then release(). False after the deadline or an abort. */
  acquire(deadlineAt: number, signal: AbortSignal | undefined): Promise<boolean> {
    if (this.#acquired < this.#max) {
      this.#acquired++;
      return Promise.resolve(true);
    }

    return new Promise((resolve) => {
      const settle = (admitted: boolean): void => {
        waiter.isSettled = true;
        timer?.cancel();
        signal?.removeEventListener('abort', giveUp);
        resolve(admitted);
      };
      const giveUp = (): void => settle(false);
      const waiter: Waiter = { isSettled: false, admit: () => settle(true) };
      const timer = Number.isFinite(deadlineAt)
        ? this.#clock.after(Math.max(0, deadlineAt - this.#clock.nowMs()), giveUp)
        : null;

      signal?.addEventListener('abort', giveUp);
      this.#waiters.push(waiter);
    });
  }

  release(): void {
    let next = this.#waiters.shift();
    while (next?.isSettled === true) next = this.#waiters.shift();
    // The place passes directly to the next waiter, so the count falls only if nobody waits.
    if (next === undefined) this.#acquired--;
    else next.admit();
  }
}

import type { Clock, Timer } from '../../../shared/clock.ts';

/** The time that a stopped handler has left to return. Users know it as the stop timeout. */
export class GracePeriod {
  readonly #clock: Clock;
  #timer: Timer | null = null;
  /** On the monotonic clock. It is null until the period begins. */
  #endsAt: number | null = null;
  #hasEnded = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Begins or shortens the period. A call that would not shorten the period is ignored. */
  endWithin(graceMs: number, onEnded: () => void): void {
    const endsAt = this.#clock.nowMs() + graceMs;
    if (this.#endsAt !== null && endsAt >= this.#endsAt) return;

    this.#endsAt = endsAt;
    this.#hasEnded = false;
    this.cancel();
    this.#timer = this.#clock.after(graceMs, () => {
      this.#timer = null;
      this.#hasEnded = true;
      onEnded();
    });
  }

  cancel(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }
}

import { type Clock, waitAtMost } from '../../shared/clock.ts';

const POLL_MS = 500;

/** Keeps the instances of a stopping worker running while their replacements start elsewhere. */
export class ReplacementWait {
  /** The longest wait that the leader has asked for, in milliseconds. */
  longestMs = 0;
  readonly #clock: Clock;
  readonly #askLeader: () => Promise<number | null>;

  /** `askLeader` resolves with how long to wait in all, or with null if no leader responds. */
  constructor(clock: Clock, askLeader: () => Promise<number | null>) {
    this.#clock = clock;
    this.#askLeader = askLeader;
  }

  /**
   * Waits for as long as the leader asks, or until `ended` resolves. While no leader responds, the
   * last response still applies.
   */
  async run(ended: Promise<void>): Promise<void> {
    const startedAt = this.#clock.nowMs();
    let waitMs = 0;
    // `waitAtMost` returns true as soon as `ended` has resolved.
    while (!(await waitAtMost(this.#clock, POLL_MS, ended))) {
      waitMs = (await this.#askLeader()) ?? waitMs;
      this.longestMs = Math.max(this.longestMs, waitMs);
      if (this.#clock.nowMs() - startedAt >= waitMs) return;
    }
  }
}

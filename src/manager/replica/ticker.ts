import type { Clock, Timer } from '../../clock.js';
import type { MonotonicTime } from '../../model/time.js';

/** A longer gap is a stall, and counts as one tick (docs/raft-traps.md, A50). */
const MAX_CATCH_UP_TICKS = 4;

/**
 * Ticks by the monotonic clock. After a stall of the event loop, messages from other managers are
 * still unread, so making up for all missed ticks would look like silence and start an election.
 * Instead there is one tick with the length of the stall.
 */
export class Ticker {
  /** When the last tick was due. */
  lastTickAt: number;
  readonly #clock: Clock;
  readonly #tickMs: number;
  readonly #onTicks: (ticks: number, nowMs: MonotonicTime, stalledMs: number) => void;
  #timer: Timer | null = null;

  constructor(
    clock: Clock,
    tickMs: number,
    onTicks: (ticks: number, nowMs: MonotonicTime, stalledMs: number) => void,
  ) {
    this.#clock = clock;
    this.#tickMs = tickMs;
    this.#onTicks = onTicks;
    this.lastTickAt = clock.nowMs();
  }

  start(): void {
    this.lastTickAt = this.#clock.nowMs();
    this.#arm();
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  #arm(): void {
    this.#timer = this.#clock.after(this.#tickMs, () => this.#fire());
  }

  #fire(): void {
    this.#arm();
    const nowMs = this.#clock.nowMs();
    const elapsedMs = nowMs - this.lastTickAt;
    const ticks = Math.floor(elapsedMs / this.#tickMs);
    if (ticks > MAX_CATCH_UP_TICKS) {
      this.lastTickAt = nowMs;
      this.#onTicks(1, nowMs, elapsedMs);
    } else {
      this.lastTickAt += ticks * this.#tickMs;
      this.#onTicks(ticks, nowMs, 0);
    }
  }
}

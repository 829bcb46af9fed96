import type { Clock, Timer } from '../../clock.js';
import type { MonotonicTime } from '../../model/time.js';

/** A gap of more ticks than this is a stall, and counts as one tick (docs/raft-traps.md, A50). */
const MAX_CATCH_UP_TICKS = 4;

/**
 * Ticks by the monotonic clock. A manager must not mistake its own delay for the silence of others.
 * So a tick is delivered only after the event loop has read what arrived before it was due, and a
 * stall is one tick with the length of the stall.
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
    this.#timer = this.#clock.after(this.#tickMs, () => {
      this.#arm();
      const firedAt = this.#clock.nowMs();
      // Node.js runs timers, then reads sockets, then runs this.
      this.#clock.soon(() => this.#deliver(firedAt));
    });
  }

  #deliver(firedAt: MonotonicTime): void {
    if (this.#timer === null) return;
    const nowMs = this.#clock.nowMs();
    const elapsedMs = nowMs - this.lastTickAt;
    if (Math.floor(elapsedMs / this.#tickMs) > MAX_CATCH_UP_TICKS) {
      this.lastTickAt = nowMs;
      this.#onTicks(1, nowMs, elapsedMs);
    } else {
      const ticks = Math.floor(Math.max(0, firedAt - this.lastTickAt) / this.#tickMs);
      this.lastTickAt += ticks * this.#tickMs;
      this.#onTicks(ticks, nowMs, 0);
    }
  }
}

import type { MonotonicTime } from '../../model/time.ts';

const REPORT_INTERVAL_MS = 50;
/**
 * A frame that arrives more slowly than this (256 kbit/s) does not count as a sign of life. A
 * leader behind such a link would commit nothing for minutes, and another manager may have a better
 * link.
 */
const MIN_BYTES_PER_MS = 32;
/** How far a frame may fall behind that rate, for TCP's slow start and retransmissions. */
const MAX_LAG_MS = 2000;

/** Decides when the incomplete frame of one connection is reported as a sign of life. */
export class FrameProgress {
  #startedAt: MonotonicTime | null = null;
  #reportedAt: MonotonicTime = 0;

  /** Records that `bytes` of the frame have arrived so far. Returns whether to report that. */
  advance(bytes: number, nowMs: MonotonicTime): boolean {
    if (this.#startedAt === null) {
      this.#startedAt = nowMs;
      this.#reportedAt = nowMs;
    }
    const lagMs = nowMs - this.#startedAt - bytes / MIN_BYTES_PER_MS;
    if (lagMs > MAX_LAG_MS || nowMs - this.#reportedAt < REPORT_INTERVAL_MS) return false;
    this.#reportedAt = nowMs;
    return true;
  }

  /** The frame is complete. */
  finish(): void {
    this.#startedAt = null;
  }
}

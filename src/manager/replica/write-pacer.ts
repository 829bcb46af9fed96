import { type Clock, sleep } from '../../clock.js';
import type { MonotonicTime } from '../../model/time.js';
import { QuorateError } from '../../protocol/errors.js';

const BURST_MS = 500;
const MAX_WAIT_MS = 4000;
/** A follower may be this much faster than a leader with the same disk, so that it catches up. */
const CATCH_UP_FACTOR = 1.5;

/** Delays writes, in order, to the rate that the disks can take (shared/disk-space.ts). */
export class WritePacer {
  readonly #clock: Clock;
  /** When the admitted writes have used up their share of the rate. */
  #freeAt = Number.NEGATIVE_INFINITY;
  #last: Promise<void> | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Null to write now, else a promise to wait for. Rejects with `overloaded` if too far behind. */
  admit(bytes: number, bytesPerSecond: number): Promise<void> | null {
    const nowMs = this.#clock.nowMs();
    const waitMs = this.#freeAt - nowMs - BURST_MS;
    if (waitMs > MAX_WAIT_MS)
      return Promise.reject(
        new QuorateError(
          'overloaded',
          'writes are slowed down, because the managers have little free disk space. The request had no effect: send it again',
          1000,
        ),
      );
    this.#freeAt = Math.max(this.#freeAt, nowMs) + (1000 * bytes) / bytesPerSecond;
    if (waitMs <= 0 && this.#last === null) return null;
    const admitted = Promise.all([this.#last, waitMs > 0 ? sleep(this.#clock, waitMs) : null]).then(
      () => {
        if (this.#last === admitted) this.#last = null;
      },
    );
    this.#last = admitted;
    return admitted;
  }
}

/**
 * Limits how fast a follower shrinks the backlog (a leaky bucket). A task that finishes is written
 * again, so a few small entries that cancel large tasks, applied at once, could fill the disk before
 * a compaction frees the old records.
 */
export class ApplyPacer {
  #bytes = 0;
  #updatedAt: MonotonicTime = 0;

  /** Counts bytes that left the backlog. Negative for those that joined it. */
  add(bytes: number): void {
    this.#bytes = Math.max(0, this.#bytes + bytes);
  }

  /** Whether the next entry may be applied. */
  isOpen(nowMs: MonotonicTime, bytesPerSecond: number): boolean {
    const bytesPerMs = (CATCH_UP_FACTOR * bytesPerSecond) / 1000;
    this.add((this.#updatedAt - nowMs) * bytesPerMs);
    this.#updatedAt = nowMs;
    return this.#bytes <= BURST_MS * bytesPerMs;
  }
}

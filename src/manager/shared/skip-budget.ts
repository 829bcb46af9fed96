/*
 * The work queue runs its jobs in slices, one in each iteration of the event loop. Node.js accepts
 * only one connection per iteration, so the queue skips its slice while connections keep arriving.
 * Each skipped slice thus stands for one accepted connection. This file limits the skipping.
 */
import type { MonotonicTime } from '../../model/time.js';
import type { Clock } from '../../shared/clock.js';

/** At most this many new connections are accepted between two slices. */
const MAX_ACCEPTS_IN_A_ROW = 256;
/**
 * While a caller with a short timeout is waiting, accepting those connections may take only this
 * long. Otherwise there is no such limit, because the callers that connect have timeouts too.
 */
export const MAX_ACCEPTING_MS = 100;
/** A burst of clients may open this many connections in all while slices are skipped for them. */
const MAX_ACCEPT_CREDIT = 4096;
/**
 * Each slice that runs earns credit for this many more connections. This keeps an endless stream of
 * new connections from starving the jobs.
 */
const ACCEPTS_PER_SLICE = 32;

export class SkipBudget {
  readonly #clock: Clock;
  /** How many slices in a row were skipped. */
  #skippedSlices = 0;
  /** When the first of those slices was skipped. */
  #firstSkippedAt: MonotonicTime = 0;
  /** How many more slices may be skipped. Slices that run earn this credit back. */
  #acceptCredit = MAX_ACCEPT_CREDIT;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** `isCallerHurried` means that a caller with a short timeout is waiting for its job. */
  allowsSkip(isCallerHurried: boolean): boolean {
    if (this.#acceptCredit <= 0) return false;
    if (this.#skippedSlices === 0) return true;
    if (this.#skippedSlices >= MAX_ACCEPTS_IN_A_ROW) return false;

    return !isCallerHurried || this.#clock.nowMs() - this.#firstSkippedAt < MAX_ACCEPTING_MS;
  }

  onSliceSkipped(nowMs: MonotonicTime): void {
    if (this.#skippedSlices === 0) this.#firstSkippedAt = nowMs;
    this.#skippedSlices += 1;
    this.#acceptCredit -= 1;
  }

  onSliceRun(): void {
    this.#skippedSlices = 0;
    this.#acceptCredit = Math.min(MAX_ACCEPT_CREDIT, this.#acceptCredit + ACCEPTS_PER_SLICE);
  }
}

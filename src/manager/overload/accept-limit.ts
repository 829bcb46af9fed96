/*
 * The work queue runs its jobs in slices, one in each iteration of the event loop. Node.js accepts
 * only one connection per iteration, so the queue skips its slice while connections keep arriving.
 * Each skipped slice thus stands for one accepted connection. This file limits the skipping.
 */

/** At most this many new connections are accepted between two slices. */
const MAX_ACCEPTS_IN_A_ROW = 256;
/**
 * The same limit while a caller with a short timeout is waiting. A limit on the time would not work
 * here, because the work that follows from the previous slice could use up all of that time.
 */
export const MAX_HURRIED_ACCEPTS_IN_A_ROW = 64;
/** A burst of clients may open this many connections in all while slices are skipped for them. */
const MAX_ACCEPT_CREDIT = 4096;
/**
 * Each slice that runs earns credit for this many more connections. This keeps an endless stream of
 * new connections from starving the jobs.
 */
const ACCEPTS_PER_SLICE = 32;

export class SkipBudget {
  /** How many slices in a row were skipped. */
  #skippedSlices = 0;
  /** How many more slices may be skipped. Slices that run earn this credit back. */
  #acceptCredit = MAX_ACCEPT_CREDIT;

  /** `isCallerHurried` means that a caller with a short timeout is waiting for its job. */
  allowsSkip(isCallerHurried: boolean): boolean {
    const limit = isCallerHurried ? MAX_HURRIED_ACCEPTS_IN_A_ROW : MAX_ACCEPTS_IN_A_ROW;
    return this.#acceptCredit > 0 && this.#skippedSlices < limit;
  }

  /** Whether many connections have been accepted since the last slice ran. */
  get hasAcceptedCrowd(): boolean {
    return this.#skippedSlices >= ACCEPTS_PER_SLICE;
  }

  onSliceSkipped(): void {
    this.#skippedSlices += 1;
    this.#acceptCredit -= 1;
  }

  onSliceRun(): void {
    this.#skippedSlices = 0;
    this.#acceptCredit = Math.min(MAX_ACCEPT_CREDIT, this.#acceptCredit + ACCEPTS_PER_SLICE);
  }
}

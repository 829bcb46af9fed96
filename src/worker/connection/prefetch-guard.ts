/*
 * Suppose that a worker with one slot has 16 prefetched tasks. Five of them finish, and the sixth
 * computes for a minute without an `await`. The main thread can then neither hand back the other
 * ten, nor report the five results. So the connection thread does both.
 *
 * The leader could not do this instead. It does not know which tasks have started, so it would run
 * six of them twice.
 *
 * - An attempt is handed back only if the main thread has not claimed it (prefetch-claims.ts).
 * - This report may be lost. The main thread reports the same outcomes when it continues, and the
 *   cluster accepts a repeated report without effect.
 */
import { HANDED_BACK, MAX_PREFETCH_WAIT_MS } from '../../model/tasks/prefetch.ts';
import type { MonotonicTime } from '../../model/time.ts';
import type { AssignmentUpdate } from '../../protocol/schemas/workers.ts';
import type { Clock, Timer } from '../../shared/clock.ts';
import type { PrefetchClaims } from '../shared/prefetch-claims.ts';
import type { ReportedItem } from './port.ts';

/**
 * How long the guard waits before it steps in. Unless the main thread is blocked, it will have
 * started or handed back a prefetched attempt by then.
 */
const GUARD_MS = MAX_PREFETCH_WAIT_MS + 20;
/**
 * Checks are at least this far apart, so that a stream of updates does not need a timer for each.
 */
const MIN_CHECK_INTERVAL_MS = 20;

interface Received {
  readonly taskId: string;
  readonly epoch: number;
  readonly at: MonotonicTime;
}

export class PrefetchGuard {
  readonly #clock: Clock;
  readonly #claims: PrefetchClaims;
  readonly #report: (items: ReportedItem[]) => void;
  /** The prefetched attempts of the last GUARD_MS, oldest first. Most of them have started. */
  #received: Received[] = [];
  /** The outcomes that the main thread has not reported yet, and when the first of them came. */
  #outcomes: ReportedItem[] = [];
  #outcomesAt: MonotonicTime = 0;
  #timer: Timer | null = null;

  constructor(clock: Clock, claims: PrefetchClaims, report: (items: ReportedItem[]) => void) {
    this.#clock = clock;
    this.#claims = claims;
    this.#report = report;
  }

  /**
   * Called with the text of each assignment update. PERF: parses only those with prefetched tasks.
   */
  onUpdate(text: string): void {
    if (!text.includes('"prefetched":true')) return;
    const { update } = JSON.parse(text) as { readonly update: AssignmentUpdate };
    if (update.type !== 'change') return;

    const at = this.#clock.nowMs();
    for (const { taskId, epoch, prefetched } of update.start) {
      if (prefetched) this.#received.push({ taskId, epoch, at });
    }
    this.#arm();
  }

  /**
   * The main thread is about to start a prefetched attempt, and has not reported these outcomes.
   */
  keep(outcomes: readonly ReportedItem[]): void {
    if (this.#outcomes.length === 0) this.#outcomesAt = this.#clock.nowMs();
    this.#outcomes.push(...outcomes);
    this.#arm();
  }

  /** The main thread has sent a report, which has all its earlier outcomes. */
  onReport(): void {
    this.#outcomes = [];
  }

  close(): void {
    this.#timer?.cancel();
  }

  #arm(): void {
    const oldestAt = Math.min(
      this.#received[0]?.at ?? Number.POSITIVE_INFINITY,
      this.#outcomes.length > 0 ? this.#outcomesAt : Number.POSITIVE_INFINITY,
    );
    if (this.#timer !== null || !Number.isFinite(oldestAt)) return;
    const waitMs = Math.max(MIN_CHECK_INTERVAL_MS, oldestAt + GUARD_MS - this.#clock.nowMs());
    this.#timer = this.#clock.after(Math.ceil(waitMs), () => this.#check());
  }

  #check(): void {
    this.#timer = null;
    const cutoffAt = this.#clock.nowMs() - GUARD_MS;
    const outcomes = this.#outcomesAt <= cutoffAt ? this.#outcomes.splice(0) : [];
    const overdue = this.#received.filter(({ at }) => at <= cutoffAt);
    this.#received = this.#received.slice(overdue.length);

    const items = [...outcomes, ...this.#claimUnstarted(overdue)];
    if (items.length > 0) this.#report(items);
    this.#arm();
  }

  /** Claims the attempts that the main thread has not, and returns items that hand them back. */
  #claimUnstarted(overdue: readonly Received[]): ReportedItem[] {
    const items: ReportedItem[] = [];
    const lastEpoch = overdue.at(-1)?.epoch ?? 0;
    // Claims all epochs up to `lastEpoch`, and returns the highest epoch that was claimed already.
    const claimedBefore = this.#claims.claimThrough(lastEpoch);
    const result = { error: HANDED_BACK };
    // The claim covers only the epochs up to that of the last overdue attempt. If a higher epoch
    // arrived out of order, that attempt is left to the main thread.
    for (const { taskId, epoch } of overdue) {
      if (epoch > claimedBefore && epoch <= lastEpoch)
        items.push({ taskId, epoch, state: 'released', result, rejected: true });
    }
    return items;
  }
}

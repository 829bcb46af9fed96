import type { MonotonicTime } from '../../model/time.ts';
import type { Clock } from '../../shared/clock.ts';

const WINDOW_MS = 5000;

/**
 * Measures the recent durations of a recurring operation, such as a write to disk. Only one
 * operation is measured at a time.
 */
export class RecentDurations {
  readonly #clock: Clock;
  #startedAt: MonotonicTime | null = null;
  /**
   * The durations that no later duration has exceeded, oldest first. The first element is therefore
   * the longest.
   */
  readonly #peaks: { readonly endedAt: MonotonicTime; readonly ms: number }[] = [];

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Starts the next measurement. If `at` is in the future and `end` is called before that time, the
   * duration is 0.
   */
  start(at: MonotonicTime = this.#clock.nowMs()): void {
    this.#startedAt = at;
  }

  end(): void {
    if (this.#startedAt === null) return;
    const endedAt = this.#clock.nowMs();
    const ms = Math.max(0, endedAt - this.#startedAt);
    const peaks = this.#peaks;
    this.#startedAt = null;

    // Drop the peaks that are no longer than the new duration, and then those that are too old.
    while ((peaks.at(-1)?.ms ?? Number.POSITIVE_INFINITY) <= ms) peaks.pop();
    peaks.push({ endedAt, ms });
    while ((peaks[0]?.endedAt ?? endedAt) < endedAt - WINDOW_MS) peaks.shift();
  }

  /**
   * The longest duration among the operations that ended in the last 5 s and the operation in
   * progress, or 0 if there are none.
   */
  get longestMs(): number {
    const nowMs = this.#clock.nowMs();
    const peak = this.#peaks.find(({ endedAt }) => endedAt >= nowMs - WINDOW_MS);
    return Math.max(peak?.ms ?? 0, nowMs - (this.#startedAt ?? nowMs));
  }
}

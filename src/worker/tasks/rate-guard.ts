import type { KeyedRateLimit, RateBucket } from '../../model/queue.ts';
import { chargeStart, rateOpensAt } from '../../model/queues/rate-limit.ts';

/** Assignments may arrive this much closer together than they were made. */
const TOLERANCE_MS = 100;
/** An unused bucket is dropped after one to two periods of this length. */
const PERIOD_MS = 5000;

/**
 * Checks rate limits again on the worker, for the starts of attempts and the retries of steps. The
 * cluster enforces the limits when it assigns tasks. But assignments pile up while a worker is
 * blocked or cut off, and without this check they would all start together.
 */
export class RateGuard {
  /** The token buckets that were charged in this period, and in the period before it. */
  #buckets = new Map<string, RateBucket>();
  #older = new Map<string, RateBucket>();
  #period = 0;

  /** Charges a start and returns true, unless it would exceed one of the limits. */
  admit(limits: readonly KeyedRateLimit[], nowMs: number): boolean {
    const period = Math.floor(nowMs / PERIOD_MS);
    if (period !== this.#period) {
      this.#older = period === this.#period + 1 ? this.#buckets : new Map();
      this.#buckets = new Map();
      this.#period = period;
    }

    const used = limits.map((limit) => {
      // A changed limit begins with a new bucket.
      const id = JSON.stringify(limit);
      return { id, limit, bucket: this.#buckets.get(id) ?? this.#older.get(id) ?? null };
    });
    if (used.some(({ bucket, limit }) => rateOpensAt(bucket, limit) > nowMs + TOLERANCE_MS))
      return false;

    for (const { id, bucket, limit } of used)
      this.#buckets.set(id, chargeStart(bucket, limit, nowMs));
    return true;
  }
}

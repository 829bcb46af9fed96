import type { Percentiles } from '../../../protocol/schemas/task-times.ts';

/** Each bucket ends a tenth later than the bucket before it, so an estimate is off by 5 % at most. */
const GROWTH = 1.1;
const LOG_GROWTH = Math.log(GROWTH);
/** The last bucket begins at about a year, and has no end. */
const BUCKETS = 256;

/**
 * Estimates the percentiles of any number of durations in one KiB of memory. The buckets grow
 * exponentially, as in DDSketch (Masson, Rim and Lee, 2019). Bucket 0 has the durations below 1 ms,
 * and bucket n begins at GROWTH ** (n - 1) ms.
 */
export class Distribution {
  readonly #counts = new Uint32Array(BUCKETS);
  #count = 0;
  #minMs = Number.POSITIVE_INFINITY;
  #maxMs = 0;

  add(ms: number): void {
    const bucket = ms < 1 ? 0 : Math.min(BUCKETS - 1, 1 + Math.floor(Math.log(ms) / LOG_GROWTH));
    this.#counts[bucket] = (this.#counts[bucket] ?? 0) + 1;
    this.#count++;
    this.#minMs = Math.min(this.#minMs, ms);
    this.#maxMs = Math.max(this.#maxMs, ms);
  }

  /** The percentiles of the durations of all `parts` together, or null if they have none. */
  static summarize(parts: readonly Distribution[]): Percentiles | null {
    const count = parts.reduce((sum, part) => sum + part.#count, 0);
    if (count === 0) return null;
    const minMs = Math.min(...parts.map((part) => part.#minMs));
    const maxMs = Math.max(...parts.map((part) => part.#maxMs));

    const estimate = (share: number): number => {
      const rank = Math.ceil(share * count);
      if (rank === count) return Math.round(maxMs);

      let bucket = -1;
      for (let seen = 0; seen < rank;) {
        bucket++;
        for (const part of parts) seen += part.#counts[bucket] ?? 0;
      }
      const middleMs = bucket === 0 ? 0 : GROWTH ** (bucket - 0.5);
      return Math.round(Math.min(maxMs, Math.max(minMs, middleMs)));
    };
    return { count, medianMs: estimate(0.5), p95Ms: estimate(0.95), maxMs: Math.round(maxMs) };
  }
}

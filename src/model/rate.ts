import type { RateBucket, RateLimit, StartLimits, TokenBucket } from './queue.js';
import type { ClusterTime } from './time.js';

/** The arithmetic of limits. A null bucket has its whole burst left. */

/** A limit without `burst` catches up on this much delay of the leader, or a tenth of its period. */
const CATCH_UP_MS = 50;

/** The most starts at once. */
export const burstOf = ({ max, per, burst }: RateLimit): number =>
  burst ?? Math.ceil((max * Math.min(CATCH_UP_MS, per / 10)) / per);

/** The starts that a bucket regains in a period. A burst that nobody asked for is part of `max`. */
const refillOf = (limit: RateLimit): number =>
  limit.burst === null ? limit.max - burstOf(limit) + 1 : limit.max;

/** The bucket that enforces a limit. */
export const toTokenBucket = (limit: RateLimit): TokenBucket => ({
  max: refillOf(limit),
  per: limit.per,
  burst: burstOf(limit),
});

const levelAt = (bucket: RateBucket | null, limit: RateLimit, nowMs: ClusterTime): number =>
  bucket === null
    ? 0
    : Math.max(0, bucket.level - Math.max(0, nowMs - bucket.at) * refillOf(limit));

export const chargeStart = (
  bucket: RateBucket | null,
  limit: RateLimit,
  nowMs: ClusterTime,
): RateBucket => ({ level: levelAt(bucket, limit, nowMs) + limit.per, at: nowMs });

/** The time from which the limit allows `starts` at once, or 0 if it has since the last start. */
export function rateOpensAt(
  bucket: RateBucket | null,
  limit: RateLimit | null,
  starts = 1,
): ClusterTime {
  if (bucket === null || limit === null) return 0;
  const excess = bucket.level - (burstOf(limit) - starts) * limit.per;
  return excess <= 0 ? 0 : bucket.at + Math.ceil(excess / refillOf(limit));
}

/** Carries the starts that are still charged over to another limit, up to its burst. */
export function convertBucket(
  bucket: RateBucket | null,
  from: RateLimit | null,
  to: RateLimit | null,
  nowMs: ClusterTime,
): RateBucket | null {
  if (bucket === null || from === null || to === null) return null;
  if (from.max === to.max && from.per === to.per && from.burst === to.burst) return bucket;
  const starts = Math.min(burstOf(to), levelAt(bucket, from, nowMs) / from.per);
  return { level: Math.ceil(starts * to.per), at: nowMs };
}

/** How many more attempts the limits allow now, after `starts` and `ends` that are not applied. */
export function countAllowed(
  { concurrency, rateLimit }: StartLimits,
  used: { readonly active: number; readonly bucket: RateBucket | null } | undefined,
  { starts, ends }: { readonly starts: readonly ClusterTime[]; readonly ends: number },
  nowMs: ClusterTime,
): number {
  const free =
    (concurrency ?? Number.POSITIVE_INFINITY) - (used?.active ?? 0) + ends - starts.length;
  if (rateLimit === null) return free;
  let bucket = used?.bucket ?? null;
  for (const at of starts) bucket = chargeStart(bucket, rateLimit, at);
  const charged = Math.ceil(levelAt(bucket, rateLimit, nowMs) / rateLimit.per);
  return Math.min(free, burstOf(rateLimit) - charged);
}

/*
 * The arithmetic of rate limits. Suppose that an API allows ten calls a minute, and a hundred tasks
 * are due. A token bucket with ten tokens would start ten tasks at once, and nine more within the
 * same minute. So a limit allows a burst only if it explicitly asks for a burst. For example:
 *
 * - A limit of 10 a minute allows one start every 6 s.
 * - A limit of 90 a minute with a burst of 10 allows ten starts at once, and then 90 a minute.
 * - A limit of 1,000 a day is a *quota*, which is a limit with no `burst` and a period above a
 *   minute. A quota is paced as if its period were a minute, and a sliding window keeps it within
 *   `max`.
 *
 * A bucket stores the tokens that have been spent, as its `level`. Each start adds `per` to the
 * level, and each millisecond drains `refillOf` from it. These units avoid fractions. A bucket that
 * is null has its whole burst left. The sliding window is a flat list of pairs, with one pair for
 * each counter: the time of the counter's last start, and its count.
 *
 * - Without `burst`, no period has more than `max` starts. The bucket holds 50 ms worth of starts,
 *   so that a leader that is late can catch up, and it refills that much more slowly to make up for
 *   this.
 * - A counter expires one period after its last start, which errs on the safe side.
 *
 * Reasons: docs/decisions/scheduling.md#queues-and-groups.
 */

import type { RateBucket, RateLimit, StartLimits, TokenBucket } from './queue.js';
import type { ClusterTime } from './time.js';

const QUOTA_SPREAD_MS = 60_000;
/**
 * The number of counters into which a period is divided. A start may therefore count against the
 * limit for up to a sixtieth of the period longer than `per`.
 */
const WINDOW_COUNTERS = 60;

export const isQuota = (limit: RateLimit | null): boolean =>
  limit !== null && limit.burst === null && limit.per > QUOTA_SPREAD_MS;

/**
 * The limit that paces the starts. A quota is paced over a minute once its window covers a whole
 * period (`isCounted`). Until then, the quota is paced over its own period.
 */
export const paceOf = (limit: RateLimit, isCounted = false): RateLimit =>
  isCounted && isQuota(limit) ? { ...limit, per: QUOTA_SPREAD_MS } : limit;

/**
 * If the leader is late, a limit without `burst` may make up for the starts of this much time, but
 * for no more than a tenth of the limit's period.
 */
const CATCH_UP_MS = 50;

/** The most starts at once. */
export const burstOf = ({ max, per, burst }: RateLimit): number =>
  burst ?? Math.ceil((max * Math.min(CATCH_UP_MS, per / 10)) / per);

/**
 * The number of starts that a bucket regains in each period. A limit without `burst` still has a
 * small burst for catching up, which is deducted here so that no period exceeds `max`.
 */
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

/** The sliding window at `nowMs`, without the counters that have expired. */
function windowAt(bucket: RateBucket | null, { per }: RateLimit, nowMs: ClusterTime): number[] {
  const starts = bucket?.starts ?? [];
  let first = 0;
  while (first < starts.length && (starts[first] as number) + per <= nowMs) first += 2;
  return starts.slice(first);
}

const sumWindow = (window: readonly number[]): number =>
  window.reduce((sum, value, index) => (index % 2 === 0 ? sum : sum + value), 0);

/**
 * Adds `count` starts to the window. Starts in the same sixtieth of a period share a counter, which
 * has the time of the last of those starts. A quota of at most `WINDOW_COUNTERS` starts never
 * merges counters, and so is exact.
 */
function addStarts(
  window: number[],
  { max, per }: RateLimit,
  at: ClusterTime,
  count: number,
): number[] {
  const indexOf = (time: number): number => Math.floor((time * WINDOW_COUNTERS) / per);
  const lastAt = window.at(-2);
  return max > WINDOW_COUNTERS && lastAt !== undefined && indexOf(lastAt) === indexOf(at)
    ? window.toSpliced(-2, 2, at, (window.at(-1) as number) + count)
    : window.concat(at, count);
}

/** When the window has room for another start, or 0 if the last start did not fill the window. */
function windowOpensAt({ starts }: RateBucket, { max, per }: RateLimit): ClusterTime {
  if (starts === undefined) return 0;
  for (let index = starts.length - 2, sum = 0; index >= 0; index -= 2) {
    sum += starts[index + 1] as number;
    if (sum >= max) return (starts[index] as number) + per;
  }
  return 0;
}

/**
 * If a quota is used up, returns when it will allow the next start. Otherwise returns null, even if
 * starts are currently being delayed by pacing.
 */
export function quotaSpentUntil(
  bucket: RateBucket | null,
  limit: RateLimit | null,
  nowMs: ClusterTime,
): ClusterTime | null {
  if (limit === null || !bucket?.isCounted) return null;
  return windowOpensAt(bucket, limit) > nowMs ? rateOpensAt(bucket, limit) : null;
}

export const SPENT_QUOTA_ADVICE =
  'A spent quota holds back every priority. With burst: 1 in the rate limit, starts are spread over the whole period, and priorities keep working.';

/**
 * Returns the bucket after one more start. `countedSince` is the time since which the starts under
 * a quota have been counted, or null if they are not counted. For one period after that time, the
 * window lacks the earlier starts, so pacing alone must enforce the limit.
 */
export function chargeStart(
  bucket: RateBucket | null,
  limit: RateLimit,
  nowMs: ClusterTime,
  countedSince: ClusterTime | null = bucket?.isCounted ? Number.NEGATIVE_INFINITY : null,
): RateBucket {
  if (countedSince === null || !isQuota(limit))
    return { level: levelAt(bucket, limit, nowMs) + limit.per, at: nowMs };

  const starts = addStarts(windowAt(bucket, limit, nowMs), limit, nowMs, 1);
  if (!bucket?.isCounted && nowMs < countedSince + limit.per)
    return { ...chargeStart(bucket, limit, nowMs, null), starts };

  const pace = paceOf(limit, true);
  const level = levelAt(bucket?.isCounted ? bucket : null, pace, nowMs) + pace.per;
  return { level, at: nowMs, starts, isCounted: true };
}

/**
 * When the bucket will have drained to the level of `starts` starts. Returns 0 if the level was
 * already that low after the last start.
 */
function drainsAt(bucket: RateBucket, pace: RateLimit, starts: number): ClusterTime {
  const excess = bucket.level - starts * pace.per;
  return excess <= 0 ? 0 : bucket.at + Math.ceil(excess / refillOf(pace));
}

/** When the limit allows the next start, or 0 if no wait was needed after the last start. */
export function rateOpensAt(bucket: RateBucket | null, limit: RateLimit | null): ClusterTime {
  if (bucket === null || limit === null) return 0;
  const pace = paceOf(limit, bucket.isCounted);
  return Math.max(drainsAt(bucket, pace, burstOf(pace) - 1), windowOpensAt(bucket, limit));
}

/** The time from which no start counts any more, so that the bucket can be dropped. */
export function rateRecoversAt(bucket: RateBucket | null, limit: RateLimit | null): ClusterTime {
  if (bucket === null || limit === null) return 0;
  const lastAt = bucket.starts?.at(-2);
  const drainedAt = drainsAt(bucket, paceOf(limit, bucket.isCounted), 0);
  return lastAt === undefined ? drainedAt : Math.max(drainedAt, lastAt + limit.per);
}

/**
 * Converts a bucket when its limit changes, so that recent starts also count against the new limit.
 * A quota takes over all of those starts. Any other limit takes over at most one burst.
 */
export function convertBucket(
  bucket: RateBucket | null,
  from: RateLimit | null,
  to: RateLimit | null,
  nowMs: ClusterTime,
  countedSince: ClusterTime | null,
): RateBucket | null {
  if (bucket === null || from === null || to === null) return null;
  if (from.max === to.max && from.per === to.per && from.burst === to.burst) return bucket;

  const before = paceOf(from, bucket.isCounted);
  const paced = levelAt(bucket, before, nowMs) / before.per;
  const window = windowAt(bucket, to, nowMs);
  const fill = (pace: RateLimit, starts: number): RateBucket => ({
    level: Math.ceil(Math.min(burstOf(pace), starts) * pace.per),
    at: nowMs,
  });

  if (countedSince === null || !isQuota(to)) return fill(to, Math.max(paced, sumWindow(window)));

  let starts = bucket.starts === undefined && paced > 0 ? [bucket.at, Math.ceil(paced)] : [];
  for (let index = 0; index < window.length; index += 2)
    starts = addStarts(starts, to, window[index] as number, window[index + 1] as number);

  const isCounted = nowMs >= countedSince + to.per;
  return { ...fill(paceOf(to, isCounted), paced), starts, ...(isCounted && { isCounted }) };
}

/**
 * How many more attempts the limits allow now. `starts` and `ends` are the starts and ends of
 * attempts that have not been applied to the state yet.
 */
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
  const counted = bucket?.starts ? sumWindow(windowAt(bucket, rateLimit, nowMs)) : null;
  for (const at of starts) bucket = chargeStart(bucket, rateLimit, at);

  const pace = paceOf(rateLimit, bucket?.isCounted);
  const paced = Math.min(free, burstOf(pace) - Math.ceil(levelAt(bucket, pace, nowMs) / pace.per));
  return counted === null ? paced : Math.min(paced, rateLimit.max - counted - starts.length);
}

/*
 * The arithmetic of rate limits. A limit allows `max` starts in `per` milliseconds. Suppose that a
 * thousand tasks are due:
 *
 * - With 10 a minute, one task starts every 6 s.
 * - With 90 a minute and a `burst` of 10, ten tasks start at once, and then 90 a minute.
 * - With 500 a day, 500 tasks start within a minute, and the others wait for a day. Such a limit,
 *   with no `burst` and a period above a minute, is a *quota*.
 *
 * Two mechanisms enforce the limits, and a RateBucket stores the state of both:
 *
 * 1. *Pacing* spreads the starts over time, for every limit. Each start raises the bucket's `level`
 *    by `per`, and each millisecond lowers the level by `drainRateOf`. These units avoid fractions.
 *    A task may start if the level then stands for at most `burstOf` starts.
 * 2. A *sliding window* (rate-window.ts) counts the starts of the last period, only for a quota.
 *
 * The window enforces a quota, so the pacing of a quota only spreads its starts over a minute.
 *
 * A bucket that is null has seen no start. Reasons: docs/decisions/tasks.md#queues-and-groups.
 */

import type { RateBucket, RateLimit, StartLimits, TokenBucket } from '../queue.ts';
import type { ClusterTime } from '../time.ts';
import {
  addStarts,
  countStarts,
  lastStartAt,
  type RateWindow,
  regroupStarts,
  windowOpensAt,
  withoutExpired,
} from './rate-window.ts';

const QUOTA_SPREAD_MS = 60_000;
const MAX_CATCH_UP_MS = 50;
const EMPTY_WINDOW: RateWindow = [];

export const SPENT_QUOTA_ADVICE =
  'A spent quota holds back every priority. With burst: 1 in the rate limit, starts are spread over the whole period, and priorities keep working.';

// What follows from a limit alone.

export const isQuota = (limit: RateLimit | null): boolean =>
  limit !== null && limit.burst === null && limit.per > QUOTA_SPREAD_MS;

/** The limit by which starts are paced. It differs from `limit` only for a quota. */
export const paceOf = (limit: RateLimit): RateLimit =>
  isQuota(limit) ? { ...limit, per: QUOTA_SPREAD_MS } : limit;

/**
 * How many tasks may start at once. Even a limit without `burst` gets a small burst, so that a
 * leader that wakes up a few milliseconds late can catch up.
 */
export function burstOf({ max, per, burst }: RateLimit): number {
  const catchUpMs = Math.min(MAX_CATCH_UP_MS, per / 10);
  return burst ?? Math.ceil((max * catchUpMs) / per);
}

/**
 * How many starts drain from a bucket in each period. A limit without `burst` promises that no
 * period exceeds `max`, so its burst for catching up is deducted here.
 */
const drainRateOf = (limit: RateLimit): number =>
  limit.burst === null ? limit.max - burstOf(limit) + 1 : limit.max;

/** The same pacing, written as a limit with an explicit `burst`. */
export const toTokenBucket = (limit: RateLimit): TokenBucket => ({
  max: drainRateOf(limit),
  per: limit.per,
  burst: burstOf(limit),
});

// Reading a bucket.

const windowOf = (bucket: RateBucket | null): RateWindow => bucket?.starts ?? EMPTY_WINDOW;

function levelAt(bucket: RateBucket | null, pace: RateLimit, nowMs: ClusterTime): number {
  if (bucket === null) return 0;
  const elapsedMs = Math.max(0, nowMs - bucket.at);
  return Math.max(0, bucket.level - elapsedMs * drainRateOf(pace));
}

/** The level as a number of starts, which may be a fraction. */
const countUndrained = (bucket: RateBucket | null, pace: RateLimit, nowMs: ClusterTime): number =>
  levelAt(bucket, pace, nowMs) / pace.per;

/** When only `startsLeft` starts will be left in the bucket, or 0 if nothing has to drain. */
function drainsAt(bucket: RateBucket, pace: RateLimit, startsLeft: number): ClusterTime {
  const excess = bucket.level - startsLeft * pace.per;
  return excess <= 0 ? 0 : bucket.at + Math.ceil(excess / drainRateOf(pace));
}

/** When the limit allows the next start, or 0 if no wait was needed after the last start. */
export function rateOpensAt(bucket: RateBucket | null, limit: RateLimit | null): ClusterTime {
  if (bucket === null || limit === null) return 0;

  const pace = paceOf(limit);
  const pacingOpensAt = drainsAt(bucket, pace, burstOf(pace) - 1);
  return Math.max(pacingOpensAt, windowOpensAt(windowOf(bucket), limit));
}

/** The time from which no start counts any more, so that the bucket can be dropped. */
export function rateRecoversAt(bucket: RateBucket | null, limit: RateLimit | null): ClusterTime {
  if (bucket === null || limit === null) return 0;

  const drainedAt = drainsAt(bucket, paceOf(limit), 0);
  const lastAt = lastStartAt(windowOf(bucket));
  return lastAt === undefined ? drainedAt : Math.max(drainedAt, lastAt + limit.per);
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
  if (limit === null) return null;

  const isSpent = windowOpensAt(windowOf(bucket), limit) > nowMs;
  return isSpent ? rateOpensAt(bucket, limit) : null;
}

/** How many starts count towards a quota now, or null if the limit is no quota. */
export function countQuotaUsed(
  bucket: RateBucket | null,
  limit: RateLimit | null,
  nowMs: ClusterTime,
): number | null {
  if (limit === null || !isQuota(limit)) return null;
  return countStarts(withoutExpired(windowOf(bucket), limit, nowMs));
}

/**
 * How many more attempts the limits of a queue or group allow now. `used` is what the state shows.
 * `unapplied` has the starts and ends of attempts that have not been applied to the state yet.
 */
export function countAllowed(
  { concurrency, rateLimit }: StartLimits,
  used: { readonly active: number; readonly bucket: RateBucket | null } | undefined,
  unapplied: { readonly starts: readonly ClusterTime[]; readonly ends: number },
  nowMs: ClusterTime,
): number {
  const active = (used?.active ?? 0) + unapplied.starts.length - unapplied.ends;
  const byConcurrency = (concurrency ?? Number.POSITIVE_INFINITY) - active;
  if (rateLimit === null) return byConcurrency;

  const bucket = used?.bucket ?? null;
  const byPacing = countAllowedByPacing(bucket, rateLimit, unapplied.starts, nowMs);
  const byWindow = countAllowedByWindow(bucket, rateLimit, unapplied.starts, nowMs);
  return Math.min(byConcurrency, byPacing, byWindow);
}

function countAllowedByPacing(
  bucket: RateBucket | null,
  limit: RateLimit,
  unappliedStarts: readonly ClusterTime[],
  nowMs: ClusterTime,
): number {
  let charged = bucket;
  for (const at of unappliedStarts) charged = chargeStart(charged, limit, at);

  const pace = paceOf(limit);
  return burstOf(pace) - Math.ceil(countUndrained(charged, pace, nowMs));
}

function countAllowedByWindow(
  bucket: RateBucket | null,
  limit: RateLimit,
  unappliedStarts: readonly ClusterTime[],
  nowMs: ClusterTime,
): number {
  const used = countQuotaUsed(bucket, limit, nowMs);
  return used === null ? Number.POSITIVE_INFINITY : limit.max - used - unappliedStarts.length;
}

// Changing a bucket. Each function returns a new bucket.

/** Adds one start. */
export function chargeStart(
  bucket: RateBucket | null,
  limit: RateLimit,
  nowMs: ClusterTime,
): RateBucket {
  const pace = paceOf(limit);
  const level = levelAt(bucket, pace, nowMs) + pace.per;
  if (!isQuota(limit)) return { level, at: nowMs };

  const window = withoutExpired(windowOf(bucket), limit, nowMs);
  return { level, at: nowMs, starts: addStarts(window, limit, nowMs, 1) };
}

/**
 * Converts a bucket when its limit changes, so that recent starts also count against the new limit.
 * A quota takes over all of those starts. Any other limit takes over at most one burst.
 */
export function convertBucket(
  bucket: RateBucket | null,
  oldLimit: RateLimit | null,
  newLimit: RateLimit | null,
  nowMs: ClusterTime,
): RateBucket | null {
  if (bucket === null || oldLimit === null || newLimit === null) return null;
  if (isSameLimit(oldLimit, newLimit)) return bucket;

  const undrained = countUndrained(bucket, paceOf(oldLimit), nowMs);
  const window = withoutExpired(windowOf(bucket), newLimit, nowMs);
  if (!isQuota(newLimit)) {
    const recentStarts = Math.max(undrained, countStarts(window));
    return { level: toLevel(recentStarts, newLimit), at: nowMs };
  }

  // If the old limit had no window, its level is the only trace of the recent starts.
  const hasOnlyLevel = bucket.starts === undefined && undrained > 0;
  const starts = hasOnlyLevel
    ? addStarts(EMPTY_WINDOW, newLimit, bucket.at, Math.ceil(undrained))
    : regroupStarts(window, newLimit);

  return { level: toLevel(undrained, paceOf(newLimit)), at: nowMs, starts };
}

const isSameLimit = (a: RateLimit, b: RateLimit): boolean =>
  a.max === b.max && a.per === b.per && a.burst === b.burst;

/** The level of a bucket that holds this many starts, but at most one burst. */
const toLevel = (starts: number, pace: RateLimit): number =>
  Math.ceil(Math.min(burstOf(pace), starts) * pace.per);

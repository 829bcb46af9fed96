/*
 * The sliding window of a quota (rate-limit.ts), which remembers how many tasks have started in the
 * last period. A quota of a million starts a day cannot store a million times, so starts that are
 * close together share one *counter*.
 *
 * A window is stored as a flat list with two numbers for each counter, oldest counter first. For
 * example, `[1000, 3, 9000, 1]` means three starts of which the last was at the time 1000, and then
 * one start at 9000. A counter expires one period after its last start. So a start may count for a
 * little too long, but never too briefly.
 */

import type { RateLimit } from '../queue.ts';
import type { ClusterTime } from '../time.ts';

export type RateWindow = readonly number[];

/** Starts share a counter if they are in the same sixtieth of a period. */
const COUNTERS_PER_PERIOD = 60;

const counterCount = (window: RateWindow): number => window.length / 2;
const timeOf = (window: RateWindow, counter: number): ClusterTime => window[2 * counter] as number;
const startsOf = (window: RateWindow, counter: number): number => window[2 * counter + 1] as number;

/** The time of the newest start, or undefined if the window is empty. */
export const lastStartAt = (window: RateWindow): ClusterTime | undefined => window.at(-2);

export function countStarts(window: RateWindow): number {
  let starts = 0;
  for (let counter = 0; counter < counterCount(window); counter++)
    starts += startsOf(window, counter);
  return starts;
}

export function withoutExpired(
  window: RateWindow,
  { per }: RateLimit,
  nowMs: ClusterTime,
): RateWindow {
  let expired = 0;
  while (expired < counterCount(window) && timeOf(window, expired) + per <= nowMs) expired++;
  return window.slice(2 * expired);
}

/** Returns a window with `count` more starts, which are newer than all the others. */
export function addStarts(
  window: RateWindow,
  limit: RateLimit,
  at: ClusterTime,
  count: number,
): RateWindow {
  if (!sharesLastCounter(window, limit, at)) return window.concat(at, count);

  const last = counterCount(window) - 1;
  return window.toSpliced(2 * last, 2, at, startsOf(window, last) + count);
}

function sharesLastCounter(window: RateWindow, { max, per }: RateLimit, at: ClusterTime): boolean {
  // A small quota can afford a counter for each start, which makes that quota exact.
  if (max <= COUNTERS_PER_PERIOD) return false;

  const sixtiethOf = (time: number): number => Math.floor((time * COUNTERS_PER_PERIOD) / per);
  const lastAt = lastStartAt(window);
  return lastAt !== undefined && sixtiethOf(lastAt) === sixtiethOf(at);
}

/** Divides the same starts into the counters of another limit. */
export function regroupStarts(window: RateWindow, limit: RateLimit): RateWindow {
  let regrouped: RateWindow = [];
  for (let counter = 0; counter < counterCount(window); counter++)
    regrouped = addStarts(regrouped, limit, timeOf(window, counter), startsOf(window, counter));
  return regrouped;
}

/** When the window will hold fewer than `max` starts, or 0 if it does so already. */
export function windowOpensAt(window: RateWindow, { max, per }: RateLimit): ClusterTime {
  let newerStarts = 0;
  for (let counter = counterCount(window) - 1; counter >= 0; counter--) {
    newerStarts += startsOf(window, counter);
    if (newerStarts >= max) return timeOf(window, counter) + per;
  }
  return 0;
}

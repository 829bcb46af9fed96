import type { Schedule, Timetable } from '../../model/schedule.js';
import { nextRun, TimetableError } from './next-run.js';

/** A schedule that makes up for one missed run does so for this long after its due time. */
const MISSED_MS = 3_600_000;
/** The maximum number of missed runs that a schedule makes up for. */
export const RUNS_MAX = 100;
/** Skipped runs are counted only up to this number, because each takes 0.1 ms. */
const COUNTED_MAX = 1000;

/**
 * The first due time after `afterMs`, or null if there is none. `lastMs` is any due time, from
 * which intervals are counted. Throws TimetableError.
 */
export function nextDue(timetable: Timetable, afterMs: number, lastMs: number): number | null {
  switch (timetable.type) {
    case 'cron':
      return nextRun(timetable.pattern, timetable.timeZone, afterMs);
    case 'every': {
      const { everyMs } = timetable;
      return lastMs + everyMs * Math.max(0, Math.floor((afterMs - lastMs) / everyMs) + 1);
    }
    case 'once':
      return timetable.atMs > afterMs ? timetable.atMs : null;
  }
}

export interface Dues {
  /** The due times of the tasks to submit now, the oldest first. */
  readonly runs: readonly number[];
  /** The number of missed runs that are skipped. */
  readonly leftOut: number;
  readonly nextMs: number | null;
}

/** The runs of a schedule that are due at `atMs`. Throws TimetableError. */
export function duesOf(
  { timetable, missed, dueAtMs }: Pick<Schedule, 'timetable' | 'missed' | 'dueAtMs'>,
  atMs: number,
): Dues {
  if (dueAtMs === null || dueAtMs > atMs) return { runs: [], leftOut: 0, nextMs: dueAtMs };
  // Its only run is never skipped, however late it is.
  if (timetable.type === 'once') return { runs: [dueAtMs], leftOut: 0, nextMs: null };
  return missed === 'one' ? newest(timetable, dueAtMs, atMs) : oldest(timetable, dueAtMs, atMs);
}

function newest(timetable: Timetable, dueAtMs: number, atMs: number): Dues {
  const sinceMs = atMs - MISSED_MS;
  let nextMs: number | null =
    dueAtMs >= sinceMs ? dueAtMs : nextDue(timetable, sinceMs - 1, dueAtMs);
  let run: number | null = null;
  while (nextMs !== null && nextMs <= atMs) {
    run = nextMs;
    // PERF: computes the last interval directly instead of iterating over all of them.
    nextMs =
      timetable.type === 'every'
        ? nextDue(timetable, atMs, dueAtMs)
        : nextDue(timetable, nextMs, dueAtMs);
    if (timetable.type === 'every' && nextMs !== null) run = nextMs - timetable.everyMs;
  }
  return { runs: run === null ? [] : [run], leftOut: 0, nextMs };
}

function oldest(timetable: Timetable, dueAtMs: number, atMs: number): Dues {
  const runs: number[] = [];
  let nextMs: number | null = dueAtMs;
  for (
    ;
    nextMs !== null && nextMs <= atMs && runs.length < RUNS_MAX;
    nextMs = nextDue(timetable, nextMs, dueAtMs)
  )
    runs.push(nextMs);
  if (nextMs === null || nextMs > atMs) return { runs, leftOut: 0, nextMs };
  const firstMs = nextMs;
  nextMs = nextDue(timetable, atMs, dueAtMs);
  if (timetable.type === 'every')
    return { runs, leftOut: Math.floor((atMs - firstMs) / timetable.everyMs) + 1, nextMs };
  let leftOut = 0;
  for (
    let each: number | null = firstMs;
    each !== null && each <= atMs && leftOut < COUNTED_MAX;
    each = nextDue(timetable, each, dueAtMs)
  )
    leftOut++;
  return { runs, leftOut, nextMs };
}

/** The next due times, at most `count`. */
export function upcoming({ timetable, dueAtMs, paused }: Schedule, count: number): number[] {
  const times: number[] = [];
  if (paused) return times;
  try {
    for (
      let next = dueAtMs;
      next !== null && times.length < count;
      next = nextDue(timetable, next, next)
    )
      times.push(next);
  } catch (error) {
    if (!(error instanceof TimetableError)) throw error;
  }
  return times;
}

/**
 * Computes the due times of a schedule's trigger, which is a cron pattern, an interval or a single
 * date. After a downtime, several due times may have passed. With `catchUp: 'all'`, they run in
 * order. Otherwise only the latest runs, unless it is older than `startWithin`.
 */
import { MAX_CATCH_UP_RUNS, type Schedule, type Trigger } from '../../model/schedule.ts';
import { nextRun, TriggerError } from './cron.ts';

/**
 * Due times of a pattern are counted only up to this number, because each takes 0.1 ms. After a
 * long downtime, `missedRuns` can therefore be too low. The other limit, MAX_CATCH_UP_RUNS, bounds
 * how many runs one call returns.
 */
const MAX_COUNTED_RUNS = 200;

/**
 * The first due time after `afterMs`, or null if there is none. `anchorAt` is any due time, from
 * which intervals are counted. Throws TriggerError.
 */
export function nextOccurrence(trigger: Trigger, afterMs: number, anchorAt: number): number | null {
  switch (trigger.type) {
    case 'cron':
      return nextRun(trigger.pattern, trigger.timeZone, afterMs);
    case 'every': {
      const { everyMs } = trigger;
      const passedIntervals = Math.floor((afterMs - anchorAt) / everyMs);
      return anchorAt + everyMs * Math.max(0, passedIntervals + 1);
    }
    case 'once':
      return trigger.at > afterMs ? trigger.at : null;
  }
}

export interface Occurrences {
  /** The due times of the tasks to submit now, the oldest first. */
  readonly runs: readonly number[];
  /** The number of missed runs that are skipped. */
  readonly missedRuns: number;
  readonly nextDueAt: number | null;
}

/**
 * The runs of a schedule that are due at `at`. `dueAt` is its oldest unhandled due time, or null if
 * none is left. Due times also pass while a schedule is paused. They are returned as usual, and the
 * state machine skips them. Throws TriggerError.
 */
export function getDueOccurrences(
  {
    trigger,
    catchUp,
    dueAt,
    startWithin,
    paused,
  }: Pick<Schedule, 'trigger' | 'catchUp' | 'dueAt' | 'startWithin'> & { paused?: boolean },
  at: number,
): Occurrences {
  if (dueAt === null || dueAt > at) return { runs: [], missedRuns: 0, nextDueAt: dueAt };
  // The only run of a `once` trigger is never skipped, however late it is.
  if (trigger.type === 'once') return { runs: [trigger.at], missedRuns: 0, nextDueAt: null };

  if (catchUp === 'all' && !paused) {
    // Nothing is skipped, because the runs beyond the limit stay due.
    const { oldest, nextDueAt } = listOldest(trigger, dueAt, at, MAX_CATCH_UP_RUNS);
    return { runs: oldest, missedRuns: 0, nextDueAt };
  }

  const { oldest, latest, count, nextDueAt } = summarizeDueTimes(trigger, dueAt, at);
  const skipAllBut = (runs: number[]) => ({ runs, missedRuns: count - runs.length, nextDueAt });
  // The due times of a pause must not stay due, or they would run after the schedule is resumed. So
  // all are handled now: the oldest are returned for the state machine to skip one by one, and the
  // rest are only counted.
  if (catchUp === 'all' && paused) return skipAllBut(oldest.slice(0, MAX_CATCH_UP_RUNS));

  const isRecent = !startWithin || at - latest <= startWithin;
  return skipAllBut(isRecent ? [latest] : []);
}

/** The first `max` due times from `dueAt` up to `at`, and the due time that follows them. */
function listOldest(trigger: Trigger, dueAt: number, at: number, max: number) {
  const oldest: number[] = [];
  let nextDueAt: number | null = dueAt;
  while (nextDueAt !== null && nextDueAt <= at && oldest.length < max) {
    oldest.push(nextDueAt);
    nextDueAt = nextOccurrence(trigger, nextDueAt, dueAt);
  }
  return { oldest, nextDueAt };
}

/** Describes the due times from `dueAt` up to `at`. However many, `nextDueAt` lies after `at`. */
function summarizeDueTimes(trigger: Trigger, dueAt: number, at: number) {
  // The due times of a cron pattern can be counted only by listing them. Those of an interval are
  // counted by division, so the list needs only as many as the caller may return.
  const max = trigger.type === 'every' ? MAX_CATCH_UP_RUNS : MAX_COUNTED_RUNS;
  const { oldest, nextDueAt: firstUnlisted } = listOldest(trigger, dueAt, at, max);

  let latest = oldest.at(-1) as number;
  let nextDueAt = firstUnlisted;
  if (firstUnlisted !== null && firstUnlisted <= at) {
    latest = findLatest(trigger, firstUnlisted, at);
    nextDueAt = nextOccurrence(trigger, latest, dueAt);
  }

  const count =
    trigger.type === 'every' ? Math.round((latest - dueAt) / trigger.everyMs) + 1 : oldest.length;
  return { oldest, latest, count, nextDueAt };
}

/** The last due time from `dueAt` up to `at`, by bisection. */
function findLatest(trigger: Trigger, dueAt: number, at: number): number {
  let latest = dueAt;
  let until = at;
  while (until - latest >= 1) {
    const middle = latest + Math.floor((until - latest) / 2);
    const next = nextOccurrence(trigger, middle, dueAt);
    if (next !== null && next <= until) latest = next;
    else until = middle;
  }
  return latest;
}

/** The next due times, at most `count`. */
export function upcoming({ trigger, dueAt, paused }: Schedule, count: number): number[] {
  const times: number[] = [];
  if (paused) return times;
  try {
    let next = dueAt;
    while (next !== null && times.length < count) {
      times.push(next);
      next = nextOccurrence(trigger, next, next);
    }
  } catch (error) {
    if (!(error instanceof TriggerError)) throw error;
  }
  return times;
}

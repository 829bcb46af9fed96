import type { Schedule, Trigger } from '../../model/schedule.js';
import { nextRun, TriggerError } from './next-run.js';

/** A schedule that catches up on one missed run does so for this long after its due time. */
const CATCH_UP_WINDOW_MS = 3_600_000;
/** The maximum number of missed runs that a schedule catches up on. */
export const MAX_CATCH_UP_RUNS = 100;
/** Skipped runs are counted only up to this number, because each takes 0.1 ms. */
const MAX_COUNTED_RUNS = 1000;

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
      return anchorAt + everyMs * Math.max(0, Math.floor((afterMs - anchorAt) / everyMs) + 1);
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

/** The runs of a schedule that are due at `at`. Throws TriggerError. */
export function getDueOccurrences(
  { trigger, catchUp, dueAt }: Pick<Schedule, 'trigger' | 'catchUp' | 'dueAt'>,
  at: number,
): Occurrences {
  if (dueAt === null || dueAt > at) return { runs: [], missedRuns: 0, nextDueAt: dueAt };
  // Its only run is never skipped, however late it is.
  if (trigger.type === 'once') return { runs: [dueAt], missedRuns: 0, nextDueAt: null };
  return catchUp === 'latest' ? catchUpLatest(trigger, dueAt, at) : catchUpAll(trigger, dueAt, at);
}

function catchUpLatest(trigger: Trigger, dueAt: number, at: number): Occurrences {
  const windowStart = at - CATCH_UP_WINDOW_MS;
  let nextDueAt: number | null =
    dueAt >= windowStart ? dueAt : nextOccurrence(trigger, windowStart - 1, dueAt);
  let run: number | null = null;
  while (nextDueAt !== null && nextDueAt <= at) {
    run = nextDueAt;
    // PERF: computes the last interval directly instead of iterating over all of them.
    nextDueAt =
      trigger.type === 'every'
        ? nextOccurrence(trigger, at, dueAt)
        : nextOccurrence(trigger, nextDueAt, dueAt);
    if (trigger.type === 'every' && nextDueAt !== null) run = nextDueAt - trigger.everyMs;
  }
  return { runs: run === null ? [] : [run], missedRuns: 0, nextDueAt };
}

function catchUpAll(trigger: Trigger, dueAt: number, at: number): Occurrences {
  const runs: number[] = [];
  let nextDueAt: number | null = dueAt;
  for (
    ;
    nextDueAt !== null && nextDueAt <= at && runs.length < MAX_CATCH_UP_RUNS;
    nextDueAt = nextOccurrence(trigger, nextDueAt, dueAt)
  )
    runs.push(nextDueAt);
  if (nextDueAt === null || nextDueAt > at) return { runs, missedRuns: 0, nextDueAt };
  const firstMissedAt = nextDueAt;
  nextDueAt = nextOccurrence(trigger, at, dueAt);
  if (trigger.type === 'every')
    return { runs, missedRuns: Math.floor((at - firstMissedAt) / trigger.everyMs) + 1, nextDueAt };
  let missedRuns = 0;
  for (
    let time: number | null = firstMissedAt;
    time !== null && time <= at && missedRuns < MAX_COUNTED_RUNS;
    time = nextOccurrence(trigger, time, dueAt)
  )
    missedRuns++;
  return { runs, missedRuns, nextDueAt };
}

/** The next due times, at most `count`. */
export function upcoming({ trigger, dueAt, paused }: Schedule, count: number): number[] {
  const times: number[] = [];
  if (paused) return times;
  try {
    for (
      let next = dueAt;
      next !== null && times.length < count;
      next = nextOccurrence(trigger, next, next)
    )
      times.push(next);
  } catch (error) {
    if (!(error instanceof TriggerError)) throw error;
  }
  return times;
}

import type { Schedule, Trigger } from '../../model/schedule.js';
import { nextOccurrence } from './trigger.js';

export const HOUR_MS = 3_600_000;
const MINUTE_MS = 60_000;

function countRuns(trigger: Trigger, first: number, until: number): number {
  let runs = 0;
  for (let time: number | null = first; time !== null && time < until; runs++)
    time = nextOccurrence(trigger, time, time);
  return runs;
}

/**
 * The number of runs of a schedule in each hour from `fromMs` on, which must be the start of an
 * hour. Throws TriggerError. PERF: a cron pattern runs equally often in each hour in which it
 * runs at all, so only the first is counted. The hour of a clock change may be wrong by that.
 */
export function countRunsByHour(
  { trigger, dueAt }: Pick<Schedule, 'trigger' | 'dueAt'>,
  fromMs: number,
  hours: number,
): number[] {
  const counts = Array.from({ length: hours }, () => 0);
  const until = fromMs + hours * HOUR_MS;
  const first =
    dueAt === null ? null : dueAt >= fromMs ? dueAt : nextOccurrence(trigger, fromMs - 1, dueAt);
  let runsPerHour: number | null = null;
  for (let next = first; next !== null && next < until; ) {
    const hour = Math.floor((next - fromMs) / HOUR_MS);
    const startAt = fromMs + hour * HOUR_MS;
    const endAt = startAt + HOUR_MS;
    if (trigger.type === 'every') {
      counts[hour] = Math.ceil((endAt - next) / trigger.everyMs);
      next += (counts[hour] as number) * trigger.everyMs;
      continue;
    }
    if (runsPerHour === null || hour === 0) {
      const minuteEnd = (time: number): number => time - (time % MINUTE_MS) + MINUTE_MS;
      let runs = 0;
      let runsPerMinute = 0;
      let time: number | null = next;
      for (let minutes = 0; time !== null && time < endAt; minutes++) {
        // The first minute may have begun, but all later ones are alike.
        if (minutes < 2) runsPerMinute = countRuns(trigger, time, minuteEnd(time));
        runs += runsPerMinute;
        time = nextOccurrence(trigger, minuteEnd(time) - 1, time);
      }
      counts[hour] = runs;
      if (hour > 0) runsPerHour = runs;
    } else counts[hour] = runsPerHour;
    next = nextOccurrence(trigger, endAt - 1, next);
  }
  return counts;
}

import type { Schedule } from '../../model/schedule.js';
import { nextOccurrence } from './trigger.js';

export const HOUR_MS = 3_600_000;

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
      let runs = 0;
      for (
        let time: number | null = next;
        time !== null && time < endAt;
        time = nextOccurrence(trigger, time, time)
      )
        runs++;
      counts[hour] = runs;
      if (hour > 0) runsPerHour = runs;
    } else counts[hour] = runsPerHour;
    next = nextOccurrence(trigger, endAt - 1, next);
  }
  return counts;
}

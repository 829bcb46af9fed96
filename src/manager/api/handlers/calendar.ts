import { toWallTime } from '../../../model/dates.js';
import type { Schedule } from '../../../model/schedule.js';
import { countRunsByHour, HOUR_MS } from '../../cron/calendar.js';
import { TriggerError } from '../../cron/next-run.js';
import { implement } from '../api.js';
import type { HandlersOptions } from './options.js';
import { untilConsistent } from './reads.js';
import { canSee } from '../../../model/scope.js';

const HOURS = 7 * 24;
/** The longest time without a pause for other work, and the limit for the whole count. */
const TIME_SLICE_MS = 5;
const MAX_COUNT_MS = 500;

/** Counts the due times of all schedules by hour, so that people see busy and free hours. */
export function calendarHandlers({ replica, clock }: HandlersOptions) {
  return implement({
    getCalendar: async ({ query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      const { clockSegments } = replica.state;
      const schedules = [...replica.state.schedules.values()].filter(({ task }) =>
        canSee(caller?.queues, task),
      );
      const startAt = Math.floor(replica.dateMs() / HOUR_MS) * HOUR_MS;
      const occurrences = Array.from({ length: HOURS }, () => 0);
      // Many schedules have the same pattern.
      const cache = new Map<string, readonly number[]>();
      const countByHour = ({ trigger, dueAt }: Schedule): readonly number[] => {
        if (trigger.type !== 'cron') {
          const date =
            dueAt !== null && trigger.type === 'every' ? toWallTime(clockSegments, dueAt) : dueAt;
          return countRunsByHour({ trigger, dueAt: date }, startAt, HOURS);
        }
        const key = `${trigger.pattern} ${trigger.timeZone}`;
        const counts = cache.get(key) ?? countRunsByHour({ trigger, dueAt }, startAt, HOURS);
        cache.set(key, counts);
        return counts;
      };
      const startedAt = clock.nowMs();
      let sliceStartedAt = startedAt;
      let counted = 0;
      for (const schedule of schedules) {
        if (clock.nowMs() - startedAt > MAX_COUNT_MS) break;
        counted++;
        if (schedule.paused) continue;
        try {
          for (const [hour, runs] of countByHour(schedule).entries())
            occurrences[hour] = (occurrences[hour] ?? 0) + runs;
        } catch (error) {
          // This manager does not know the time zone.
          if (!(error instanceof TriggerError)) throw error;
        }
        if (clock.nowMs() - sliceStartedAt < TIME_SLICE_MS) continue;
        await replica.work.resume('request');
        sliceStartedAt = clock.nowMs();
      }
      return { startAt, stepMs: HOUR_MS, occurrences, counted, schedules: schedules.length };
    },
  });
}

import type { Calendar } from '../../protocol/schemas/schedules.js';
import { useQuery } from '../hooks.js';
import { pluralize, clusterNow, formatDayTime, LOCAL_ZONE } from '../text.js';
import { ErrorMessage, Section } from './common.js';

const LEVELS = 5;
const HOURS = Array.from({ length: 24 }, (_, hour) => hour);

/** Shows how much will run in each hour of the next seven days. */
export function Week() {
  const { response, error } = useQuery('getCalendar', {}, 60_000);
  if (response === null) return <ErrorMessage error={error} />;
  const { startAt, stepMs, occurrences, counted, schedules } = response;
  const maxCount = Math.max(1, ...occurrences);
  const days = new Map<string, (number | undefined)[]>();
  for (const [index, due] of occurrences.entries()) {
    const date = new Date(startAt + index * stepMs);
    const day = date.toLocaleDateString('en-GB', { weekday: 'short', day: 'numeric' });
    const hours = days.get(day) ?? HOURS.map(() => undefined);
    hours[date.getHours()] = due;
    days.set(day, hours);
  }
  return (
    <Section
      title="The next seven days"
      aside={
        counted < schedules
          ? `${counted} of ${schedules} schedules`
          : `runs in each hour (${LOCAL_ZONE})`
      }
    >
      <p>{formatLongestGap(response)}</p>
      <table class="week">
        <thead>
          <tr>
            <td />
            {HOURS.map((hour) => (
              <th key={hour} scope="col">
                <span class={hour % 6 === 0 ? '' : 'hidden'}>{hour}</span>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {[...days].map(([day, hours]) => (
            <tr key={day}>
              <th scope="row">{day}</th>
              {hours.map((due, hour) => (
                <td
                  key={HOURS[hour]}
                  class={
                    due === undefined
                      ? 'out'
                      : `l${due === 0 ? 0 : Math.ceil((due / maxCount) * LEVELS)}`
                  }
                  title={due === undefined ? '' : `${day}, ${hour}:00: ${pluralize(due, 'run')}`}
                >
                  <span class="hidden">{due}</span>
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </Section>
  );
}

/** Names the longest time without a run, from now on. Only the rest of the current hour counts. */
function formatLongestGap({ startAt, stepMs, occurrences }: Calendar): string {
  const nowMs = clusterNow();
  let best = { startAt: 0, endAt: 0 };
  let gapStartAt = nowMs;
  for (const [index, due] of occurrences.entries()) {
    const endAt = startAt + (index + 1) * stepMs;
    if (due > 0) gapStartAt = endAt;
    else if (endAt - gapStartAt > best.endAt - best.startAt) best = { startAt: gapStartAt, endAt };
  }
  if (best.endAt - best.startAt < stepMs) return 'There is a run in every hour.';
  return `The longest time without a run is from ${formatDayTime(best.startAt)} to ${formatDayTime(best.endAt)}.`;
}

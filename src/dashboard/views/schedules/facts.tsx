import type { RunOutcome } from '../../../model/schedule.ts';
import type { ScheduleView } from '../../../protocol/schemas/schedules.ts';
import { State } from '../../components/common.tsx';
import { clusterNow, count, duration, formatDateTime, formatDayTime } from '../../text.ts';

export type Props = { readonly schedule: ScheduleView };

const OUTCOMES: { readonly [Outcome in RunOutcome]: string } = {
  succeeded: 'succeeded',
  failed: 'failed',
  cancelled: 'cancelled',
  overlap: 'skipped because an earlier run had not finished',
  paused: 'skipped during a pause',
  missed: 'missed in an outage',
  expired: 'skipped because it was too late',
  rejected: 'rejected by a full queue',
  changed: 'skipped after a change',
};
const MARKS: { readonly [Outcome in RunOutcome]?: string } = { succeeded: '✓', failed: '✕' };

function getState({ failing, paused, next }: ScheduleView): string {
  if (failing) return 'failing';
  if (paused) return 'paused';
  return next.length === 0 ? 'over' : 'active';
}

export const ScheduleState = ({ schedule }: Props) => <State of={getState(schedule)} />;

/** A mark for each of the last due times, newest last, and their counts in words. */
export function Outcomes({ schedule: { recentOutcomes } }: Props) {
  if (recentOutcomes.length === 0) return <span class="quiet">No run has ended yet</span>;

  const counts = [...new Set(recentOutcomes)].map(
    (outcome) =>
      `${recentOutcomes.filter((other) => other === outcome).length} ${OUTCOMES[outcome]}`,
  );
  return (
    <span class="outcomes">
      <span aria-hidden="true">
        {recentOutcomes.map((outcome, index) => (
          <i
            key={index}
            class={outcome}
            title={OUTCOMES[outcome]}
            data-mark={MARKS[outcome] ?? '–'}
          />
        ))}
      </span>
      <small>{counts.join(', ')}</small>
    </span>
  );
}

/** Shows the time until a run is due, and the due time in the schedule's zone if it has a zone. */
export const Due = ({ at, timeZone }: Pick<ScheduleView, 'timeZone'> & { readonly at: number }) => (
  <time dateTime={new Date(at).toISOString()} title={formatDateTime(at)}>
    {at > clusterNow() ? `in ${duration(at - clusterNow())}` : 'now'}{' '}
    {timeZone !== null && <small>{formatDayTime(at, timeZone)}</small>}
  </time>
);

const UNITS = { d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000 };

export function formatTrigger({ cron, timeZone, every, at }: ScheduleView): string {
  if (cron !== null) return `${cron} ${timeZone}`;
  if (every === null) return `once, ${formatDateTime(at ?? 0)}`;

  // Use the largest unit in which the interval is a whole number.
  const [unit, ms] = Object.entries(UNITS).find(([, ms]) => every % ms === 0) ?? ['s', UNITS.s];
  return `every ${count(every / ms)} ${unit}`;
}

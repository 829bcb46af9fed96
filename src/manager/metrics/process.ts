import type { MetricsPage, Sample } from '../../metrics/page.ts';
import type { Clock } from '../../shared/clock.ts';
import { WORK_CLASSES } from '../overload/work-queue.ts';
import type { Replica } from '../replica/replica.ts';
import { toSamples } from './samples.ts';

/** Adds the signs of an overloaded process, and the offset of this machine's clock. */
export function addProcessMetrics(
  { counter, gauge }: MetricsPage,
  replica: Replica,
  clock: Clock,
): void {
  gauge(
    'work_delay_seconds',
    'How long the oldest unhandled call has waited, by class: control (workers that rejoin, and renewals of leases), other calls from workers, submits, or other requests',
    ['class'],
    () => WORK_CLASSES.map((name): Sample => [{ class: name }, replica.work.delayMs(name) / 1000]),
  );
  counter(
    'requests_shed_total',
    'Requests rejected with 429, because they waited too long at this manager',
    ['class'],
    () =>
      toSamples('class', {
        request: replica.work.shed('request'),
        submit: replica.work.shed('submit'),
      }),
  );

  gauge(
    'clock_offset_seconds',
    "How far this machine's clock is ahead of the median of the managers' clocks",
    () => {
      const { voters } = replica.status().configuration;
      const median = replica.monitor.machines.clocks.median(voters, clock.nowMs());
      return median === null ? [] : (clock.wallMs() - median) / 1000;
    },
  );
  gauge(
    'event_loop_delay_seconds',
    'The longest delay of a tick in the last 5 s',
    () => replica.stats.tickDelayMs / 1000,
  );
  counter(
    'event_loop_stalls_total',
    'Times the event loop was blocked for several ticks',
    () => replica.stats.stalls,
  );
  counter(
    'event_loop_stall_seconds_total',
    'Total time for which the event loop was blocked',
    () => replica.stats.stallMs / 1000,
  );
}

/**
 * The metrics for the CPU and memory of running tasks. Their labels never have the id of a task.
 */
import type { MetricsPage, Sample } from '../metrics/page.ts';
import { getOwner } from './tasks/attempt.ts';
import type { MeasuredAttempt } from './tasks/meter.ts';

const MIB = 2 ** 20;

/** The attempt's limit times `scale`. Undefined if it has no limit, or could not be measured. */
function getLimit(
  { assignment, used }: MeasuredAttempt,
  name: 'cpuMillis' | 'memoryMiB',
  scale = 1,
): number | undefined {
  const limit = assignment.resources?.[name] ?? 0;
  return used === undefined || limit === 0 ? undefined : limit * scale;
}

/** `read` returns the figures that were measured for the current scrape. */
export function addTaskMetrics(
  { gauge }: MetricsPage,
  read: () => readonly MeasuredAttempt[],
): void {
  /** `getValue` returns undefined for an attempt that does not count. */
  const addGaugeByOwner = (
    name: string,
    help: string,
    getValue: (attempt: MeasuredAttempt) => number | undefined,
    combine = (a: number, b: number): number => a + b,
  ) =>
    gauge(`worker_tasks_${name}`, help, ['service', 'queue'], () => {
      const samples = new Map<string, Sample>();
      for (const attempt of read()) {
        const value = getValue(attempt);
        if (value === undefined) continue;
        const labels = getOwner(attempt.assignment);
        const key = JSON.stringify(labels);
        samples.set(key, [labels, combine(samples.get(key)?.[1] ?? 0, value)]);
      }
      return [...samples.values()];
    });

  addGaugeByOwner(
    'cpu_cores',
    'Cores that the running programs and containers of a service or queue use here, on average over the last few seconds',
    ({ used }) => used && used.cpuMillis / 1000,
  );
  addGaugeByOwner(
    'cpu_limit_cores',
    'The sum of the CPU limits of those tasks that have one',
    (attempt) => getLimit(attempt, 'cpuMillis', 1 / 1000),
  );

  addGaugeByOwner(
    'memory_bytes',
    'Memory that the running programs and containers of a service or queue use here, without inactive cached files',
    ({ used }) => used && used.memoryMiB * MIB,
  );
  addGaugeByOwner(
    'memory_limit_bytes',
    'The sum of the memory limits of those tasks that have one',
    (attempt) => getLimit(attempt, 'memoryMiB', MIB),
  );
  addGaugeByOwner(
    'max_memory_ratio',
    'The highest share of its own memory limit that one of those tasks uses, from 0 to 1',
    (attempt) => {
      const limit = getLimit(attempt, 'memoryMiB');
      if (limit === undefined || attempt.used === undefined) return undefined;
      return attempt.used.memoryMiB / limit;
    },
    Math.max,
  );

  addGaugeByOwner(
    'unmeasured',
    'Running programs and containers without figures, because control groups or the engine give none. Handlers are never measured',
    ({ used }) => Number(used === undefined),
  );
}

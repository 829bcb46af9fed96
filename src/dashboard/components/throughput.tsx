import type { ComponentChildren } from 'preact';
import { useMemo } from 'preact/hooks';
import type { Throughput, ThroughputRange } from '../../protocol/schemas/overview.ts';
import { useQuery } from '../hooks.ts';
import { linkTo, type Query } from '../router.ts';
import { count, duration, formatTime } from '../text.ts';
import { BarChart, type BarSeries, Legend } from './bar-chart.tsx';
import { ErrorMessage, Section, Tabs } from './common.tsx';

const RANGES: { readonly [Range in ThroughputRange]: string } = {
  '15m': '15 min',
  '1h': '1 hour',
  '6h': '6 hours',
  '24h': '24 hours',
};
const DEFAULT_RANGE = '15m';
export const POLL_MS = 5000;

export function readRange({ range = '' }: Query): ThroughputRange {
  return Object.hasOwn(RANGES, range) ? (range as ThroughputRange) : DEFAULT_RANGE;
}

/** A section with links that choose the time range of its charts. The URL stores it as `range`. */
export const ChartSection = ({
  title,
  path,
  query,
  children,
}: {
  readonly title: string;
  readonly path: readonly string[];
  readonly query: Query;
  readonly children: ComponentChildren;
}) => (
  <Section title={title}>
    <Tabs
      class="choices"
      aria-label="Range of the chart"
      tabs={Object.entries(RANGES).map(([range, text]) => [
        text,
        linkTo(path, { ...query, range }),
        range === readRange(query),
      ])}
    />
    {children}
  </Section>
);

/** The charts of finished tasks and of attempts, for one queue or all. */
export function Outcomes({
  queue,
  range,
}: {
  readonly queue?: string;
  readonly range: ThroughputRange;
}) {
  const { response, error } = useQuery('getThroughput', { query: { range, queue } }, POLL_MS);

  return (
    <>
      <div class="finished">
        <h3>Finished tasks</h3>
        {response === null ? (
          <ErrorMessage error={error} />
        ) : (
          <Chart throughput={response} of="tasks" />
        )}
      </div>
      <div class="finished">
        <h3>
          Attempts <small>including retries, and failed tries of steps</small>
        </h3>
        {response?.attempts !== undefined && <Chart throughput={response} of="attempts" />}
      </div>
    </>
  );
}

const formatSum = ({ values }: BarSeries): string =>
  count(values.reduce((sum: number, value) => sum + (value ?? 0), 0));

type Subject = 'tasks' | 'attempts';

function listSeries(throughput: Throughput, of: Subject): BarSeries[] {
  const counts: Partial<Throughput> = of === 'tasks' ? throughput : { ...throughput.attempts };
  return (['failed', 'succeeded', 'cancelled'] as const).flatMap((kind) =>
    counts[kind] ? { kind, label: kind, values: counts[kind] } : [],
  );
}

function Chart({ throughput, of }: { readonly throughput: Throughput; readonly of: Subject }) {
  const { startAt, intervalMs, completeSince } = throughput;
  const series = useMemo(() => listSeries(throughput, of), [throughput]);
  // Before `completeSince`, an empty interval does not prove that nothing has finished.
  const isGap = (interval: number): boolean =>
    startAt + (interval + 1) * intervalMs <= completeSince &&
    series.every(({ values }) => values[interval] === 0);

  return (
    <>
      <BarChart
        label={of === 'tasks' ? 'Finished tasks over time' : 'Attempts over time'}
        unit="count"
        {...{ startAt, intervalMs, series, isGap }}
      />
      <div class="caption">
        <Legend series={series} format={formatSum} />
        <small>
          {completeSince > startAt &&
            `The record is incomplete before ${formatTime(completeSince)}. `}
          One bar is {intervalMs === 60_000 ? '1 min' : duration(intervalMs)}.
        </small>
      </div>
    </>
  );
}

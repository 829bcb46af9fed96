import { useEffect, useMemo, useState } from 'preact/hooks';
import type { Throughput, ThroughputRange } from '../../protocol/schemas/overview.js';
import { useQuery } from '../hooks.js';
import { linkTo, type Query } from '../router.js';
import { duration, formatTime } from '../text.js';
import { BarChart, Legend } from './bar-chart.js';
import { ErrorMessage, Section } from './common.js';

const RANGES: { readonly [Range in ThroughputRange]: string } = {
  '15m': '15 min',
  '1h': '1 hour',
  '6h': '6 hours',
  '24h': '24 hours',
};
const DEFAULT_RANGE = '15m';
const POLL_MS = 5000;
/** The manager counts a further part of the past with each request. */
const CATCH_UP_MS = 300;

/** The chart of finished tasks, of one queue or all. Its range is `range` in the address. */
export function FinishedTasks({
  queue,
  query,
}: {
  readonly queue?: string;
  readonly query: Query;
}) {
  const asked = query['range'] ?? '';
  const range = Object.hasOwn(RANGES, asked) ? (asked as ThroughputRange) : DEFAULT_RANGE;
  const [isBehind, setBehind] = useState(false);
  const { response, error } = useQuery(
    'getThroughput',
    { query: { range, consistency: 'stale', ...(queue !== undefined && { queue }) } },
    isBehind ? CATCH_UP_MS : POLL_MS,
  );
  useEffect(
    () => setBehind(response !== null && response.completeSince > response.startAt),
    [response],
  );
  const path = queue === undefined ? [] : ['queues', queue];
  return (
    <Section title="Finished tasks">
      <nav class="ranges" aria-label="Range of the chart">
        {Object.entries(RANGES).map(([value, text]) => (
          <a
            key={value}
            href={linkTo(path, { ...query, range: value })}
            aria-current={value === range ? 'true' : undefined}
          >
            {text}
          </a>
        ))}
      </nav>
      <div class="finished">
        {response === null ? <ErrorMessage error={error} /> : <Chart throughput={response} />}
      </div>
    </Section>
  );
}

function Chart({ throughput }: { readonly throughput: Throughput }) {
  const { startAt, stepMs, completeSince } = throughput;
  const series = useMemo(
    () =>
      (['failed', 'succeeded', 'cancelled'] as const).map((kind) => ({
        kind,
        label: kind,
        values: throughput[kind],
      })),
    [throughput],
  );
  return (
    <>
      <BarChart label="Finished tasks over time" {...{ startAt, stepMs, series }} />
      <div class="caption">
        <Legend series={series} value={(values) => values.reduce((sum, each) => sum + each, 0)} />
        <small>
          {completeSince > startAt &&
            `Still counting the time before ${formatTime(completeSince)}. `}
          One bar is {stepMs === 60_000 ? '1 min' : duration(stepMs)}. Deleted tasks may be missing.
        </small>
      </div>
    </>
  );
}

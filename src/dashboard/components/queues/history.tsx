import { useMemo } from 'preact/hooks';
import type { QueueHistory } from '../../../protocol/schemas/overview.ts';
import { useQuery } from '../../hooks.ts';
import type { Query } from '../../router.ts';
import { formatDateTime } from '../../text.ts';
import { BarChart } from '../bar-chart.tsx';
import { ErrorMessage } from '../common.tsx';
import { ChartSection, Outcomes, POLL_MS, readRange } from '../throughput.tsx';

const CHARTS = {
  backlog: { title: 'Backlog', note: 'highest', label: 'due', kind: 'pending' },
  meanWaitMs: { title: 'Wait', note: 'mean', label: 'mean wait', kind: 'pending' },
  meanRunMs: { title: 'Run time', note: 'mean', label: 'mean run time', kind: 'running' },
};
type Name = keyof typeof CHARTS;

/** The charts of one queue. */
export function History({ queue, query }: { readonly queue: string; readonly query: Query }) {
  const range = readRange(query);
  const input = { params: { id: queue }, query: { range } };
  const { response: history, error } = useQuery('getQueueHistory', input, POLL_MS);

  return (
    <ChartSection title="History" path={['queues', queue]} query={query}>
      <div class="charts">
        {(Object.keys(CHARTS) as Name[]).map((name) => (
          <div key={name}>
            <h3>
              {CHARTS[name].title} <small>{CHARTS[name].note} in each bar</small>
            </h3>
            {history !== null && <Chart history={history} name={name} />}
          </div>
        ))}
        <Outcomes queue={queue} range={range} />
      </div>
      {history === null ? <ErrorMessage error={error} /> : <Gaps history={history} />}
    </ChartSection>
  );
}

function Chart({ history, name }: { readonly history: QueueHistory; readonly name: Name }) {
  const { startAt, intervalMs, backlog } = history;
  const { title, label, kind } = CHARTS[name];
  const unit = name === 'backlog' ? 'count' : 'ms';
  const series = useMemo(() => [{ label, kind, values: history[name] }], [history]);
  const isGap = (interval: number): boolean => backlog[interval] === null;
  return (
    <BarChart label={`${title} over time`} {...{ startAt, intervalMs, series, unit, isGap }} />
  );
}

/** Explains the shaded intervals of the charts, for which the leader has no figures. */
function Gaps({ history }: { readonly history: QueueHistory }) {
  const { startAt, intervalMs, recordedSince, backlog } = history;
  if (!backlog.includes(null)) return null;

  // A gap after the beginning of the leader's record means that the leader skipped this queue.
  const wasLeftOut = backlog.some(
    (value, interval) => value === null && startAt + (interval + 1) * intervalMs > recordedSince,
  );
  return (
    <p>
      <small>
        Shaded times were not recorded.
        {recordedSince > startAt &&
          ` The leader's record begins on ${formatDateTime(recordedSince)}.`}
        {wasLeftOut &&
          ' When many queues are active, the leader records only the queues with the largest backlog.'}
      </small>
    </p>
  );
}

/** Formats how long tasks have recently waited and run. */
import { formatPreciseDuration } from '../../../model/text/durations.ts';
import type { QueueView } from '../../../protocol/schemas/queues.ts';
import type {
  HandlerRunTime,
  Percentiles,
  SlowTask,
} from '../../../protocol/schemas/task-times.ts';
import { formatCount, formatDuration } from '../../../terminal/output.ts';
import { clusterNowMs } from '../cluster-clock.ts';
import { column, formatItems, numberColumn } from '../text/table.ts';

const WINDOW = 'in the last 10 to 15 min';

/** The median and the 95th percentile. A cell has no spaces, so that awk finds the later columns. */
function formatCell(percentiles: Percentiles | null = null): string {
  if (percentiles === null) return '-';
  const { medianMs, p95Ms } = percentiles;
  return [medianMs, p95Ms].map(formatPreciseDuration).join('/').replaceAll(' ', '');
}

export const TIME_COLUMNS = [
  numberColumn<QueueView>('WAIT P50/P95', ({ times }) => formatCell(times?.wait)),
  numberColumn<QueueView>('RUN P50/P95', ({ times }) => formatCell(times?.run)),
];

export function formatPercentiles(percentiles: Percentiles | null): string {
  if (percentiles === null) return '-';
  const { medianMs, p95Ms } = percentiles;
  return `median ${formatPreciseDuration(medianMs)}, 95th percentile ${formatPreciseDuration(p95Ms)} ${WINDOW}`;
}

export const formatSlowest = (tasks: readonly SlowTask[]): string =>
  formatItems(tasks, [
    column('SLOWEST TASKS', ({ id }) => id),
    numberColumn('RAN', ({ ranMs }) => formatPreciseDuration(ranMs)),
    column('STATE', ({ state }) => state),
    column('HANDLER', ({ handler }) => handler ?? '-'),
    column('NODE', ({ nodeId }) => nodeId ?? '-'),
    numberColumn('AGO', ({ finishedAt }) => formatDuration(clusterNowMs() - finishedAt)),
  ]);

export const formatRunTimes = (runTimes: readonly HandlerRunTime[]): string =>
  formatItems(runTimes, [
    column('HANDLER', ({ handler }) => handler),
    numberColumn('RECENT RUNS', ({ count }) => formatCount(count)),
    numberColumn('MEDIAN HERE', ({ medianMs }) => formatPreciseDuration(medianMs)),
    numberColumn('ON OTHER NODES', ({ peerMedianMs }) =>
      peerMedianMs === null ? '-' : formatPreciseDuration(peerMedianMs),
    ),
    column('', ({ isSlow }) => (isSlow ? 'slow' : '')),
  ]);

import type { QueueView } from '../../protocol/schemas/queues.js';
import { formatCount, formatDuration, formatTime } from './output.js';
import { type Column, formatTable } from './table.js';

export const formatState = ({ paused, postponedUntil }: QueueView): string =>
  paused
    ? 'paused'
    : postponedUntil === null
      ? 'active'
      : `postponed until ${formatTime(postponedUntil)}`;
export const formatOldest = ({ backlog, oldestDueAgeMs }: QueueView): string =>
  backlog === 0 ? '-' : formatDuration(oldestDueAgeMs);

export const formatPercent = (share: number): string =>
  share > 0 && share < 0.01 ? '<1%' : `${Math.round(share * 100)}%`;

type QueueColumn = Column & { format(queue: QueueView): string };
const number = (title: string, format: QueueColumn['format']): QueueColumn => ({
  title,
  align: 'right',
  format,
});
const count = (title: string, get: (queue: QueueView) => number): QueueColumn =>
  number(title, (queue) => formatCount(get(queue)));

const COLUMNS: readonly QueueColumn[] = [
  { title: 'QUEUE', format: ({ name }) => name },
  { title: 'STATE', format: formatState },
  count('RUNNING', ({ counts }) => counts.assigned + counts.running),
  count('BACKLOG', ({ backlog }) => backlog),
  count(
    'DELAYED',
    ({ pendingReasons }) =>
      pendingReasons.scheduled + pendingReasons.backoff + pendingReasons.suspended,
  ),
  count('BLOCKED', ({ pendingReasons }) => pendingReasons.dependency),
  count('SUCCEEDED', ({ counts }) => counts.succeeded),
  count('FAILED', ({ counts }) => counts.failed),
  number('PER MIN', ({ recent }) => (recent ? formatCount(recent.perMinute) : '-')),
  number('FAILING', ({ recent }) =>
    recent?.failureRate == null ? '-' : formatPercent(recent.failureRate),
  ),
  number('OLDEST', formatOldest),
  { title: 'HELD BACK BY', shrinks: true, format: ({ bottleneck }) => bottleneck?.detail ?? '-' },
];
const BRIEF = ['QUEUE', 'RUNNING', 'BACKLOG', 'PER MIN', 'OLDEST', 'HELD BACK BY'];

const format = (columns: readonly QueueColumn[], queues: readonly QueueView[], width?: number) =>
  formatTable(
    columns,
    queues.map((queue) => columns.map((column) => column.format(queue))),
    width,
  );

export const formatQueues = (queues: readonly QueueView[]): string => format(COLUMNS, queues);

/** Formats a table of queues with only the columns that fit into `quorate top`. */
export const formatQueuesBriefly = (queues: readonly QueueView[], width: number): string =>
  format(
    COLUMNS.filter(({ title }) => BRIEF.includes(title)).map((column) =>
      column.title === 'QUEUE' ? { ...column, maxWidth: 24 } : column,
    ),
    queues,
    width,
  );

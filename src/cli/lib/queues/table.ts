/** The table that `quorate queues` prints. */

import { hasWait } from '../../../model/queue.ts';
import { type Condition, countCondition } from '../../../model/tasks/condition.ts';
import type { QueueView } from '../../../protocol/schemas/queues.ts';
import { formatCount, formatDuration, formatTime } from '../../../terminal/output.ts';
import { column, formatItems, type ItemColumn, numberColumn } from '../text/table.ts';
import { TIME_COLUMNS } from './task-times.ts';

export function formatState({ paused, postponedUntil }: QueueView): string {
  if (paused) return 'paused';
  return postponedUntil === null ? 'active' : `postponed until ${formatTime(postponedUntil)}`;
}

export const formatOldest = (queue: QueueView): string =>
  hasWait(queue) ? formatDuration(queue.oldestDueAgeMs) : '-';

export const formatPercent = (share: number): string =>
  share > 0 && share < 0.01 ? '<1%' : `${Math.round(share * 100)}%`;

const countColumn = (title: string, get: (queue: QueueView) => number): ItemColumn<QueueView> =>
  numberColumn(title, (queue) => formatCount(get(queue)));

const pendingColumn = (condition: Condition): ItemColumn<QueueView> =>
  countColumn(condition.toUpperCase(), (queue) => countCondition(queue, condition));

const COLUMNS: readonly ItemColumn<QueueView>[] = [
  column('QUEUE', ({ name }) => name),
  column('STATE', formatState),
  countColumn('RUNNING', ({ counts }) => counts.assigned + counts.running),
  pendingColumn('backlog'),
  pendingColumn('delayed'),
  pendingColumn('blocked'),
  countColumn('SUCCEEDED', ({ counts }) => counts.succeeded),
  countColumn('FAILED', ({ counts }) => counts.failed),
  numberColumn('PER MIN', ({ recent }) => (recent ? formatCount(recent.perMinute) : '-')),
  numberColumn('FAILING', ({ recent }) =>
    recent?.failureRate == null ? '-' : formatPercent(recent.failureRate),
  ),
  numberColumn('OLDEST', formatOldest),
  // These are the last of the numeric columns, because scripts read the earlier columns by their
  // positions.
  pendingColumn('suspended'),
  pendingColumn('retrying'),
  numberColumn('ATTEMPTS FAILING', ({ recent }) =>
    recent?.attemptFailureRate == null ? '-' : formatPercent(recent.attemptFailureRate),
  ),
  ...TIME_COLUMNS,
  column('HELD BACK BY', ({ bottleneck }) => bottleneck?.detail ?? '-', { shrinks: true }),
];

export const formatQueues = (queues: readonly QueueView[]): string => formatItems(queues, COLUMNS);

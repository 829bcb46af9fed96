/** The table that `quorate queues` prints. */

import { hasWait } from '../../../model/queue.ts';
import { type Condition, countCondition } from '../../../model/tasks/condition.ts';
import type { QueueView, SharerView } from '../../../protocol/schemas/queues.ts';
import { formatSharedUse } from '../../../protocol/text/queues.ts';
import { formatCount, formatDuration, formatTime } from '../../../terminal/output.ts';
import { column, formatItems, type ItemColumn, numberColumn } from '../text/table.ts';
import { TIME_COLUMNS } from './task-times.ts';

export function formatState({ paused, postponedUntil }: QueueView): string {
  if (paused) return 'paused';
  return postponedUntil === null ? 'active' : `postponed until ${formatTime(postponedUntil)}`;
}

export const formatOldest = (queue: QueueView | SharerView): string =>
  hasWait(queue) ? formatDuration(queue.oldestDueAgeMs) : '-';

export const formatPercent = (share: number): string =>
  share > 0 && share < 0.01 ? '<1%' : `${Math.round(share * 100)}%`;

const countColumn = (title: string, get: (queue: QueueView) => number): ItemColumn<QueueView> =>
  numberColumn(title, (queue) => formatCount(get(queue)));

const pendingColumn = (condition: Condition): ItemColumn<QueueView> =>
  countColumn(condition.toUpperCase(), (queue) => countCondition(queue, condition));

/** A shared queue usually has no tasks of its own, but may hold back those of its sharers. */
function formatHold({ bottleneck, sharedLimit, settings }: QueueView): string {
  if (bottleneck != null) return bottleneck.detail;
  const isInUse = sharedLimit !== undefined && sharedLimit.running + sharedLimit.backlog > 0;
  return isInUse ? `shared limit: ${formatSharedUse(sharedLimit, settings)}` : '-';
}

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
  column('HELD BACK BY', formatHold, { shrinks: true }),
];

export const formatQueues = (queues: readonly QueueView[]): string => formatItems(queues, COLUMNS);

/** The queues that share a limit. */
export const formatSharers = (sharers: readonly SharerView[]): string =>
  formatItems(sharers, [
    column('SHARER', ({ name }) => name),
    numberColumn('RUNNING', ({ running }) => formatCount(running)),
    numberColumn('STARTS/MIN', ({ startsPerMinute }) => formatCount(startsPerMinute)),
    numberColumn('BACKLOG', ({ backlog }) => formatCount(backlog)),
    numberColumn('OLDEST', formatOldest),
    column('HELD BACK BY', ({ bottleneck }) => bottleneck?.detail ?? '-', { shrinks: true }),
  ]);

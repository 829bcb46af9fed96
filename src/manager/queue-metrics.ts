import { listQueueNames } from '../cluster/queries/queues.js';
import type { MetricsPage, Sample } from '../metrics/page.js';
import { QUEUE_SETTINGS } from '../model/queue.js';
import type { QueueView } from '../protocol/schemas/queues.js';
import type { Replica } from './replica/replica.js';

/** Further queues share one label. No real name has brackets. */
const MAX_QUEUE_LABELS = 100;
const OTHERS = '(others)';

/** A scrape collects all gauges before the next microtask, so they can share one reading. */
export function oncePerScrape<Value extends object>(read: () => Value): () => Value {
  let cached: Value | null = null;
  return () => {
    if (cached === null)
      queueMicrotask(() => {
        cached = null;
      });
    cached ??= read();
    return cached;
  };
}

/** Adds the gauges by queue. Only the leader exports them, as only it has the scheduler. */
export function addQueueMetrics({ gauge }: MetricsPage, replica: Replica): void {
  const read = oncePerScrape(() => readQueues(replica));
  const sumBy = (label: string, field: 'counts' | 'pendingReasons') => (): Sample[] =>
    read().flatMap(([queue, views]) => {
      const sums = new Map<string, number>();
      for (const view of views)
        for (const [key, count] of Object.entries(view[field]))
          sums.set(key, (sums.get(key) ?? 0) + count);
      return Array.from(sums, ([key, sum]): Sample => [{ queue, [label]: key }, sum]);
    });
  gauge(
    'queue_tasks',
    'Tasks by queue and state; finished ones as long as they are kept; on the leader only',
    ['queue', 'state'],
    sumBy('state', 'counts'),
  );
  gauge(
    'queue_pending_tasks',
    'Pending tasks by queue and reason; on the leader only',
    ['queue', 'reason'],
    sumBy('reason', 'pendingReasons'),
  );
  gauge(
    'queue_oldest_due_age_seconds',
    'The longest wait of a due task, by queue; on the leader only',
    ['queue'],
    () =>
      read().map(
        ([queue, views]): Sample => [
          { queue },
          views.reduce((max, view) => Math.max(max, view.oldestDueAgeMs), 0) / 1000,
        ],
      ),
  );
}

/** The queues under each label. Those with settings come first, then the fullest. */
function readQueues({ leadership, state }: Replica): (readonly [string, QueueView[]])[] {
  if (leadership === null) return [];
  const rank = ({ settings, counts }: QueueView): number =>
    settings === QUEUE_SETTINGS
      ? counts.pending + counts.assigned + counts.running
      : Number.MAX_VALUE;
  const views = listQueueNames(state).map((name): QueueView => leadership.countQueue(name));
  const others = views.sort((a, b) => rank(b) - rank(a)).splice(MAX_QUEUE_LABELS);
  const labelled = views.map((view): [string, QueueView[]] => [view.name, [view]]);
  return others.length === 0 ? labelled : [...labelled, [OTHERS, others]];
}

import { isFailing, isFull } from '../../../model/queue.ts';
import type { QueueActivityView, QueueView } from '../../../protocol/schemas/queues.ts';
import { formatSharedUse } from '../../../protocol/text/queues.ts';
import { count, duration } from '../../text.ts';

export const NONE = '–';

export const countRunning = ({ counts }: QueueView): number => counts.assigned + counts.running;

export function formatPerMinute(recent?: QueueActivityView): string {
  if (recent === undefined) return NONE;
  return count(recent.perMinute < 10 ? recent.perMinute : Math.round(recent.perMinute));
}

export function formatFailureRate(rate: number | null = null): string {
  if (rate === null) return NONE;
  return rate > 0 && rate < 0.01 ? '<1%' : `${Math.round(rate * 100)}%`;
}

/** The time that throughput, failure rate and mean wait cover. */
export const formatWindow = ({ windowMs }: QueueActivityView): string =>
  `the last ${duration(windowMs)}`;

/** What holds a queue back, or else what it does, in words. */
export function QueueStatus({ queue }: { readonly queue: QueueView }) {
  const [kind, text] = describe(queue);
  return (
    <span class={`state queue-status ${kind}`}>
      <i aria-hidden="true" />
      <span>
        {text}
        {isFull(queue) && '; full'}
      </span>
    </span>
  );
}

function describe(queue: QueueView): readonly [kind: string, text: string] {
  const { bottleneck, recent, counts } = queue;
  if (queue.failingSince !== undefined) {
    const detail = bottleneck == null ? '' : `; ${bottleneck.detail}`;
    return ['failed', `nearly all attempts fail${detail}`];
  }
  if (bottleneck != null)
    return [bottleneck.code === 'noSuchNode' ? 'failed' : 'warn', bottleneck.detail];
  if (isFailing(recent)) return ['failed', 'tasks fail'];

  const { sharedLimit, settings } = queue;
  if (
    sharedLimit !== undefined &&
    sharedLimit.running + sharedLimit.backlog + sharedLimit.startsPerMinute > 0
  )
    return [
      sharedLimit.backlog > 0 ? 'warn' : 'good',
      `shared limit: ${formatSharedUse(sharedLimit, settings)}`,
    ];

  const isActive = countRunning(queue) > 0 || (recent?.started ?? 0) > 0;
  if (isActive) return ['good', 'no backlog'];
  return ['', counts.pending > 0 ? 'nothing is due' : 'idle'];
}

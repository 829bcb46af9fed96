/* The use of a limit that several queues share (cluster/state/queues/shared-limits.ts). */

import type { QueueEntry } from '../../cluster/state/entries.ts';
import { countActive } from '../../cluster/state/queues/shared-limits.ts';
import { inScope, type Scope } from '../../model/access/scope.ts';
import { countQuotaUsed } from '../../model/queues/rate-limit.ts';
import type { QueueView, SharerView } from '../../protocol/schemas/queues.ts';
import type { Replica } from '../replica/replica.ts';

const MAX_DESCRIBED_SHARERS = 100;

/** The queues of a scope that name this queue in `limitedBy`. */
export const listSharers = (queue: QueueEntry | undefined, scope: Scope): QueueEntry[] =>
  [...(queue?.sharing?.sharers ?? [])].filter(({ name }) => inScope(scope, name));

function measureStarts(replica: Replica, queue: QueueEntry): Map<string, number> {
  const names = [queue, ...(queue.sharing?.sharers ?? [])].map(({ name }) => name);
  return replica.recorder.measureStarts(names, replica.clusterMs());
}

const roundRate = (rate: number): number => Math.round(rate * 10) / 10;

/** Adds `sharedLimit` to the view of a queue that has sharers. PERF: O(sharers). */
export function withSharedLimit(replica: Replica, view: QueueView, scope: Scope): QueueView {
  const queue = replica.state.queues.byName.get(view.name);
  if (queue?.sharing == null) return view;

  const nowMs = replica.clusterMs();
  const rates = [...measureStarts(replica, queue).values()];
  const sharedLimit = {
    running: countActive(queue),
    startsPerMinute: roundRate(rates.reduce((sum, rate) => sum + rate)),
    quotaUsed: countQuotaUsed(queue.bucket, queue.settings.rateLimit, nowMs),
    backlog: listSharers(queue, scope).reduce((sum, { due }) => sum + due.size, queue.due.size),
  };
  return { ...view, sharedLimit };
}

/** The figures of the sharers that have the largest backlogs, in that order. */
export function describeSharers(
  replica: Replica,
  sharers: readonly QueueEntry[],
  getView: (name: string) => QueueView,
): SharerView[] {
  const limiter = sharers[0]?.limiter;
  const rates = limiter && measureStarts(replica, limiter);
  return sharers
    .toSorted(
      (a, b) => b.due.size - a.due.size || b.active - a.active || (a.name < b.name ? -1 : 1),
    )
    .slice(0, MAX_DESCRIBED_SHARERS)
    .map(({ name, active }) => {
      const { backlog, oldestDueAgeMs, bottleneck = null } = getView(name);
      const startsPerMinute = roundRate(rates?.get(name) ?? 0);
      return { name, running: active, startsPerMinute, backlog, oldestDueAgeMs, bottleneck };
    });
}

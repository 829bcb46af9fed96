/* The use of a limit that several queues share (cluster/state/queues/shared-limits.ts). */

import type { QueueEntry } from '../../cluster/state/entries.ts';
import { countActive } from '../../cluster/state/queues/shared-limits.ts';
import { inScope, type Scope } from '../../model/access/scope.ts';
import { countQuotaUsed } from '../../model/queues/rate-limit.ts';
import type { QueueActivityView, QueueView, SharerView } from '../../protocol/schemas/queues.ts';
import type { Replica } from '../replica/replica.ts';

const MAX_DESCRIBED_SHARERS = 100;

/** The queues of a scope that name this queue in `limitedBy`. */
export const listSharers = (queue: QueueEntry | undefined, scope: Scope): QueueEntry[] =>
  [...(queue?.sharing?.sharers ?? [])].filter(({ name }) => inScope(scope, name));

const toStartsPerMinute = ({ started, windowMs }: QueueActivityView): number =>
  windowMs === 0 ? 0 : (started * 60_000) / windowMs;

const roundRate = (rate: number): number => Math.round(rate * 10) / 10;

/** Adds `sharedLimit` to the view of a queue that has sharers. PERF: O(sharers). */
export function withSharedLimit(replica: Replica, view: QueueView, scope: Scope): QueueView {
  const queue = replica.state.queues.byName.get(view.name);
  if (queue?.sharing == null) return view;

  const nowMs = replica.clusterMs();
  let startsPerMinute = 0;
  for (const { name } of [queue, ...queue.sharing.sharers])
    startsPerMinute += toStartsPerMinute(replica.recorder.summarize(name, nowMs));

  const sharedLimit = {
    running: countActive(queue),
    startsPerMinute: roundRate(startsPerMinute),
    quotaUsed: countQuotaUsed(queue.bucket, queue.settings.rateLimit, nowMs),
    backlog: listSharers(queue, scope).reduce((sum, { due }) => sum + due.size, queue.due.size),
  };
  return { ...view, sharedLimit };
}

/** The figures of the sharers that have the largest backlogs, in that order. */
export function describeSharers(
  sharers: readonly QueueEntry[],
  getView: (name: string) => QueueView,
): SharerView[] {
  return sharers
    .toSorted(
      (a, b) => b.due.size - a.due.size || b.active - a.active || (a.name < b.name ? -1 : 1),
    )
    .slice(0, MAX_DESCRIBED_SHARERS)
    .map(({ name, active }) => {
      const { backlog, oldestDueAgeMs, recent, bottleneck = null } = getView(name);
      const startsPerMinute = recent === undefined ? 0 : roundRate(toStartsPerMinute(recent));
      return { name, running: active, startsPerMinute, backlog, oldestDueAgeMs, bottleneck };
    });
}

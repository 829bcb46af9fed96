/*
 * The limit of one group in all queues of a shared limit, during one pass
 * (cluster/state/queues/shared-groups.ts).
 *
 * Suppose that Acme may run one task, and has a backlog in both `orders` and `stock`. If `orders`
 * also runs the tasks of other tenants, `stock` always uses fewer slots, so it would get every one
 * of Acme's starts. The queues therefore share the starts of a group by weight (start-shares.ts)
 * while the group's limit *binds*, which means that the group is next as soon as its limit opens.
 * If the group has to wait for a slot instead, the queues share the slots as usual.
 */

import type { GroupEntry, QueueEntry, Queues } from '../../cluster/state/entries.ts';
import { countActive } from '../../cluster/state/queues/shared-limits.ts';
import { StartShares } from '../../cluster/state/queues/start-shares.ts';
import { getGroupLimits } from '../../model/queue.ts';
import { countAllowed } from '../../model/queues/rate-limit.ts';
import type { ClusterTime } from '../../model/time.ts';
import { noChange, type SharedChange } from './shared-limits.ts';

/** A pass's copy of the counters of one shared group. */
export interface SharedGroupLimit {
  /** How many more starts the limit allows. */
  allowed: number;
  readonly shares: StartShares;
  /** The groups that share the starts by weight. Empty unless the limit binds. */
  readonly contenders: readonly GroupEntry[];
}

export function copyGroupLimit(
  queues: Queues,
  limiter: QueueEntry,
  name: string,
  nowMs: ClusterTime,
  { starts, ends }: SharedChange = noChange(),
): SharedGroupLimit {
  // The entry is missing if the group's first task is still in flight.
  const entry = limiter.groups.get(name);
  const used = entry && { active: countActive(entry), bucket: entry.bucket };
  const unapplied = { starts: starts.map(({ at }) => at), ends };
  const limits = getGroupLimits(limiter.settings, name);
  const allowed = entry?.pausedAt == null ? countAllowed(limits, used, unapplied, nowMs) : 0;

  const shares = new StartShares(entry?.sharing?.shares);
  for (const { queue, priority } of starts.toSorted((a, b) => a.position - b.position))
    shares.recordStart(queue, priority);

  return { allowed, shares, contenders: entry === undefined ? [] : listContenders(queues, entry) };
}

function listContenders({ turn }: Queues, limiter: GroupEntry): GroupEntry[] {
  const { sharing } = limiter;
  // The limit binds if it is closed, or if no task at all has started since it opened.
  if (sharing === null || (sharing.openedAtTurn ?? turn) !== turn) return [];

  const waiting = [limiter, ...sharing.sharers].filter(({ due }) => due > 0);
  return waiting.length > 1 ? waiting : [];
}

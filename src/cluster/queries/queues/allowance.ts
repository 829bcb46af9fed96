/* How many starts the limits of one queue or group allow now, by the applied state alone. */

import { getGroupLimits, type StartLimits } from '../../../model/queue.ts';
import { countAllowed } from '../../../model/queues/rate-limit.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { GroupEntry, QueueEntry } from '../../state/entries.ts';
import { countActive } from '../../state/queues/shared-limits.ts';

export interface Allowance {
  /** Infinity if there is no limit. */
  readonly starts: number;
  /** The limit that allows fewer starts. */
  readonly limit: keyof StartLimits;
}

const UNLIMITED: Allowance = { starts: Number.POSITIVE_INFINITY, limit: 'concurrency' };
const NO_CHANGES = { starts: [], ends: 0 };

function findAllowance(
  { concurrency, rateLimit }: StartLimits,
  used: Pick<GroupEntry, 'active' | 'bucket'>,
  nowMs: ClusterTime,
): Allowance {
  if (concurrency === null && rateLimit === null) return UNLIMITED;

  const byConcurrency = countAllowed({ concurrency, rateLimit: null }, used, NO_CHANGES, nowMs);
  const byRate = countAllowed({ concurrency: null, rateLimit }, used, NO_CHANGES, nowMs);
  const limit = byConcurrency <= byRate ? 'concurrency' : 'rateLimit';
  return { starts: Math.max(0, Math.min(byConcurrency, byRate)), limit };
}

/** The attempts of the queue's sharers count too. The limits of its limiter do not. */
export const findQueueAllowance = (queue: QueueEntry, nowMs: ClusterTime): Allowance =>
  findAllowance(queue.settings, { active: countActive(queue), bucket: queue.bucket }, nowMs);

export interface GroupAllowance extends Allowance {
  /** The group that has the limit, which is either the group itself or its limiter. */
  readonly owner: GroupEntry;
}

/** The attempts of the group's sharers count too, and so do the limits of its limiter. */
export function findGroupAllowance(group: GroupEntry, nowMs: ClusterTime): GroupAllowance {
  const limits = getGroupLimits(group.queue.settings, group.name);
  const used = { active: countActive(group), bucket: group.bucket };
  const { starts, limit } = findAllowance(limits, used, nowMs);

  const shared = group.limiter && findGroupAllowance(group.limiter, nowMs);
  return shared !== null && shared.starts < starts ? shared : { starts, limit, owner: group };
}

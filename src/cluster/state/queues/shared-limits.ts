/*
 * Queues can share a limit. Suppose that `receipts` and `campaigns` both have `limitedBy: ses`. We
 * then call `ses` their *limiter*, and those two queues its *sharers*.
 *
 * - A start in a sharer must be allowed by both queues, and is charged to both queues.
 * - The limiter is an ordinary queue, so its own tasks count towards the limit too.
 * - The limits and pauses of the limiter's groups are shared too (shared-groups.ts).
 * - A limiter has no limiter itself (commands/queues/shared-limits.ts).
 * - Only the setting is stored. The links and counts follow from the settings and the tasks.
 */

import { getGroupLimits, hasLimit } from '../../../model/queue.ts';
import { invariant } from '../../../model/util/invariant.ts';
import type { GroupEntry, QueueEntry, Queues, TaskEntry } from '../entries.ts';
import { isPaused } from './paused.ts';
import { StartShares } from './start-shares.ts';

/** The queue whose limit this queue shares with others, which may be the queue itself, or null. */
export const findSharedLimit = (queue: QueueEntry): QueueEntry | null =>
  queue.limiter ?? (queue.sharing === null ? null : queue);

/** The group whose limits this group shares with others, which may be the group itself, or null. */
export const findSharedGroup = (group: GroupEntry): GroupEntry | null =>
  group.limiter ?? (group.sharing === null ? null : group);

/** The groups that count towards the same limits as this group, including the group itself. */
export function listLinkedGroups(group: GroupEntry): GroupEntry[] {
  const shared = group.limiter ?? group;
  return [shared, ...(shared.sharing?.sharers ?? [])];
}

/** Whether the limiter has a limit or a pause for the groups of this name in its sharers. */
export const sharesGroup = (queues: Queues, limiter: QueueEntry, name: string): boolean =>
  queues.sharesGroups &&
  (hasLimit(getGroupLimits(limiter.settings, name)) || limiter.groups.get(name)?.pausedAt != null);

/** Whether the starts of these two queues count towards the same limit. */
export function haveSameLimit({ byName }: Queues, a: string, b: string): boolean {
  const limitOf = (name: string): string => byName.get(name)?.limiter?.name ?? name;
  return a === b || limitOf(a) === limitOf(b);
}

/** The attempts that count towards the concurrency of a queue or group, with its sharers'. */
export const countActive = ({ active, sharing }: QueueEntry | GroupEntry): number =>
  active + (sharing?.active ?? 0);

/** Counts a start towards its queue's share of a shared rate limit, and of a shared group. */
export function chargeShare(
  { schedulingClass, options, lane }: TaskEntry,
  start: 'attempt' | 'stepRetry',
): void {
  const queue = schedulingClass.queueEntry;
  const sharing = findSharedLimit(queue)?.sharing;
  if (sharing == null) return;

  for (const shares of [sharing.shares, lane && getGroupShares(lane.group)]) {
    if (start === 'attempt') shares?.recordStart(queue, options.priority);
    else shares?.recordRetry(queue, options.priority);
  }
}

/** PERF: most of 100,000 groups have tasks in only one queue, and so need no shares. */
function getGroupShares(group: GroupEntry): StartShares | null {
  const shared = findSharedGroup(group);
  if (shared?.sharing == null) return null;

  const { sharing, first } = shared;
  if (sharing.sharers.length > 1 || first !== null) sharing.shares ??= new StartShares();
  return sharing.shares;
}

/** Whether the queue, its limiter or the whole cluster is paused. */
export function isQueuePaused(
  { paused, queues }: { readonly paused: ReadonlyMap<string, number>; readonly queues: Queues },
  name: string,
): boolean {
  if (paused.size === 0) return false;
  const limiter = queues.byName.get(name)?.limiter;
  return isPaused(paused, name) || (limiter != null && paused.has(limiter.name));
}

/** Makes the queue a sharer of `limiter`, or of no queue. Its running attempts move with it. */
export function setLimiter(queues: Queues, queue: QueueEntry, limiter: QueueEntry | null): void {
  if (queue.limiter === limiter) return;
  if (queue.limiter !== null) leave(queues, queue, queue.limiter);

  queue.limiter = limiter;
  if (limiter === null) return;
  limiter.sharing ??= { sharers: new Set(), active: 0, shares: new StartShares() };
  limiter.sharing.sharers.add(queue);
  limiter.sharing.active += queue.active;
}

function leave(queues: Queues, queue: QueueEntry, limiter: QueueEntry): void {
  const { sharing } = limiter;
  invariant(sharing !== null, 'a limiter knows its sharers', limiter.name);

  sharing.sharers.delete(queue);
  sharing.active -= queue.active;
  sharing.shares.forget(queue);
  if (sharing.sharers.size === 0) limiter.sharing = null;
  // The limit may have opened for the remaining queues, or the limiter may be unused now.
  queues.touched.add(limiter);
}

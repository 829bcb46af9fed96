/*
 * The groups of a shared limit (shared-limits.ts). Suppose that `orders` and `stock` are limited by
 * `shopify`, which lets each group run one task. The group `acme` of `shopify` is then the
 * *limiter* of the groups `acme` in both other queues, which are its *sharers*.
 *
 * - A start must be allowed by the group and by its limiter, and is charged to both.
 * - The limiter's pause holds its sharers too. An order, a halt or a postponement is never shared.
 * - A group is linked only while the shared queue has a limit or a pause for its name, so other
 *   groups cost nothing more.
 * - A limiter is not dropped while it has sharers. It stores its rate bucket like any other group.
 * - The links are not stored. They follow from the settings, the pauses and the cluster version.
 *
 * groups.ts links a new group. This file renews the links when one of those three has changed.
 */

import type { QueueEntry, Queues } from '../entries.ts';
import { linkGroup, touchGroup } from './groups.ts';
import { updateGroupPause } from './waiting-tasks.ts';

/** Called at the end of a batch or restart with the rule `sharedGroups`. Only the first call acts. */
export function beginSharingGroups(queues: Queues): void {
  if (queues.sharesGroups) return;
  queues.sharesGroups = true;
  for (const queue of queues.byName.values()) {
    if (queue.limiter !== null) relinkGroups(queues, queue, queue.groups.keys());
  }
}

/** Renews the links of these groups of a sharer, or of a queue that has just been one. */
export function relinkGroups(queues: Queues, queue: QueueEntry, names: Iterable<string>): void {
  for (const name of names) {
    const group = queue.groups.get(name);
    if (group === undefined) continue;

    linkGroup(queues, group);
    updateGroupPause(queues, group);
    touchGroup(queues, group);
  }
}

/*
 * Checks the setting `limitedBy` (state/queues/shared-limits.ts). The checks are part of `apply`,
 * because two calls that race could otherwise build a chain that neither of them sees.
 */

import type { LimiterProblem, Rejection } from '../../../model/command.ts';
import { QUEUE_SETTINGS } from '../../../model/queue.ts';
import { getQueueSettings } from '../../state/queues/table.ts';
import type { ClusterState } from '../../state/state.ts';

/**
 * The `limitedBy` that each queue of a file will have. A file is judged by its result, so the order
 * of its queues does not matter.
 */
export type PlannedLimiters = ReadonlyMap<string, string | null>;

const NO_FILE: PlannedLimiters = new Map();

/** Returns why the queue cannot get this `limitedBy`, or null. */
export function checkLimiter(
  { queues }: ClusterState,
  queue: string,
  limitedBy: string | null,
  planned = NO_FILE,
): Rejection | null {
  if (limitedBy === null || limitedBy === getQueueSettings(queues, queue).limitedBy) return null;

  const refuse = (problem: LimiterProblem): Rejection => ({
    code: 'invalidLimiter',
    queue,
    limitedBy,
    problem,
  });
  const limiterOf = (name: string) =>
    planned.has(name) ? planned.get(name) : getQueueSettings(queues, name).limitedBy;

  if (limitedBy === queue) return refuse('self');

  // Every name is a queue, so only settings or other sharers show that the name is not a typo.
  const isKnown =
    planned.has(limitedBy) ||
    getQueueSettings(queues, limitedBy) !== QUEUE_SETTINGS ||
    queues.byName.get(limitedBy)?.sharing != null;
  if (!isKnown) return refuse('unknown');
  if (limiterOf(limitedBy) !== null) return refuse('limiterIsSharer');

  // A sharer that the file adds is refused by its own check.
  const sharers = [...(queues.byName.get(queue)?.sharing?.sharers ?? [])];
  return sharers.some(({ name }) => limiterOf(name) === queue) ? refuse('hasSharers') : null;
}

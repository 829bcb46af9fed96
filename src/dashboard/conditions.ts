/*
 * The dashboard does not just call a task "pending". It shows the task's *condition*, which says
 * what the task is waiting for, such as `backlog` or `delayed` (model/tasks/condition.ts). This
 * file translates between those conditions and the states and pending reasons of the API.
 */
import type { PendingReason } from '../model/queue.ts';
import { type Condition, listReasons, REASON_NAMES } from '../model/tasks/condition.ts';
import type { QueueSummary } from '../protocol/schemas/overview.ts';

/** The filter that lists the tasks in a condition: its reason if it has only one, or else `state`. */
export function toListFilter(condition: Condition): {
  state: string;
  pendingReason?: PendingReason;
} {
  if (condition === 'blocked') return { state: 'pending', pendingReason: 'dependency' };
  if (condition === 'suspended') return { state: 'pending', pendingReason: 'suspended' };
  return { state: condition };
}

/** For example `delayed: not due yet`, or only the condition if it has no other reason. */
export function formatReason(reason: PendingReason): string {
  const { condition, text } = REASON_NAMES[reason];
  if (reason === 'backoff') return `retrying or postponed: ${text}`;
  return listReasons(condition).length === 1 ? condition : `${condition}: ${text}`;
}

/** The pending tasks of all queues by condition. The overview's own fields group them differently. */
export const countConditions = ({
  pending,
  delayed,
  retrying = { total: 0, backoff: 0 },
}: QueueSummary): Record<Condition, number> => ({
  backlog: pending.backlog + pending.paused,
  retrying: retrying.total,
  // A backoff after a failure already counts as retrying, so only postponements remain here.
  delayed: delayed.scheduled + delayed.backoff - retrying.backoff,
  suspended: delayed.suspended,
  blocked: pending.blocked,
});

/**
 * Removes "Pending." from the beginning of an explanation. The page already shows the task's
 * condition, such as `delayed`, and a second name for the same state would be confusing.
 */
export const omitState = (summary: string): string => summary.replace(/^Pending\. /, '');

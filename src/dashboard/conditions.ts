/*
 * The dashboard does not just call a task "pending". It shows the task's *condition*, which says
 * what the task is waiting for, such as `backlog` or `delayed` (model/task-condition.ts). This file
 * translates between those conditions and the states and pending reasons of the API.
 */
import type { PendingReason } from '../model/queue.js';
import {
  type Condition,
  listReasons,
  type PendingCondition,
  type PendingFilter,
  REASON_NAMES,
} from '../model/task-condition.js';
import type { QueueSummary } from '../protocol/schemas/overview.js';

/** The `pendingReason` that lists the tasks in a condition. */
export const toPendingFilter = (condition: PendingCondition): PendingFilter =>
  condition === 'blocked' ? 'dependency' : condition;

/**
 * The filter that lists the tasks in a condition. `delayed` is passed as a state, because as a
 * pending reason it would also select retrying tasks.
 */
export const toListFilter = (
  condition: Condition,
): { state: string; pendingReason?: PendingFilter } =>
  condition === 'retrying' || condition === 'delayed'
    ? { state: condition }
    : { state: 'pending', pendingReason: toPendingFilter(condition) };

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

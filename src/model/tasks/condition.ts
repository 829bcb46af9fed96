/*
 * The names under which the dashboard and the CLI show a task that waits (docs/concepts.md).
 *
 * The API gives such a task the state `pending`, and one of nine *pending reasons*. That is too
 * much detail for a table, so users see a *condition*, which stands for one or more reasons. For
 * example, a task with the reason `capacity` or `limit` is shown as `backlog`.
 *
 * One condition, `retrying`, does not follow from the reason. A task is retrying from a failure
 * until its next try, even if the task is running while only one of its steps waits. So a task can
 * be in two conditions. If its retry is due but no node has room, the task is shown as `retrying`,
 * and is listed and counted under both `retrying` and `backlog`.
 */

import type { PendingReason } from '../queue.ts';

export const CONDITIONS = ['backlog', 'retrying', 'delayed', 'suspended', 'blocked'] as const;
export type Condition = (typeof CONDITIONS)[number];

export const isCondition = (name: string | undefined): name is Condition =>
  CONDITIONS.includes(name as Condition);

/** The conditions that follow from a pending reason, which are all but `retrying`. */
export const PENDING_CONDITIONS = ['backlog', 'delayed', 'suspended', 'blocked'] as const;
export type PendingCondition = (typeof PENDING_CONDITIONS)[number];

interface ReasonName {
  readonly condition: PendingCondition;
  /** The reason in words, which are shown after the condition. */
  readonly text: string;
}

export const REASON_NAMES: Readonly<Record<PendingReason, ReasonName>> = {
  capacity: { condition: 'backlog', text: 'no node has room' },
  limit: { condition: 'backlog', text: 'held by a limit' },
  paused: { condition: 'backlog', text: 'its queue is paused' },
  nodeSlowed: { condition: 'backlog', text: 'a node with room is slowed' },
  noSuchNode: { condition: 'backlog', text: 'no node can run it' },
  scheduled: { condition: 'delayed', text: 'not due yet' },
  backoff: { condition: 'delayed', text: 'before another attempt' },
  suspended: { condition: 'suspended', text: 'its handler sleeps or waits' },
  dependency: { condition: 'blocked', text: 'waits for another task' },
};

const conditionOf = (reason: PendingReason): PendingCondition => REASON_NAMES[reason].condition;

export function listReasons(condition: PendingCondition): PendingReason[] {
  const reasons = Object.keys(REASON_NAMES) as PendingReason[];
  return reasons.filter((reason) => conditionOf(reason) === condition);
}

// Showing tasks and queues.

interface ShownTask {
  readonly state: string;
  readonly kind?: string;
  readonly pendingReason?: PendingReason | null | undefined;
  readonly retrying?: unknown;
}

/** The word to show for a task: its condition if it has one, and otherwise its state. */
export function getCondition({ state, kind = 'job', pendingReason, retrying }: ShownTask): string {
  if (retrying) return 'retrying';
  // Queues count only jobs. Besides, a workflow stays pending while its members run.
  if (kind !== 'job') return state;
  return pendingReason == null ? state : conditionOf(pendingReason);
}

interface QueueCounts {
  readonly pendingReasons: Readonly<Record<PendingReason, number>>;
  readonly retrying?: number;
  /** Unlike the sum of the reasons, this count leaves out the backoffs of retrying tasks. */
  readonly delayed?: number;
}

/** The number of a queue's tasks that are in this condition. */
export function countCondition(queue: QueueCounts, condition: Condition): number {
  if (condition === 'retrying') return queue.retrying ?? 0;
  if (condition === 'delayed' && queue.delayed !== undefined) return queue.delayed;
  return listReasons(condition).reduce((sum, reason) => sum + queue.pendingReasons[reason], 0);
}

// Filtering lists.

/** Whether a task matches a filter such as `state=backlog`. Only a pending task has a `reason`. */
export function matchesCondition(
  condition: Condition,
  reason: PendingReason | null,
  isRetrying: boolean,
): boolean {
  if (condition === 'retrying') return isRetrying;
  if (reason === null) return false;

  // The backoff after a failure counts only as `retrying`, and not also as `delayed`.
  const isRetryBackoff = reason === 'backoff' && isRetrying;
  return !isRetryBackoff && conditionOf(reason) === condition;
}

import { PENDING_REASONS, type PendingReason } from './queue.js';

/*
 * The names under which the dashboard and the CLI show pending tasks (docs/concepts.md). The API
 * has the state `pending` and a pending reason instead. A task that waits for a retry is shown as
 * `retrying`, whatever its reason, and also if it is running while one of its steps waits.
 */

export const PENDING_CONDITIONS = ['backlog', 'delayed', 'suspended', 'blocked'] as const;
export type PendingCondition = (typeof PENDING_CONDITIONS)[number];

/** The condition of each pending reason, and the reason in words that can follow the condition. */
export const REASON_NAMES: {
  readonly [Reason in PendingReason]: {
    readonly condition: PendingCondition;
    readonly text: string;
  };
} = {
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

export const listReasons = (condition: PendingCondition): PendingReason[] =>
  (Object.keys(REASON_NAMES) as PendingReason[]).filter(
    (reason) => REASON_NAMES[reason].condition === condition,
  );

/** The names that a list accepts as a `state`, besides the states themselves. */
export const CONDITIONS = ['backlog', 'retrying', 'delayed', 'suspended', 'blocked'] as const;
export type Condition = (typeof CONDITIONS)[number];
export const isCondition = (name: string | undefined): name is Condition =>
  CONDITIONS.includes(name as Condition);

/**
 * Whether a task belongs in a list that is filtered by this condition. `reason` is null unless the
 * task is pending. A retrying task is never delayed, but it can also be in the backlog or
 * suspended.
 */
export function matchesCondition(
  condition: Condition,
  reason: PendingReason | null,
  isRetrying: boolean,
): boolean {
  if (condition === 'retrying') return isRetrying;
  if (reason === null || (reason === 'backoff' && isRetrying)) return false;
  return REASON_NAMES[reason].condition === condition;
}

/** The number of a queue's tasks in a condition. Managers before 0.7.0 do not count retrying tasks. */
export function countCondition(
  queue: {
    readonly pendingReasons: { readonly [Reason in PendingReason]: number };
    readonly retrying?: number;
    readonly delayed?: number;
  },
  condition: Condition,
): number {
  if (condition === 'retrying') return queue.retrying ?? 0;
  if (condition === 'delayed' && queue.delayed !== undefined) return queue.delayed;
  return listReasons(condition).reduce((sum, reason) => sum + queue.pendingReasons[reason], 0);
}

/**
 * The condition of a pending job, or otherwise the task's state. Other kinds of tasks just show
 * their state, because no queue counts them, and because a workflow stays pending while its tasks
 * run.
 */
export const getCondition = (task: {
  readonly state: string;
  readonly kind?: string;
  readonly pendingReason?: PendingReason | null | undefined;
  readonly retrying?: unknown;
}): string => {
  if (task.retrying) return 'retrying';
  return task.pendingReason == null || (task.kind ?? 'job') !== 'job'
    ? task.state
    : REASON_NAMES[task.pendingReason].condition;
};

/** The filters for pending tasks: a single reason, or a condition that covers several reasons. */
export const PENDING_FILTERS = ['backlog', 'delayed', 'retrying', ...PENDING_REASONS] as const;
export type PendingFilter = (typeof PENDING_FILTERS)[number];

export const matchesPendingFilter = (
  filter: PendingFilter,
  reason: PendingReason,
  isRetrying = false,
): boolean =>
  filter === 'retrying'
    ? isRetrying
    : filter === reason || filter === REASON_NAMES[reason].condition;

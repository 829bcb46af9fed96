/*
 * A *prefetched* task is sent to a worker whose slots are all busy, so that the task can start as
 * soon as a slot is free. This file has what managers and workers share. scheduler/prefetch.ts
 * explains the whole mechanism, and docs/decisions/tasks.md#prefetching has the reasons.
 */

/** The feature that a worker declares if it accepts prefetched tasks. */
export const PREFETCH_FEATURE = 'prefetch';

/** How many tasks a node may have beyond its slots. */
export const MAX_PREFETCHED_TASKS = 16;

/** A worker hands back a prefetched task that has not started within this time. */
export const MAX_PREFETCH_WAIT_MS = 100;

/** The error of an attempt that its worker has handed back. */
export const HANDED_BACK = 'it was prefetched, and its worker handed it back before it started';

/** How long the recent successful attempts of a handler have occupied a worker's slot. */
export interface RunTime {
  readonly handler: string;
  readonly ms: number;
}

/**
 * - waiting: The current attempt was prefetched, and its start has not been reported.
 * - lost: The prefetched attempt was lost while waiting, so the first of the task's `lostAttempts`
 *   does not count.
 */
export type PrefetchState = 'waiting' | 'lost';

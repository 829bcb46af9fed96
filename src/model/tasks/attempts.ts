/*
 * Questions about the attempts of a task: whether an attempt must stop, whether it counts towards
 * `maxAttempts`, and whether another attempt may follow (docs/guides/attempts.md).
 *
 * Some outcomes are *free*, which means that they use up no attempt. For example, a handler that is
 * suspended during attempt 2 will later continue as attempt 2. The task's list `attempts` then has
 * two entries for that attempt, which are called its *runs*.
 */

import { hasUndoBegun } from '../steps/undo.ts';
import type { Attempt, AttemptOutcome, Task } from '../task.ts';
import { isJob } from './kind.ts';
import type { Preemption } from './preemption.ts';

/** Why the cluster asks a worker to stop an attempt. The attempt counts until it is reported. */
export type StopCause = 'cancelled' | 'deadline' | 'drain' | 'preempted' | 'timeout';

/** Why the current attempt must stop, or null if it may run on. */
export function getStopCause({ status }: Task): StopCause | null {
  const { cancelRequested, undoReason, deadlineMissed, evicted, stuckAt, preemption, epoch } =
    status;
  const isUndoingWork = undoReason !== null;
  // A handler that is undoing its work after the cancel must be allowed to finish that.
  if (cancelRequested && !isUndoingWork) return 'cancelled';
  if (deadlineMissed) return 'deadline';
  // An epoch identifies an attempt. `preemption` may be left over from an earlier attempt.
  if (evicted) return preemption?.epoch === epoch ? 'preempted' : 'drain';
  const isMarkedStuck = stuckAt > 0;
  return isMarkedStuck ? 'timeout' : null;
}

/** The preemption that is stopping the current attempt, or null. */
export const getOpenPreemption = ({ status }: Task): Preemption | null =>
  status.evicted && status.preemption?.epoch === status.epoch ? status.preemption : null;

/** The number of the task's last possible attempt. Each lost attempt adds one, and so does an undoing. */
export const attemptLimit = (task: Task): number =>
  task.options.maxAttempts + task.status.lostAttempts + (hasUndoBegun(task) ? 1 : 0);

/** The 3 in "attempt 2 of 3". The extra attempt of an undoing is shown only once it is used. */
export function getShownLimit(
  task: Task | Readonly<Record<'maxAttempts' | 'lostAttempts' | 'attempt', number>>,
): number {
  const { maxAttempts } = 'status' in task ? task.options : task;
  const { lostAttempts, attempt } = 'status' in task ? task.status : task;
  return Math.max(maxAttempts + lostAttempts, attempt);
}

/**
 * A bit of `explicitMask`. It is set if the task itself specifies `maxAttempts: 1` and also allows
 * lost attempts. Without this bit, a task with `maxAttempts: 1` runs at most once.
 */
export const EXPLICIT_LOST_ATTEMPTS = 1 << 29;

/** Whether the task may start again after a loss or a shutdown has interrupted it. */
export const mayRunAgain = ({ options }: Pick<Task, 'options'>): boolean =>
  options.maxAttempts > 1 || (options.explicitMask & EXPLICIT_LOST_ATTEMPTS) !== 0;

/** Whether the task must not start again by itself once its code may have run. */
export const isAtMostOnce = (task: Task): boolean => !mayRunAgain(task) && isJob(task.options);

/**
 * Counts the unfinished tasks in a backup that may run at most once. A restore cannot know whether
 * those tasks ran after the backup was made.
 */
export interface AtMostOnceCounts {
  pending: number;
  /** Includes the tasks that were only assigned. */
  running: number;
}

/** Part of the reason of every attempt that a restore has ended. */
export const RESTORE_REASON = 'restored from a backup';

/**
 * Returns how many lost attempts count towards `maxLostAttempts`. The count starts again whenever
 * the handler finishes a new step. A prefetched attempt that was lost while it may still have been
 * waiting for a slot never counts. Only the first attempt of a task can be prefetched.
 */
export function countLosses({ status }: Pick<Task, 'status'>): number {
  const lostBeforeLastStep = status.history?.lostBefore ?? 0;
  const lostWhilePrefetched = status.prefetch === 'lost' ? 1 : 0;
  // Both numbers count from the first attempt, so the larger number includes the smaller.
  return status.lostAttempts - Math.max(lostBeforeLastStep, lostWhilePrefetched);
}

/**
 * Whether the attempt has begun to run. That is possible even without `startedAt`, because a worker
 * reports only the outcome of a short attempt.
 */
export function hasBegun({ startedAt, outcome }: Pick<Attempt, 'startedAt' | 'outcome'>): boolean {
  if (outcome === 'rejected') return false;
  const outcomeImpliesStart = outcome !== null && outcome !== 'lost' && outcome !== 'released';
  return startedAt !== null || outcomeImpliesStart;
}

/**
 * Whether a handler has stored work from which it would continue, even from before a manual retry.
 */
export const hasHistory = ({ status }: Pick<Task, 'status'>): boolean =>
  status.history !== null && status.history.length > 0;

/** Whether an attempt with this outcome is not counted at all. */
export const isFree = (outcome: AttemptOutcome | null): boolean =>
  outcome === 'released' ||
  outcome === 'postponed' ||
  outcome === 'suspended' ||
  outcome === 'rejected';

/** Whether an attempt with this outcome went wrong. Postponing or suspending is no failure. */
export const isFailure = (outcome: string | null): boolean =>
  outcome === 'failed' || outcome === 'timedOut' || outcome === 'lost' || outcome === 'rejected';

/**
 * How an attempt, or one try of a step, has ended. The first failure of a task or step has its own
 * value, because repeated failures say nothing new about that task or step.
 */
export type TryOutcome = 'succeeded' | 'failedFirst' | 'failedAgain';

/**
 * Whether the task is pending because its last attempt has failed. A manual retry starts afresh.
 */
export function awaitsRetry({ status }: Task): boolean {
  const { state, attempts, retriedAt, closing } = status;
  if (state !== 'pending' || attempts.length === 0 || closing !== null) return false;
  const { outcome, finishedAt } = attempts[attempts.length - 1] as Attempt;
  const wasRetriedByHandSince = retriedAt !== 0 && retriedAt >= (finishedAt ?? 0);
  return isFailure(outcome) && !wasRetriedByHandSince;
}

/** The name under which a RetryAfterError is stored among the `errors` of an attempt. */
export const RETRY_AFTER_ERROR = 'RetryAfterError';

export const hasRetryAfter = ({ errors }: Pick<Attempt, 'errors'>): boolean =>
  errors.some(({ name }) => name === RETRY_AFTER_ERROR);

/**
 * Whether the handler threw a RetryAfterError in its latest run that was not interrupted, so that
 * the item of a batched handler should return to a batch.
 *
 * A refused single call is postponed, and that returns the item to a batch only once in an attempt.
 * Otherwise a batch with a bad item could use up the receiver's limit again and again.
 */
export function followsRetryAfter({ status }: Task): boolean {
  const [latest, earlier] = status.attempts
    .filter(
      ({ outcome }) => outcome === 'failed' || outcome === 'timedOut' || outcome === 'postponed',
    )
    .reverse();
  const wasPostponedTwice = latest?.outcome === 'postponed' && earlier?.outcome === 'postponed';
  return latest !== undefined && hasRetryAfter(latest) && !wasPostponedTwice;
}

/** A task keeps at most this many runs in `attempts`. */
export const MAX_RETAINED_ATTEMPTS = 10;

/**
 * An entry of a task's `attempts` is one run. After a free outcome, the same attempt runs again.
 */
type AttemptRun = Pick<Attempt, 'attempt' | 'outcome'> & { readonly assignedAt: number };

interface WithRuns<Run> {
  readonly attempts: readonly Run[];
  /** When the task was last retried by hand, or 0. The numbers of attempts start again then. */
  readonly retriedAt: number;
}

/**
 * The attempt number to show to users. Between two runs of the same attempt, for example while the
 * task is suspended, the task's own `attempt` field is one less than this number.
 */
export function getShownAttempt(task: WithRuns<AttemptRun> & { readonly attempt: number }): number {
  const last = task.attempts.at(-1);
  const isBetweenRuns =
    last !== undefined && last.assignedAt >= task.retriedAt && isFree(last.outcome);
  return isBetweenRuns ? last.attempt : task.attempt;
}

/** The runs of each attempt, oldest first. */
export function groupRuns<Run extends AttemptRun>({ attempts, retriedAt }: WithRuns<Run>): Run[][] {
  const groups: Run[][] = [];

  const continues = (before: Run, run: Run): boolean => {
    const wasRetriedBetween = before.assignedAt < retriedAt && retriedAt <= run.assignedAt;
    return isFree(before.outcome) && before.attempt === run.attempt && !wasRetriedBetween;
  };

  for (const run of attempts) {
    const group = groups.at(-1);
    if (group !== undefined && continues(group.at(-1) as Run, run)) group.push(run);
    else groups.push([run]);
  }
  return groups;
}

export const MAX_POSTPONE_MS = 365 * 86_400_000;

/**
 * A wait of `delay` milliseconds. With `queue` or `group`, the task's whole queue or group waits.
 * Otherwise only the task waits.
 */
export interface Postponement {
  readonly delay: number;
  readonly queue: boolean;
  readonly group?: boolean;
}

/** What a worker can add to an outcome, about the next attempt. */
export interface RetryHints {
  /** With `failed` or `released`: the task's code never ran, and another node may accept it. */
  readonly rejected?: boolean;
  /** With `released`, or with `failed` in place of the backoff. */
  readonly postpone?: Postponement;
  /**
   * Only for an exclusive attempt that has not succeeded. `expired` means that the attempt was
   * stopped because its lease could not be renewed, and counts as lost. `held` means that its code
   * may keep running until the lease ends.
   */
  readonly lease?: 'expired' | 'held';
}

/** Extracts from a report the one hint that applies, or returns null if the report has no hint. */
export function pickHints({ rejected, postpone, lease }: RetryHints): RetryHints | null {
  if (lease !== undefined) return { lease };
  if (postpone === undefined) return rejected === true ? { rejected } : null;
  const { delay, queue, group } = postpone;
  return { postpone: { delay, queue, ...(group === true && { group }) } };
}

/**
 * The progress message of an item that has been stopped while the call of its batch goes on.
 * Managers recognise this text, so it must stay the same in later releases.
 */
export const STOPPED_IN_BATCH = 'stopped while its batch was still running';
/** Like STOPPED_IN_BATCH, for an item whose timeout has started again with the call of its batch. */
export const LATE_CALL_IN_BATCH = 'its timeout counts from the call of its batch';

/**
 * Whether users should be told that a task is stuck. A stopped item of a long batch gets a
 * `stuckAt` too, so that the scheduler does not count on the item's slot, but nothing is wrong with
 * that item.
 */
export const isStuck = ({ status }: Task): boolean =>
  status.stuckAt > 0 && status.progress?.message !== STOPPED_IN_BATCH;

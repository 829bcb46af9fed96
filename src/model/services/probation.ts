/*
 * Decides whether the new version of a worker service is broken. Suppose that v2 of a mailer throws
 * on every job, and that its first worker has just registered beside the workers of v1:
 *
 * 1. The two versions share the jobs. Those that fail on v2 are retried on v1.
 * 2. Each first attempt that succeeds on v1 shows that the job's surroundings work, and so allows
 *    one failure on v2 to count as a *strike*. In an outage, v1 fails too, and there is no strike.
 * 3. A good version can fail while it connects or fills a cache. So the strikes of a *warm-up*,
 *    which begins with the first failure, only make the rollout wait.
 * 4. Six further strikes without a success fail the rollout. Three successes without a strike would
 *    have passed the handler instead. Later failures do not undo a pass.
 *
 * A handler that throws after a sleep reaches that sleep every time. So a handler has two *tallies*,
 * one for new tasks and one for tasks that have woken from a wait, and each is judged by itself.
 *
 * A `stepMismatch` is no matter of chance, and is never a strike. If the task then continues on v1,
 * the mismatch is *confirmed*. Two such tasks fail the rollout, even after a pass.
 *
 * Tests and comments cite the rules by number. A run *succeeds* if it completes or reaches a wait.
 * It *fails* if the handler or a step throws or times out. Workers of other services are ignored,
 * and a rollback is not judged.
 *
 * [1] The versions share the tasks of each handler at random, and the new version gets the first
 *     task. Tasks that have woken from a wait are judged separately from new tasks.
 * [2] A failure on the new version is a *strike* if the latest task on the old version has
 *     succeeded at its first attempt. Retries there are ignored. Each such success allows one
 *     strike, and up to three can be saved. A `RetryAfterError` is no failure.
 * [3] Three successes since the latest strike pass the handler. Six strikes since the new version's
 *     latest success fail the rollout. Strikes within `update.warmUp` (30 s by default) of the
 *     first failure do not count towards the six. Until the first result, and after a
 *     `stepMismatch`, a woken task counts as a success only if it began on the old version. A
 *     `stepMismatch` is no strike. Two tasks that mismatch on the new version, and then continue on
 *     the old version, fail the rollout, even after a pass. After a pass, workflows from before the
 *     rollout prefer the new version, to reveal mismatches.
 * [4] After a failure, the new version gets one task of the handler at a time while the rollout
 *     waits. Each failure also pauses those tasks, for 5 s during the warm-up and for 1 s later.
 * [5] Retries go to the new version until the handler has failed there, and then to the old
 *     version. A failing step moves in the same direction after its second try, or before its last.
 *     A task with `maxAttempts: 1` stays on the old version for `warmUp` after the first new worker
 *     has registered, and while the rollout waits. No task gets an additional attempt, but a
 *     `stepMismatch` or a rejected input does not use one up.
 * [6] An old version that has failed three tasks and completed none is broken. Retries and tasks
 *     with one attempt then go to the new version, and the rollout does not wait.
 * [7] Once the new version has had a task, no old instance stops until that handler has succeeded
 *     there. After a strike, the handler must pass. If no result comes, the rollout continues
 *     `warmUp` after the first new worker has registered. After failures, it continues 60 s after
 *     the first failure or the latest strike or mismatch, and at the latest 270 s after the
 *     warm-up. `apply` then warns about any strike. A task that mismatches on both versions ends
 *     the wait for its mismatch. These waits do not count towards `progressDeadline`.
 * [8] A version that has failed or was superseded gets no retry, no task with one attempt, and no
 *     task of a handler that has failed there, unless that handler has passed.
 *
 * A task waits for the old version only while an old worker could run it, and it delays the tasks
 * behind it while the old workers are full. If the new workers are full, their tasks go to the old
 * version.
 *
 * This file has the record and all rules about evidence. cluster/commands/services/probation.ts
 * feeds the record, and cluster/queries/services/probation.ts derives from the record where a task
 * may run. Reasons: docs/decisions/services.md#probation.
 */

import type { Epoch, TaskId } from '../ids.ts';
import type { ClusterTime } from '../time.ts';

export const SUCCESSES_TO_PASS = 3;
export const STRIKES_TO_FAIL = 6;
const MISMATCHES_TO_FAIL = 2;
const MAX_SAVED_STRIKES = 3;
const FAILURES_OF_BROKEN_OLD = 3;
/** How long the new version gets no task after a failure, in its warm-up and afterwards. */
const WARM_UP_PAUSE_MS = 5000;
const PAUSE_MS = 1000;
/** How long a rollout waits after the first failure, and after each strike or mismatch. */
const WAIT_MS = 60_000;
/** All waits for a handler end this long after its warm-up. */
const MAX_WAIT_MS = 270_000;
const MAX_ERROR_CHARS = 500;

/** A step moves to the other version after this many failed tries, or before its last try. */
export const MAX_STEP_TRIES_ON_PROBATION = 2;
/** The code of the error with which a worker leaves the next try of a step to the other version. */
export const STEP_MOVED = 'stepMoved';

/** What users read about a handler in each state. The most urgent state comes first. */
export const HANDLER_STATE_TEXTS = {
  failed: 'failed',
  comparing: 'being compared',
  inconclusive: 'had errors, and no verdict',
  working: 'worked, but had too few tasks to pass',
  passed: 'passed',
  untried: 'not tried',
};
export type HandlerState = keyof typeof HANDLER_STATE_TEXTS;
export const HANDLER_STATES = Object.keys(HANDLER_STATE_TEXTS) as HandlerState[];

type Run = { readonly taskId: TaskId; readonly epoch: Epoch };

export interface TaskFailure {
  readonly taskId: TaskId;
  /** Only a token that covers this queue may see the task's id and error. */
  readonly queue: string;
  readonly error: string;
}

/** Says to which tally a task belongs. */
export interface TallyKey {
  readonly handler: string;
  readonly isWoken: boolean;
}

const NEW_TALLY = {
  /** Whether the new version has had a task. */
  hasStarted: false,
  /** The successes on the new version since the latest strike. */
  successes: 0,
  /** The strikes since the latest success on the new version, without those of the warm-up. */
  strikes: 0,
  /** Whether there has been any strike, even in the warm-up, or a confirmed mismatch. */
  hasHadStrike: false,
  /** True before the first result and after a `stepMismatch`: the versions may be incompatible. */
  mayBeIncompatible: true,
  /** Set by the first failure. If a later `apply` could move this time, it could cut the wait short. */
  warmUpEndsAt: null as ClusterTime | null,
  latestFailure: null as TaskFailure | null,
  pausedUntil: 0 as ClusterTime,
  /** The latest run that the new version has got while it gets only one task at a time. */
  soleRun: null as Run | null,
  /** Until when the old instances must keep running. The time may have passed. */
  waitsUntil: 0 as ClusterTime,

  /** How many strikes the latest successes of the old version still allow. */
  allowedStrikes: 0,
  /** How many first attempts have failed on the old version, or null once it has had a success. */
  oldFailures: 0 as number | null,
};

export interface Tally extends TallyKey, Readonly<typeof NEW_TALLY> {
  /** Until when the old instances must keep running because of a mismatch. No success ends this wait. */
  readonly mismatchWaitsUntil?: ClusterTime;
  /** The tasks whose mismatch is confirmed, including those that other tallies had confirmed before. */
  readonly mismatchedIds?: readonly TaskId[];
}

/** What is known about a version. It stays until a worker of a later version registers. */
export interface Probation {
  readonly version: number;
  /** When the first worker of the version registered, and whether an old worker ran at that time. */
  readonly startedAt: ClusterTime;
  readonly hadOldWorker: boolean;
  readonly tallies: readonly Tally[];
}

export const hasKey = (tally: TallyKey, { handler, isWoken }: TallyKey): boolean =>
  tally.handler === handler && tally.isWoken === isWoken;

export const getTally = ({ tallies }: Probation, key: TallyKey): Tally =>
  tallies.find((tally) => hasKey(tally, key)) ?? { ...key, ...NEW_TALLY };

export const hasPassed = ({ successes }: Tally): boolean => successes >= SUCCESSES_TO_PASS;

export const isIncompatible = ({ mismatchedIds = [] }: Tally): boolean =>
  mismatchedIds.length >= MISMATCHES_TO_FAIL;

export const isRefused = (tally: Tally): boolean =>
  tally.strikes >= STRIKES_TO_FAIL || isIncompatible(tally);

export const hasFailedOnNew = ({ latestFailure }: Tally): boolean => latestFailure !== null;

export const isOldBroken = ({ oldFailures }: Tally): boolean =>
  oldFailures !== null && oldFailures >= FAILURES_OF_BROKEN_OLD;

/** Until when the rollout waits for this tally. The time may have passed. */
export const getWaitEnd = (tally: Tally): ClusterTime =>
  isOldBroken(tally) ? 0 : Math.max(tally.waitsUntil, tally.mismatchWaitsUntil ?? 0);

/** Until when the rollout stops no old instance. The time may have passed. */
export const getLatestWaitEnd = ({ tallies }: Probation): ClusterTime =>
  Math.max(0, ...tallies.map(getWaitEnd));

/** Whether the new version gets only one task at a time. */
export const isLimited = (tally: Tally, nowMs: ClusterTime): boolean =>
  hasFailedOnNew(tally) && nowMs < getWaitEnd(tally);

/** The circumstances in which a task starts or ends on the new version. */
export interface Moment {
  readonly nowMs: ClusterTime;
  /** When the probation began. */
  readonly startedAt: ClusterTime;
  readonly warmUpMs: number;
  /** Without an old worker that could run the task, there is neither a strike nor a wait. */
  readonly hasOldWorker: boolean;
}

/** Returns `tally` if the start changes nothing. */
export function withStartOnNew(tally: Tally, run: Run, moment: Moment): Tally {
  const { nowMs, startedAt, warmUpMs, hasOldWorker } = moment;
  if (isLimited(tally, nowMs)) return { ...tally, soleRun: run };
  if (tally.hasStarted) return tally;
  return { ...tally, hasStarted: true, waitsUntil: hasOldWorker ? startedAt + warmUpMs : 0 };
}

export function withSuccessOnNew(tally: Tally, nowMs: ClusterTime): Tally {
  const successes = tally.successes + 1;
  const counted = { ...tally, successes, strikes: 0, mayBeIncompatible: false };
  const endsWait = !tally.hasHadStrike || hasPassed(counted);
  return endsWait ? { ...counted, waitsUntil: Math.min(tally.waitsUntil, nowMs) } : counted;
}

const shorten = (failure: TaskFailure): TaskFailure => ({
  ...failure,
  error: failure.error.slice(0, MAX_ERROR_CHARS),
});

/** `isMismatch` is true only without the rule `confirmedMismatches`. No warm-up explains a mismatch. */
export function withFailureOnNew(
  tally: Tally,
  failure: TaskFailure,
  isMismatch: boolean,
  { nowMs, warmUpMs, hasOldWorker }: Moment,
): Tally {
  const warmUpEndsAt = tally.warmUpEndsAt ?? nowMs + warmUpMs;
  const mayBeCold = nowMs < warmUpEndsAt && !isMismatch;
  const failed = {
    ...tally,
    warmUpEndsAt,
    mayBeIncompatible: isMismatch,
    latestFailure: shorten(failure),
    pausedUntil: nowMs + (mayBeCold ? WARM_UP_PAUSE_MS : PAUSE_MS),
  };
  if (!hasOldWorker) return failed;

  const waitsUntil = Math.min(nowMs + WAIT_MS, warmUpEndsAt + MAX_WAIT_MS);
  if (tally.allowedStrikes === 0) {
    const isFirstResult = tally.warmUpEndsAt === null && tally.successes === 0;
    return isFirstResult ? { ...failed, waitsUntil } : failed;
  }

  return {
    ...failed,
    waitsUntil,
    successes: 0,
    strikes: tally.strikes + (mayBeCold ? 0 : 1),
    hasHadStrike: true,
    allowedStrikes: tally.allowedStrikes - 1,
  };
}

/** Returns `tally` if the success changes nothing, so that a backlog causes few writes. */
export function withSuccessOnOld(tally: Tally, isFirstTry: () => boolean): Tally {
  const allowsStrike = tally.allowedStrikes < MAX_SAVED_STRIKES && isFirstTry();
  if (!allowsStrike && tally.oldFailures === null) return tally;

  const allowedStrikes = tally.allowedStrikes + (allowsStrike ? 1 : 0);
  return { ...tally, allowedStrikes, oldFailures: null };
}

/** A first attempt has failed on the old version. Returns `tally` if that changes nothing. */
export function withFailureOnOld(tally: Tally): Tally {
  const { oldFailures, allowedStrikes } = tally;
  if (oldFailures === null) return allowedStrikes === 0 ? tally : { ...tally, allowedStrikes: 0 };
  return isOldBroken(tally) ? tally : { ...tally, oldFailures: oldFailures + 1 };
}

/** The rollout waits, so that an old worker is still there to try the task. */
export function withMismatchOnNew(tally: Tally, failure: TaskFailure, moment: Moment): Tally {
  const { nowMs, startedAt, warmUpMs, hasOldWorker } = moment;
  const failed = { ...tally, mayBeIncompatible: true, latestFailure: shorten(failure) };
  const mismatchWaitsUntil = Math.min(nowMs + WAIT_MS, startedAt + warmUpMs + MAX_WAIT_MS);
  return hasOldWorker ? { ...failed, mismatchWaitsUntil } : failed;
}

/** A task that mismatches on both versions, such as a workflow of an abandoned release, proves nothing. */
export const withMismatchOnBoth = (tally: Tally): Tally =>
  tally.mismatchedIds === undefined ? { ...tally, mismatchWaitsUntil: 0 } : tally;

export function withConfirmedMismatch(
  tally: Tally,
  failure: TaskFailure,
  { tallies }: Probation,
): Tally {
  const earlierIds = tallies.flatMap(({ mismatchedIds = [] }) => mismatchedIds);
  if (earlierIds.includes(failure.taskId)) return tally;

  const mismatchedIds = [...earlierIds, failure.taskId];
  return { ...tally, mismatchedIds, hasHadStrike: true, latestFailure: shorten(failure) };
}

/** Why the rollout must fail, or null. The reason continues the words "There was". */
export function findVerdict({ version, tallies }: Probation) {
  const tally = tallies.find(isRefused);
  if (!tally?.latestFailure) return null;

  const { taskId, queue, error } = tally.latestFailure;
  const reason = `an error in the handler ${tally.handler}, whose tasks kept failing on version ${version} (such as ${taskId}) while the old version worked: ${error}`;
  return { reason, queue };
}

/*
 * Decides whether the new version of a worker service is broken. Suppose that v2 of a mailer throws
 * on every job, and that its first worker has just registered beside the workers of v1:
 *
 * 1. A few tasks at a time are sent to v2 as *trials*. One success there would end the probation.
 * 2. The first failure opens a *comparison*, which keeps the old workers running for a while.
 * 3. A trial that fails twice moves to v1. A success there counts against v2, and a failure there
 *    shows only that the input is bad or that something else is down.
 * 4. A good version can fail too while it connects or fills a cache. So the comparison begins with
 *    a *warm-up*, during which there is no verdict. No further task may come, so the latest trial
 *    saves its retry for the end of the warm-up.
 * 5. If trials still fail on v2 afterwards, and succeed on v1, `findVerdict` fails the rollout.
 *
 * A handler that sleeps for a day cannot succeed during a rollout. So each comparison is about one
 * *part* of a handler, such as a step, and ends as soon as that part has worked on v2.
 *
 * This file has the record and all rules about evidence. cluster/commands/probation.ts feeds the
 * record, and cluster/queries/probation.ts derives from the record where a task may run.
 * Rules: docs/reference/probation-rules.md. Reasons: docs/decisions/probation.md.
 */

import { type TaskId, taskId as toTaskId } from './ids.js';
import type { ClusterTime } from './time.js';

/** A handler can have this many trials that are new tasks, and as many that continue a history. */
export const MAX_TRIALS = 3;
/** How long a rollout waits for the next result of a trial. New workers get only trials meanwhile. */
export const MAX_PROBATION_WAIT_MS = 30_000;
/** A slow job needs three results: its retry, its run on the old version, and another trial. */
const MAX_COMPARISON_MS = 3 * MAX_PROBATION_WAIT_MS;
/** How long after its first failure a new version may still be starting up. */
export const WARM_UP_MS = 30_000;
/** The time between trials that can only show whether the warm-up is over. */
const TRIAL_PAUSE_MS = 5000;
/** The first failure after the warm-up may be a bad input. Showing that takes about this long. */
const SECOND_OPINION_MS = 10_000;
/** A step moves to the old version after this many failed tries, or before its last try. */
export const MAX_STEP_TRIES_ON_PROBATION = 2;
/** The code of the error with which a worker leaves the next try of a step to the old version. */
export const STEP_MOVED = 'stepMoved';

/** No rollout fails before this many trials have succeeded on the old version. */
const MIN_COMPARED = 3;
/** With this many confirmations, a verdict need not wait for the end of the comparison. */
const MIN_CONFIRMED = 5;
/** These two limits bound the record. Step names can be computed, so a handler may have many. */
const MAX_COMPARISONS = 8;
const MAX_ERROR_CHARS = 500;
/** Further queues are stored as `*`, which only an unlimited token covers. */
const MAX_QUEUES = 64;

/** `handler` is the code outside any step, and `replay` is continuing an older version's history. */
export type HandlerPart = 'handler' | 'replay' | `step '${string}'`;
export const isStepPart = (part?: HandlerPart | null): part is `step '${string}'` =>
  part?.startsWith('step') === true;

/**
 * - untried: No task has succeeded or failed on the new version.
 * - comparing: Tasks have failed there, and the rollout waits to see how the old version does.
 * - inconclusive: Tasks have failed there, but they failed on the old version too, or were too few.
 * - notCompared: No task has succeeded there, and no old worker ran beside the new version.
 */
export const HANDLER_STATES = [
  'untried',
  'passed',
  'comparing',
  'failed',
  'inconclusive',
  'notCompared',
] as const;

export interface Trial {
  readonly taskId: TaskId;
  /** Whether the task already had a history when the trial began. */
  readonly isResumed: boolean;
  readonly startedAt: ClusterTime;
  /** What has failed on the new version, or null. */
  readonly failedPart: HandlerPart | null;
}

export interface Comparison {
  readonly part: HandlerPart;
  /** Whether the part has worked on the new version after all. That is final. */
  readonly hasPassed: boolean;
  /** The latest error on the new version. */
  readonly error: string;
  /** How far the failing tasks have come, as the greatest number of entries in their histories. */
  readonly historyLength: number;
  readonly firstFailedAt: ClusterTime;
  readonly lastFailedAt: ClusterTime;
  /** Missing if the comparison was opened before cluster version 8, and so has no warm-up. */
  readonly warmUpEndsAt?: ClusterTime;
  /** The first few trials that have succeeded on the old version. */
  readonly taskIds: readonly TaskId[];
  /** When the first of those trials succeeded, or null. */
  readonly oldWorkedAt: ClusterTime | null;
  /**
   * How many such trials began after `oldWorkedAt` and after the warm-up. Neither the end of an
   * outage nor a cold process can explain those trials.
   */
  readonly confirmations: number;
  readonly hasFailedOnOld: boolean;
  /**
   * Whether any other task has got through the part at its first try on the old version, or null
   * if no task has tried. Code that always needs a third try would otherwise look like a broken
   * version, because the old version gets the third try of every trial.
   */
  readonly worksAtFirstTry: boolean | null;
}

export interface HandlerProbation {
  readonly handler: string;
  /** Whether a task has succeeded that ran only on the new version. */
  readonly hasPassed: boolean;
  /** Set once a task has failed for good on the old version, which may be the broken version. */
  readonly hasLostTaskOnOld?: true;
  /** May include tasks that have been cancelled since. */
  readonly trials: readonly Trial[];
  readonly comparisons: readonly Comparison[];
  /** The queues of the tasks that have failed. Only a token that covers them sees the details. */
  readonly queues?: readonly string[];
}

/** What is known about a version. It stays until a worker of a later version registers. */
export interface Probation {
  readonly version: number;
  /** When the first worker of the version registered, and whether an old worker ran at that time. */
  readonly startedAt: ClusterTime;
  readonly hadOldWorker: boolean;
  /** Only the handlers whose tasks have reached the version. */
  readonly handlers: readonly HandlerProbation[];
  /** The handlers of which the old version has completed a task during this probation. */
  readonly workingOnOld?: readonly string[];
}

export const getHandler = ({ handlers }: Probation, handler: string): HandlerProbation =>
  handlers.find((record) => record.handler === handler) ?? {
    handler,
    hasPassed: false,
    trials: [],
    comparisons: [],
  };

export const hasWorkedOnOld = ({ workingOnOld = [] }: Probation, handler: string): boolean =>
  workingOnOld.includes(handler);

export const findTrial = ({ trials }: HandlerProbation, id: TaskId): Trial | undefined =>
  trials.find(({ taskId }) => taskId === id);

export const withoutTrial = (record: HandlerProbation, id: TaskId): HandlerProbation => ({
  ...record,
  trials: record.trials.filter(({ taskId }) => taskId !== id),
});

const findComparison = ({ comparisons }: HandlerProbation, part: HandlerPart | null) =>
  comparisons.find((comparison) => comparison.part === part);

function withComparison(record: HandlerProbation, changed: Comparison): HandlerProbation {
  const others = record.comparisons.filter(({ part }) => part !== changed.part);
  if (others.length >= MAX_COMPARISONS) return record;
  return { ...record, comparisons: [...others, changed] };
}

export function withQueue(record: HandlerProbation, queue: string): HandlerProbation {
  const { queues = [] } = record;
  const added = queues.length < MAX_QUEUES ? queue : '*';
  const isKnown = queues.includes(queue) || queues.includes(added);
  return isKnown ? record : { ...record, queues: [...queues, added] };
}

/** The queues of the tasks that a verdict may name or quote. */
export function listVerdictQueues({ handlers }: Probation): string[] {
  const suspects = handlers.filter((record) =>
    listOpenComparisons(record).some(({ taskIds }) => taskIds.length > 0),
  );
  return [...new Set(suspects.flatMap(({ queues = [] }) => queues))];
}

/** A success says nothing about the histories of other tasks, so a replay never passes. */
export function hasPartPassed(record: HandlerProbation, part: HandlerPart): boolean {
  if (part === 'replay') return false;
  return record.hasPassed || findComparison(record, part)?.hasPassed === true;
}

export const listOpenComparisons = (record: HandlerProbation): Comparison[] =>
  record.comparisons.filter(({ part }) => !hasPartPassed(record, part));

/** Whether some part of the handler has failed on the new version, and has not worked there since. */
export const isFailingOnNew = (record: HandlerProbation): boolean =>
  listOpenComparisons(record).length > 0;

/** Whether every part that is failing on the new version, if any, only fails on the old version too. */
export const isOldVersionNoBetter = (record: HandlerProbation): boolean =>
  listOpenComparisons(record).every(
    ({ worksAtFirstTry, oldWorkedAt }) => worksAtFirstTry === false && oldWorkedAt === null,
  );

export const isOnProbation = (record: HandlerProbation): boolean =>
  !record.hasPassed || isFailingOnNew(record);

/**
 * The part to which a try of a step belongs. A name such as `charge-4711` occurs in only one task,
 * so steps that fail with the same error share a comparison.
 */
export function findStepPart(record: HandlerProbation, name: string, error?: string): HandlerPart {
  const own: HandlerPart = `step '${name}'`;
  if (error === undefined || findComparison(record, own) !== undefined) return own;

  const alike = listOpenComparisons(record).find(
    (open) => isStepPart(open.part) && toErrorKind(open.error) === toErrorKind(error),
  );
  return alike?.part ?? own;
}

/** The first line of an error, without the words that contain digits, which are probably ids. */
function toErrorKind(error: string): string {
  const [firstLine = ''] = error.slice(0, MAX_ERROR_CHARS).split('\n');
  return firstLine.replace(/\S+/g, (word) => (/\d/.test(word) ? '' : word));
}

/** Each result gives the comparison more time, unless nothing works on the old version either. */
export function getComparisonEnd(comparison: Comparison): ClusterTime {
  const { firstFailedAt, lastFailedAt, oldWorkedAt, hasFailedOnOld } = comparison;
  const isOutage = hasFailedOnOld && oldWorkedAt === null;
  const waitsSince = isOutage ? firstFailedAt : Math.max(lastFailedAt, oldWorkedAt ?? 0);
  return Math.min(waitsSince + MAX_PROBATION_WAIT_MS, firstFailedAt + MAX_COMPARISON_MS);
}

/** The progress deadline counts from this time, so that no wait for a trial can fail a rollout. */
export function getLatestWaitEnd({ startedAt, handlers }: Probation): ClusterTime {
  const ends = handlers.flatMap(({ comparisons }) => [
    startedAt + MAX_PROBATION_WAIT_MS,
    ...comparisons.map(({ firstFailedAt }) => firstFailedAt + MAX_COMPARISON_MS),
  ]);
  return Math.max(0, ...ends);
}

/** Whether the part looks broken, unless the new version is still warming up. */
const isSuspect = (comparison: Comparison): boolean =>
  comparison.warmUpEndsAt !== undefined &&
  comparison.taskIds.length >= MIN_COMPARED &&
  hasFailedSinceOldWorked(comparison);

/**
 * Until when the whole version is *suspect*. The time may have passed. Suppose that v2 lacks an API
 * key, and so fails both `mail` and `charge`. While the verdict on `mail` waits for the warm-up,
 * `charge` must not keep losing payments on v2 that cannot be retried.
 */
export function getSuspicionEnd({ handlers }: Probation): ClusterTime {
  const suspects = handlers.flatMap(listOpenComparisons).filter(isSuspect);
  return Math.max(0, ...suspects.map(getComparisonEnd));
}

/** Until when the new workers get only the trials of this handler. The time may have passed. */
export function getTrialLimitEnd(probation: Probation, record: HandlerProbation): ClusterTime {
  const ends = listOpenComparisons(record).map(getComparisonEnd);
  if (!record.hasPassed)
    ends.push(probation.startedAt + MAX_PROBATION_WAIT_MS, getSuspicionEnd(probation));
  return Math.max(0, ...ends);
}

/**
 * Until when the handler gets no further trial. The time may have passed. Each trial runs code that
 * is probably broken, so trials are spaced out while the verdict only waits for the warm-up to end.
 * If the old version has saved none of the failed trials, a suspect version gets no further trial.
 */
export function getTrialPauseEnd(probation: Probation, record: HandlerProbation): ClusterTime {
  const open = listOpenComparisons(record);
  const isLosingTrials = open.length > 0 && open.every(({ oldWorkedAt }) => oldWorkedAt === null);
  if (isLosingTrials) return getSuspicionEnd(probation);

  const ends = open
    .filter(isSuspect)
    .map(({ lastFailedAt, warmUpEndsAt = 0 }) =>
      Math.min(lastFailedAt + TRIAL_PAUSE_MS, warmUpEndsAt),
    );
  return Math.max(0, ...ends);
}

/**
 * Until when the trial's retry waits. The time may have passed. After a burst of tasks, only this
 * retry can tell a cold version from a broken version. It waits only while it could decide the
 * verdict, and only until a later trial has failed and can wait in its place.
 */
export function getRetryHoldEnd(record: HandlerProbation, id: TaskId): ClusterTime {
  const comparison = findComparison(record, 'handler');
  if (comparison === undefined || hasPartPassed(record, 'handler')) return 0;

  const { taskIds, hasFailedOnOld, warmUpEndsAt = 0 } = comparison;
  const failed = record.trials.filter(({ failedPart }) => failedPart === 'handler');
  const couldDecide = !hasFailedOnOld && taskIds.length + failed.length >= MIN_COMPARED;
  return couldDecide && failed.at(-1)?.taskId === id ? warmUpEndsAt : 0;
}

/** A part of a trial has failed on the new version. `warmUpMs` is null if the rules have no warm-up. */
export function withFailureOnNew(
  record: HandlerProbation,
  id: TaskId,
  { part, error, historyLength }: Pick<Comparison, 'part' | 'error' | 'historyLength'>,
  nowMs: ClusterTime,
  warmUpMs: number | null,
): HandlerProbation {
  const trials = record.trials.map((trial) =>
    trial.taskId === id ? { ...trial, failedPart: part } : trial,
  );
  const before = findComparison(record, part) ?? {
    part,
    hasPassed: false,
    historyLength,
    firstFailedAt: nowMs,
    ...(warmUpMs !== null && { warmUpEndsAt: nowMs + warmUpMs }),
    taskIds: [],
    oldWorkedAt: null,
    confirmations: 0,
    hasFailedOnOld: false,
    worksAtFirstTry: null,
  };
  const comparison = {
    ...before,
    error: error.slice(0, MAX_ERROR_CHARS),
    historyLength: Math.max(before.historyLength, historyLength),
    lastFailedAt: nowMs,
  };
  return withComparison({ ...record, trials }, comparison);
}

/** A part has worked on the new version, in any task. Returns `record` if that changes nothing. */
export function withSuccessOnNew(record: HandlerProbation, part: HandlerPart): HandlerProbation {
  const comparison = findComparison(record, part);
  if (comparison === undefined || hasPartPassed(record, part)) return record;
  return withComparison(record, { ...comparison, hasPassed: true });
}

/** A task that goes to sleep says nothing about an error that other tasks throw after that sleep. */
export const isBeyondFailures = (record: HandlerProbation, historyLength: number): boolean =>
  historyLength > (findComparison(record, 'handler')?.historyLength ?? 0);

/** The old version has run the task that had failed on the new version. That ends the trial. */
export function withOutcomeOnOld(
  record: HandlerProbation,
  { taskId, failedPart, startedAt }: Trial,
  hasSucceeded: boolean,
  nowMs: ClusterTime,
): HandlerProbation {
  const ended = withoutTrial(record, taskId);
  const comparison = findComparison(record, failedPart);
  if (comparison === undefined) return ended;
  if (!hasSucceeded) return withComparison(ended, { ...comparison, hasFailedOnOld: true });

  const { taskIds, oldWorkedAt, confirmations, warmUpEndsAt = 0 } = comparison;
  const isConfirmation = oldWorkedAt !== null && startedAt >= Math.max(oldWorkedAt, warmUpEndsAt);
  return withComparison(ended, {
    ...comparison,
    taskIds: [...taskIds, taskId].slice(0, MIN_COMPARED),
    oldWorkedAt: oldWorkedAt ?? nowMs,
    confirmations: confirmations + (isConfirmation ? 1 : 0),
  });
}

/** The old version has had the first try of a part. Returns `record` if that changes nothing. */
export function withFirstTryOnOld(
  record: HandlerProbation,
  part: HandlerPart,
  hasSucceeded: boolean,
): HandlerProbation {
  const comparison = findComparison(record, part);
  if (comparison === undefined) return record;
  const worksAtFirstTry = comparison.worksAtFirstTry || hasSucceeded;
  if (worksAtFirstTry === comparison.worksAtFirstTry) return record;
  return withComparison(record, { ...comparison, worksAtFirstTry });
}

/**
 * A task has succeeded on the old version. If it has met neither a compared step nor that step's
 * error, the old version works at the first try without a step of that name.
 */
export function withWholeTaskOnOld(
  record: HandlerProbation,
  beganAt: ClusterTime,
): HandlerProbation {
  return record.comparisons
    .filter(
      ({ worksAtFirstTry, firstFailedAt }) => worksAtFirstTry === null && beganAt > firstFailedAt,
    )
    .reduce((changed, { part }) => withFirstTryOnOld(changed, part, true), record);
}

const hasFailedSinceOldWorked = ({ oldWorkedAt, lastFailedAt }: Comparison): boolean =>
  oldWorkedAt !== null && lastFailedAt > oldWorkedAt;

/**
 * Under light load every task becomes a trial, so trials must pause to learn `worksAtFirstTry`. But
 * the new version first gets its chance to show that an outage has ended.
 */
export const needsFirstTryOnOld = (record: HandlerProbation): boolean =>
  listOpenComparisons(record)
    .filter(hasFailedSinceOldWorked)
    .some(({ taskIds, worksAtFirstTry }) => taskIds.length >= MIN_COMPARED && !worksAtFirstTry);

const hasFailedSinceWarmUp = ({ lastFailedAt, warmUpEndsAt = 0 }: Comparison): boolean =>
  lastFailedAt >= warmUpEndsAt;

/** Whether the new version has failed when neither an outage nor a cold process could be the cause. */
const hasFailedWithoutExcuse = (comparison: Comparison): boolean =>
  hasFailedSinceOldWorked(comparison) && hasFailedSinceWarmUp(comparison);

/** The earliest time for a verdict that has too few confirmations. */
function getSlowVerdictTime(comparison: Comparison): ClusterTime {
  const { worksAtFirstTry, firstFailedAt, warmUpEndsAt } = comparison;
  if (!worksAtFirstTry) return getComparisonEnd(comparison);
  if (warmUpEndsAt === undefined) return firstFailedAt + MAX_PROBATION_WAIT_MS;
  if (hasFailedWithoutExcuse(comparison)) return warmUpEndsAt + SECOND_OPINION_MS;
  return getComparisonEnd(comparison);
}

/** Whether an open comparison shows that the new version is broken. */
export function isConclusive(
  { trials }: HandlerProbation,
  comparison: Comparison,
  nowMs: ClusterTime,
): boolean {
  const { part, taskIds, oldWorkedAt, confirmations, hasFailedOnOld } = comparison;
  if (oldWorkedAt === null || taskIds.length < MIN_COMPARED) return false;
  // A mismatch depends only on the code and the history, so it cannot be bad luck.
  if (part === 'replay') return true;
  if (comparison.worksAtFirstTry === false || !hasFailedSinceWarmUp(comparison)) return false;
  if (confirmations >= MIN_CONFIRMED) return true;

  // Few or slow jobs cannot give that many in time. The evidence must then be unanimous, and the new
  // version must have had the chance to show that an outage has ended.
  if (nowMs < getSlowVerdictTime(comparison) || hasFailedOnOld) return false;
  if (hasFailedWithoutExcuse(comparison)) return true;
  const isBeingTriedAgain = trials.some(
    ({ startedAt, failedPart }) => startedAt > comparison.lastFailedAt || failedPart === part,
  );
  return !isBeingTriedAgain && nowMs - oldWorkedAt >= MAX_PROBATION_WAIT_MS / 2;
}

/** Why the rollout must fail, or null. The text continues the words "There was". */
export function findVerdict({ version, handlers }: Probation, nowMs: ClusterTime): string | null {
  for (const record of handlers) {
    const comparison = listOpenComparisons(record).find((open) =>
      isConclusive(record, open, nowMs),
    );
    if (comparison === undefined) continue;

    const { part, taskIds, error } = comparison;
    const place = part === 'handler' ? '' : `the ${part} of `;
    return `an error in ${place}the handler ${record.handler}, whose tasks failed on version ${version} and then succeeded on the old version (such as ${taskIds[0]}): ${error}`;
  }
  return null;
}

/** The handler and the task that a verdict names. Returns null for any other reason of a failure. */
export function parseVerdict(reason: string): { handler: string; taskId: TaskId } | null {
  const [, handler, id] =
    /^an error in .*?the handler (\S+), whose tasks failed .*? \(such as (\S+)\): /s.exec(reason) ??
    [];
  return handler === undefined || id === undefined ? null : { handler, taskId: toTaskId(id) };
}

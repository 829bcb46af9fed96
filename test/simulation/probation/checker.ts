/*
 * The promises of probation about single jobs (src/model/services/probation.ts). The checker sees
 * only what a user would see: the calls of the job's code, and the task's view.
 */

import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';

/** One call of the code that sends a mail. Times are those of the simulation. */
export interface Call {
  readonly version: 'old' | 'new';
  readonly epoch: number;
  readonly startedAt: number;
  outcome: 'running' | 'succeeded' | 'failed' | 'nonRetryable';
}

export interface Job {
  readonly task: TaskView;
  readonly calls: readonly Call[];
}

export interface Rollout {
  readonly jobs: readonly Job[];
  /** When the first new worker registered. */
  readonly registeredAt: number;
  /** Whether each version calls the code in a step of another name, which has its own tries. */
  readonly hasStepPerVersion: boolean;
  /** The version whose code always throws, if the other version has no trouble at all. */
  readonly onlyBroken: 'old' | 'new' | null;
  readonly isRolledBack: boolean;
}

/** For this long, a new worker that has not succeeded gets only jobs that may be repeated. */
const PROTECTION_MS = 30_000;

type Checker = (job: Job, rollout: Rollout) => boolean;

const hasFailed = ({ task }: Job): boolean => task.state === 'failed';

const beganInProbation = ({ calls: [first] }: Job, { registeredAt }: Rollout): boolean =>
  first !== undefined && first.startedAt > registeredAt;

/** Each function returns whether the job has broken the promise. */
const PROMISES: Record<string, Checker> = {
  'a job with one attempt is not repeated': ({ calls, task }) => {
    const hasMoved = task.attempts.some(({ outcome }) => outcome === 'rejected');
    return task.maxAttempts === 1 && (hasMoved || calls.length > 1);
  },

  'a NonRetryableError is not repeated': ({ calls }) =>
    calls.slice(0, -1).some(({ outcome }) => outcome === 'nonRetryable'),

  'no job gets an additional attempt, and no step an additional try': (
    { calls, task },
    rollout,
  ) => {
    const onNew = calls.filter(({ version }) => version === 'new').length;
    const counts = rollout.hasStepPerVersion ? [onNew, calls.length - onNew] : [calls.length];
    return Math.max(...counts) > task.maxAttempts;
  },

  'a broken version that is rolled back fails no job that may be repeated': (job, rollout) =>
    rollout.onlyBroken === 'new' &&
    rollout.isRolledBack &&
    job.task.maxAttempts > 1 &&
    hasFailed(job),

  'a job with one attempt is no test of a broken version': ({ task, calls }, rollout) =>
    rollout.onlyBroken === 'new' &&
    task.maxAttempts === 1 &&
    calls.some(
      ({ version, startedAt }) =>
        version === 'new' && startedAt < rollout.registeredAt + PROTECTION_MS,
    ),

  'a job does not use up its attempts on a broken old version': (job, rollout) =>
    rollout.onlyBroken === 'old' &&
    job.task.maxAttempts > 1 &&
    beganInProbation(job, rollout) &&
    hasFailed(job),
};

/** Returns a line for each promise that a job has broken. */
export function listBrokenPromises(rollout: Rollout): string[] {
  return Object.entries(PROMISES).flatMap(([promise, isBroken]) => {
    const job = rollout.jobs.find((each) => isBroken(each, rollout));
    if (job === undefined) return [];
    const calls = job.calls.map(({ version, outcome }) => `${outcome} on ${version}`);
    return `${promise}: ${job.task.id} has ${calls.join(', ')}`;
  });
}

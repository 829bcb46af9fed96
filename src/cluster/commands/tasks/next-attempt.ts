/* Automatic retries: whether a task gets another attempt, and how long that attempt waits. */

import type { Epoch } from '../../../model/ids.ts';
import { type Attempt, type AttemptOutcome, NEW_ATTEMPT } from '../../../model/task.ts';
import {
  attemptLimit,
  countLosses,
  isFree,
  mayRunAgain,
  type Postponement,
} from '../../../model/tasks/attempts.ts';
import { isBeforeRollout } from '../../../model/tasks/kind.ts';
import { holdGroup } from '../../state/queues/groups.ts';
import { holdQueue } from '../../state/queues/table.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { checkSpace } from '../../state/usage.ts';
import { hashString } from '../../state/util/id-hash.ts';
import { releaseUsage } from './attempts.ts';
import { requeue } from './create.ts';

/**
 * Whether another attempt may follow. Losses and failures have separate budgets. The
 * `beforeRollout` task of a service is repeated after a loss even if it may not otherwise run
 * twice.
 */
export const hasBudget = (task: TaskEntry, outcome: AttemptOutcome): boolean =>
  outcome === 'lost'
    ? (mayRunAgain(task) || isBeforeRollout(task.options)) &&
      countLosses(task) < task.options.maxLostAttempts
    : task.status.attempt < attemptLimit(task);

/** Charges the attempt to its budget, and requeues the task. `delayMs` replaces the backoff. */
export function scheduleNextAttempt(
  context: ApplyContext,
  task: TaskEntry,
  outcome: AttemptOutcome,
  delayMs: number | null,
): void {
  // A free outcome, such as a release, gives back the attempt that the assignment has counted.
  if (isFree(outcome)) {
    changeTask(context, task, { attempt: task.status.attempt - 1 });
    retry(context, task, delayMs ?? 0);
  } else if (outcome === 'lost') {
    const isRepeat = wasLostBefore(task);
    changeTask(context, task, { lostAttempts: task.status.lostAttempts + 1 });
    // Back off after repeated losses, or two workers that keep taking one node from each other
    // would quickly use up the task's budget of lost attempts.
    const backoffMs = isRepeat ? computeBackoff(task, countLosses(task)) : 0;
    retry(context, task, delayMs ?? backoffMs);
  } else {
    const failures = task.status.attempt - task.status.lostAttempts;
    retry(context, task, delayMs ?? computeBackoff(task, failures));
  }
}

function retry(context: ApplyContext, task: TaskEntry, waitMs: number): void {
  const { state } = context;
  const isStateFull = checkSpace(state, 1) !== null;
  if (isStateFull) shortenAttempts(context, task);
  releaseUsage(context, task);

  changeTask(context, task, {
    state: 'pending',
    nodeId: null,
    backoffUntil: waitMs === 0 ? 0 : state.nowMs + waitMs,
    progress: task.status.inProgress ? task.status.progress : null,
  });
  requeue(context, task);
}

/**
 * Whether the previous attempt was lost too. A loss is ignored if the task has since been retried
 * by hand or has finished a step.
 */
export function wasLostBefore(task: TaskEntry): boolean {
  const { attempts, retriedAt } = task.status;
  const before = attempts.at(-2);
  return before?.outcome === 'lost' && before.assignedAt >= retriedAt && countLosses(task) > 0;
}

/** The delay in milliseconds before the next attempt. */
function computeBackoff({ id, options, status }: TaskEntry, failures: number): number {
  const { delay, maxDelay, jitter } = options.backoff;
  const delayMs = Math.min(delay * 2 ** (failures - 1), Math.max(delay, maxDelay));
  if (jitter === 0) return delayMs;
  return Math.round(delayMs * (1 - jitter * seededRandom(hashString(id), status.epoch)));
}

/** Returns the jitter of a backoff: a pseudo-random 0 <= n < 1 that is the same on all managers. */
function seededRandom(hash: number, seed: Epoch): number {
  // The constants have no meaning. Multiplying and shifting only mixes the bits, as in MurmurHash.
  let mixed = Math.imul(hash ^ seed, 0x9e3779b1);
  mixed = Math.imul(mixed ^ (mixed >>> 15), 0x85ebca6b);
  return ((mixed ^ (mixed >>> 13)) >>> 0) / 2 ** 32;
}

const SHORT_REASON_BYTES = 100;

/**
 * Drops all attempts but the last, and shortens its reason. A worker's report cannot be rejected
 * when the state is full, so this keeps retries from making the state grow further.
 */
function shortenAttempts(context: ApplyContext, task: TaskEntry): void {
  const last = task.status.attempts.at(-1) as Attempt;
  // Copy the bytes, because a slice of a string would keep the whole string in memory.
  const reason = last.reason && Buffer.from(last.reason).toString('utf8', 0, SHORT_REASON_BYTES);
  changeTask(context, task, { attempts: [{ ...last, reason, errors: NEW_ATTEMPT.errors }] });
}

/**
 * A handler that postpones its task can ask for the whole queue or group to be held too. This
 * function applies that hold, and returns the delay of the task itself. The delay is 0 if there is
 * a hold, so that `resume` frees this task together with the others.
 */
export function applyDelay(
  { state: { queues, nowMs } }: ApplyContext,
  { schedulingClass, lane }: TaskEntry,
  { delay, queue, group }: Postponement,
): number {
  if (queue) {
    holdQueue(queues, schedulingClass.queueEntry, nowMs + delay);
    return 0;
  }

  const isInGroup = lane !== null && lane.group.name !== '';
  if (group && isInGroup) {
    holdGroup(queues, lane.group, Math.max(lane.group.heldUntil, nowMs + delay));
    return 0;
  }
  return delay;
}

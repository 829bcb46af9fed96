/** Facts about a task that several views derive from its fields. */

import type { Run, WorkflowRun } from '../../../model/task.ts';
import { isFailure } from '../../../model/tasks/attempts.ts';
import { REASON_NAMES } from '../../../model/tasks/condition.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { capitalize, clusterNow, duration } from '../../text.ts';

export const runOf = ({ run }: { readonly run: unknown }) => run as Run | WorkflowRun;

/** Whether the task stands for a workflow or an array. */
export const isWorkflow = ({ kind }: TaskView): boolean => kind === 'workflow';

/** The time before which a pending task does not start. */
export const dueAt = ({ runAt, delay, submittedAt, backoffUntil }: TaskView): number =>
  Math.max(runAt, submittedAt + delay, backoffUntil);

export const isDelayed = (task: TaskView): boolean =>
  task.pendingReason !== null && REASON_NAMES[task.pendingReason].condition === 'delayed';

/** Why a pending task waits or when it is due, in a few words. Null for other tasks. */
export function describeWait(task: TaskView): string | null {
  if (task.pendingReason === null) return null;
  if (!isDelayed(task))
    return isWorkflow(task)
      ? 'Waits for its tasks'
      : capitalize(REASON_NAMES[task.pendingReason].text);

  const remainingMs = dueAt(task) - clusterNow();
  const what = task.pendingReason === 'backoff' ? 'Next attempt' : 'Due';
  return `${what} ${remainingMs > 0 ? `in ${duration(remainingMs)}` : 'now'}`;
}

/** The error of a finished task. For an unfinished task, the failure that is being retried. */
export function errorOf({
  finishedAt,
  result,
  attempts,
  retriedAt,
  retrying,
}: TaskView): string | null {
  if (finishedAt !== null) return result?.error ?? null;
  if (retrying?.step != null) return `step ${retrying.step}: ${retrying.error}`;

  const lastEnded = attempts.findLast(({ outcome }) => outcome !== null);
  if (lastEnded === undefined || !isFailure(lastEnded.outcome)) return null;
  const wasRetriedByHand = lastEnded.assignedAt < retriedAt;
  return wasRetriedByHand ? null : lastEnded.reason;
}

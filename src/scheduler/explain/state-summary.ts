/* Says in a sentence or two what a task is doing now, or how it has ended. */

import { describeUndoState, findUndoHolder, getUndoState } from '../../model/steps/undo.ts';
import type { Task, TaskState } from '../../model/task.ts';
import {
  getShownLimit,
  getStopCause,
  isStuck,
  type StopCause,
} from '../../model/tasks/attempts.ts';
import { formatDuration } from '../../model/text/durations.ts';
import { formatReason } from './wording.ts';

const STOP_CAUSES: Record<StopCause, string> = {
  cancelled: 'a cancel was requested',
  deadline: 'its deadline has passed',
  preempted: 'it is preempted',
  drain: 'its node is being drained',
  timeout: 'it should have ended',
};

const ENDINGS: Partial<Record<TaskState, string>> = {
  succeeded: 'Succeeded',
  failed: 'Failed',
  cancelled: 'Cancelled',
};

export function summarizeState(task: Task, nowMs: number): string {
  const { state, nodeId, epoch, attempts, revocation, result } = task.status;
  const last = attempts.at(-1);
  const attempt = `attempt ${task.status.attempt} of ${getShownLimit(task)}`;
  if (revocation !== null) {
    const reason = formatReason(revocation.reason ?? last?.reason);
    return `The exclusive ${attempt} was given up on node ${nodeId}${reason}. The attempt will end when its lease has run out.`;
  }

  const ending = ENDINGS[state];
  const undo = getUndoState(task);
  if (undo === 'done' || undo === 'outstanding')
    return `${ending}${formatReason(result?.error)}. ${describeUndoState({ undo, result, undoHeldBy: findUndoHolder(task) })}`;

  // A workflow or array has no attempts and no node, although its tasks may have run.
  if (task.options.kind === 'workflow' && ending !== undefined)
    return `${ending}${formatReason(result?.error)}.`;

  switch (state) {
    case 'pending':
      return 'The task is pending.';
    case 'assigned':
      return summarizeAssigned(task, attempt);
    case 'running': {
      const duration = formatDuration(Math.max(0, nowMs - (last?.startedAt ?? nowMs)));
      return `Running on node ${nodeId} for ${duration} (${attempt}, epoch ${epoch})${describeStop(task)}.`;
    }
    case 'succeeded':
      return `Succeeded on node ${nodeId} (${attempt}).`;
    case 'failed':
      if (last === undefined) return `Failed before it ran${formatReason(result?.error)}.`;
      return `Failed after ${attempt}: the last outcome was ${last.outcome}${formatReason(last.reason)}.`;
    case 'cancelled': {
      if (last !== undefined && nodeId !== null)
        return `Cancelled during ${attempt} on node ${nodeId}${formatReason(last.reason)}.`;
      const when = last?.outcome === 'suspended' ? 'while suspended' : 'before it ran';
      return `Cancelled ${when}${formatReason(result?.error)}.`;
    }
  }
}

/** A *prefetched* task was sent to a node that had no free slot for it yet (prefetch.ts). */
function summarizeAssigned(task: Task, attempt: string): string {
  const { nodeId, epoch, prefetch, prefetchCancel } = task.status;
  const isStopping = getStopCause(task) !== null;
  if (prefetchCancel !== null && !isStopping)
    return `The task was cancelled while it was prefetched on node ${nodeId}. It will end as cancelled when the worker hands it back or is lost. If it has started already, it runs to its end.`;
  if (prefetch === 'waiting' && !isStopping)
    return `The task is prefetched on node ${nodeId}, and its start has not been reported yet (${attempt}). If it gets no slot there within 100 ms, the worker hands it back.`;
  return `Assigned to node ${nodeId} (${attempt}, epoch ${epoch}); the worker has not reported a start yet${describeStop(task)}.`;
}

/** A clause that says why the task is being stopped, or '' if it is not. */
function describeStop(task: Task): string {
  const cause = getStopCause(task);
  if (cause === null) return '';

  const progress = isStuck(task)
    ? 'but its code is stuck: quorate cancel --force releases the slots and keys that the task holds'
    : 'its worker is stopping it';
  return `; ${STOP_CAUSES[cause]}, ${progress}`;
}

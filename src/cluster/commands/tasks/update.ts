import type { Command, Outcome } from '../../../model/command.ts';
import { getCorrectedMs } from '../../../model/dates.ts';
import { withOptions } from '../../../model/tasks/spec.ts';
import { getCorrection, withCorrection } from '../../state/clock-corrections.ts';
import { dequeue, dueAt } from '../../state/queues/waiting-tasks.ts';
import { specBytes, statusBytes, taskBytes } from '../../state/sizes.ts';
import type { ApplyContext } from '../../state/state.ts';
import { changeOptions, changeTask } from '../../state/tasks/change.ts';
import { nextDeadline } from '../../state/tasks/deadlines.ts';
import { findFinished } from '../../state/tasks/finished.ts';
import { checkSpace } from '../../state/usage.ts';
import { requeue } from './create.ts';

/** Changes a pending task's priority or `runAt`. It keeps its age, and bypasses no limit. */
export function updateTask(
  context: ApplyContext,
  command: Extract<Command, { type: 'updateTask' }>,
): Outcome {
  const { state, index, lookup } = context;
  const { taskId, priority } = command;
  const task = state.tasks.get(taskId);
  if (task?.status.state !== 'pending') {
    const other = task ?? findFinished(state.finished, taskId, lookup);
    return other === null
      ? { code: 'taskNotFound', taskId }
      : { code: 'taskNotPending', taskId, state: other.status.state };
  }

  const { options, own, status } = task;
  // The cluster's date may have been corrected since the leader converted `runAt` (clock.ts).
  const correctedMs = getCorrectedMs(state.clockSegments);
  const missedMs = correctedMs - (command.correctedMs ?? correctedMs);
  const runAt = command.runAt && command.runAt - missedMs;

  const current = withCorrection(state, task);
  // If the task is due both before and after the change, its due time stays as it is.
  const isRescheduled = runAt !== undefined && Math.max(runAt, dueAt(current)) > state.nowMs;
  const next = isRescheduled ? nextDeadline(current) : null;
  if (isRescheduled && next !== null && next.at <= runAt)
    return { code: 'deadlineExceeded', taskId, deadline: next.deadline };

  // `runAt` is never set to the past, or the task would seem to have waited for a node since then.
  const newOptions = isRescheduled
    ? {
        ...getCorrection(state, task),
        correctedMs,
        priority,
        runAt: Math.max(runAt, state.nowMs),
        delay: 0,
      }
    : { priority };
  const newStatus = {
    // A repeated submit is compared with the options from before the first update.
    original: status.original ?? { priority: options.priority, runAt: own.runAt, delay: own.delay },
    backoffUntil: isRescheduled ? 0 : status.backoffUntil,
  };

  const updated = withOptions(task, newOptions);
  const newBytes =
    specBytes(updated) +
    state.optionPool.getAddedBytes(updated.options) +
    statusBytes({ ...status, ...newStatus });
  const spaceError = checkSpace(state, newBytes - taskBytes(task));
  if (spaceError !== null) return spaceError;

  dequeue(state.queues, task);
  changeOptions(context, task, newOptions);
  changeTask(context, task, newStatus);
  state.recorder.recordTask(task);
  requeue(context, task);
  return { code: 'ok', revision: index };
}

import type { Command, Outcome } from '../../model/command.js';
import type { Task } from '../../model/model.js';
import { nextDeadline } from '../state/deadlines.js';
import { markTask } from '../state/dirty-set.js';
import { findFinished } from '../state/finished.js';
import { dequeue, dueAt } from '../state/queue.js';
import { taskBytes } from '../state/sizes.js';
import type { ApplyContext } from '../state/state.js';
import { enqueueUnlessBlocked } from '../state/unique-keys.js';
import { checkSpace } from '../state/usage.js';

/** The task keeps its age among those of its new priority, and passes every check for a start. */
export function updateTask(
  context: ApplyContext,
  { taskId, priority, runAt }: Extract<Command, { type: 'updateTask' }>,
): Outcome {
  const { state, index, lookup } = context;
  const task = state.tasks.getForUpdate(taskId);
  if (task?.state !== 'pending') {
    const other = task ?? findFinished(state.finished, taskId, lookup);
    return other === null
      ? { code: 'taskNotFound', taskId }
      : { code: 'taskNotPending', taskId, state: other.state };
  }
  const { spec } = task;
  const changes: Pick<Task, 'spec' | 'original' | 'backoffUntil'> = {
    spec: { ...spec, priority: priority ?? spec.priority },
    original: task.original ?? { priority: spec.priority, runAt: spec.runAt, delay: spec.delay },
    backoffUntil: task.backoffUntil,
  };
  if (runAt !== undefined && Math.max(runAt, dueAt(task)) > state.nowMs) {
    const next = nextDeadline(task);
    if (next !== null && next.at <= runAt)
      return { code: 'deadlineExceeded', taskId, deadline: next.deadline };
    // Not earlier than now, or the task would seem to have waited for a node since then.
    changes.spec = { ...changes.spec, runAt: Math.max(runAt, state.nowMs), delay: 0 };
    changes.backoffUntil = 0;
  }
  const addedBytes = taskBytes({ ...task, ...changes }) - taskBytes(task);
  const spaceError = checkSpace(state, addedBytes);
  if (spaceError !== null) return spaceError;
  state.usage.taskBytes += addedBytes;
  dequeue(state.queues, task);
  Object.assign(task, changes);
  task.revision = index;
  markTask(state, task);
  if (enqueueUnlessBlocked(state, task)) context.placeable = true;
  return { code: 'ok', revision: index };
}

import { markTask } from '../state/dirty-set.js';
import { isOverdue, nextDeadline } from '../state/deadlines.js';
import { findFinished } from '../state/finished.js';
import { dequeue, enqueue } from '../state/queue.js';
import type { TaskEntry, ApplyContext } from '../state/state.js';
import type { Deadline, Outcome } from '../../model/command.js';
import type { TaskId } from '../../model/ids.js';
import { queueOf } from '../../model/queue.js';
import { checkQueueSpace } from '../state/queues/queue-table.js';
import type { Task } from '../../model/model.js';
import { addTask } from './tasks.js';
import { taskBytes } from '../state/sizes.js';
import { scopedKey } from '../state/unique-keys.js';
import { checkTaskSpace } from '../state/usage.js';
import { markRetried } from './purge.js';

/**
 * Retries a task on request. A task in backoff may start at once. A task that failed or was
 * cancelled goes to the end of the queue with all its attempts available again. It keeps its id,
 * its last attempts and the time of its submit.
 */
export function retryTask(context: ApplyContext, id: TaskId): Outcome {
  const { state, index } = context;
  const unfinished = state.tasks.get(id);
  // It is about to be cancelled, so the retry would be lost.
  if (unfinished?.cancelRequested === true)
    return { code: 'taskNotFinished', taskId: id, state: unfinished.state };
  if (unfinished !== undefined) {
    endBackoff(context, state.tasks.getForUpdate(id) as TaskEntry);
    return { code: 'ok', revision: index };
  }
  const finished = findFinished(state.finished, id, context.lookup);
  if (finished === null) return { code: 'taskNotFound', taskId: id };
  if (finished.state === 'succeeded')
    return { code: 'taskFinished', taskId: id, state: finished.state };
  const { submittedAt, submittedRevision, epoch, attempts } = finished;
  const retried: Task = { ...finished, state: 'pending', finishedAt: null, result: null };
  if (isOverdue(retried, state.nowMs))
    return {
      code: 'deadlineExceeded',
      taskId: id,
      deadline: nextDeadline(retried)?.deadline as Deadline,
    };
  const { unique } = finished.spec;
  const holder =
    unique === null
      ? null
      : state.uniqueKeys.getHolder(scopedKey(finished.spec, unique.key), state.nowMs);
  if (unique !== null && holder !== null && holder.taskId !== id)
    return { code: 'uniqueConflict', taskId: id, key: unique.key, holder: holder.taskId };
  const spaceError =
    checkTaskSpace(state, finished.spec, taskBytes(finished)) ??
    checkQueueSpace(state.queues, queueOf(finished.spec));
  if (spaceError !== null) return spaceError;
  state.counts[finished.state]--;
  markRetried(context, id);
  addTask(context, finished.spec, {
    submittedAt,
    submittedRevision,
    epoch,
    attempts,
    retriedAt: state.nowMs,
    original: finished.original,
    recordedState: finished.state,
  });
  return { code: 'ok', revision: index };
}

function endBackoff(context: ApplyContext, task: TaskEntry): void {
  const { state, index } = context;
  if (task.state !== 'pending' || task.backoffUntil <= state.nowMs) return;
  dequeue(state.queues, task);
  task.backoffUntil = 0;
  task.revision = index;
  markTask(state, task);
  if (enqueue(state.queues, task, state.nowMs)) context.placeable = true;
}

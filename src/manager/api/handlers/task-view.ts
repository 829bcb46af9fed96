import type { PendingReason } from '../../../model/queue.js';
import { taskWithDates } from '../../../cluster/queries/dates.js';
import { findPendingReason } from '../../../scheduler/explain/pending-reason.js';
import { findDenial } from '../../../model/permissions.js';
import { findTask, type TaskSnapshot } from '../../../cluster/queries/views.js';
import { taskId as toTaskId } from '../../../model/ids.js';
import { FINISHED, type Task } from '../../../model/model.js';
import { inScope } from '../../../model/scope.js';
import type { TaskView } from '../../../protocol/schemas/tasks.js';
import type { Replica } from '../../replica/replica.js';
import { type Caller, redactFor } from '../access/roles.js';

export function getPendingReason(replica: Replica, id: string): PendingReason {
  const { state, leadership } = replica;
  const scheduler = leadership?.placement.scheduler ?? null;
  // Falls back to `capacity`, because a listed task may have been assigned since it was read.
  return findPendingReason(state, toTaskId(id), replica.clusterMs(), scheduler) ?? 'capacity';
}

/** A task as this caller may see it. */
export function toTaskView(
  replica: Replica,
  caller: Caller | null | undefined,
  snapshot: TaskSnapshot,
): TaskView {
  const { clockSegments } = replica.state;
  const view = taskWithDates(redactFor(caller, snapshot), clockSegments) as TaskView;
  if (view.state === 'pending') view.pendingReason = getPendingReason(replica, view.id);
  if (view.preemption?.by && !inScope(caller?.queues, view.preemption.by.queue))
    view.preemption = { ...view.preemption, by: null };
  // The view does not say what the members run, so only the manager can apply the rule.
  const workflow =
    view.kind === 'workflow' && findTask(replica.state, toTaskId(view.id), replica.finished);
  if (workflow) view.canChange = findDenial(caller ?? null, workflow) === null;
  return view;
}

/** Whether the task is finished, or has progress after the revision `progressAfter`. */
export const endsWait = ({ status }: Task, progressAfter: number | undefined): boolean =>
  FINISHED.has(status.state) ||
  (progressAfter !== undefined && status.progress !== null && status.revision > progressAfter);

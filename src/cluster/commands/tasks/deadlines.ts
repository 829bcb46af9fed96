import type { Deadline } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import { invariant } from '../../../model/util/invariant.ts';
import { isMet, needsSuccess } from '../../../model/workflow.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeLinks } from '../../state/tasks/change.ts';
import { nextDeadline } from '../../state/tasks/deadlines.ts';
import { doBoundedWork } from '../bounded-work.ts';
import { lastAttempt, requestStop, withReason } from './attempts.ts';
import { finishTask, runsOnAfterCancel, stopThroughHistory } from './finish.ts';

/** Limits the work of one batch. If more tasks are overdue, the leader proposes another `tick`. */
const MAX_OVERDUE_PER_BATCH = 2000;

export const MISSED: { readonly [Name in Deadline]: string } = {
  startDeadline: 'startDeadline: the task did not start by its deadline',
  deadline: 'deadline: the task did not finish by its deadline',
};

/**
 * Fails or stops overdue tasks. Overdue tasks beyond the batch's limit are left to a later batch,
 * and cannot be assigned in the meantime.
 */
export function failOverdueTasks(context: ApplyContext): void {
  const { state } = context;
  const isDue = () => (state.deadlines.first?.at ?? Number.POSITIVE_INFINITY) <= state.nowMs;
  doBoundedWork(context, MAX_OVERDUE_PER_BATCH, isDue, () => {
    missDeadline(context, state.deadlines.first?.id as TaskId);
    return 1;
  });
}

/**
 * After an allowed failure, the task's dependents would run, even if one of the task's own
 * dependencies is not met. Recording that dependency as the cause of the failure prevents this.
 */
function blameUnmetDependency(context: ApplyContext, task: TaskEntry): void {
  const edges = context.state.graph.nodes.get(task.id)?.edges;
  const unmet = edges?.find(
    ({ on, target: { end } }) => end === null || (needsSuccess(on) && !isMet(on, end)),
  );
  if (unmet !== undefined) changeLinks(context, task, { causedBy: unmet.target.id });
}

export function missDeadline(context: ApplyContext, id: TaskId): void {
  const { state } = context;
  const task = state.tasks.get(id);
  const missed = task === undefined ? null : nextDeadline(task);
  invariant(task !== undefined && missed !== null, 'a deadline belongs to an unfinished task', id);

  const reason = MISSED[missed.deadline];
  // A handler with stored steps runs on, so that it sees the cancel. Any other task fails at once if
  // it is pending, and otherwise when its worker has stopped it.
  if (missed.deadline === 'deadline' && runsOnAfterCancel(task) && !task.status.cancelRequested)
    stopThroughHistory(context, task, { cancelRequested: false, undoReason: reason });
  else if (task.status.state === 'pending') {
    if (task.options.allowFailure) blameUnmetDependency(context, task);
    finishTask(context, task, 'failed', null, reason);
    // The scheduler may have planned room for this task. The next task can have that room now.
    context.placeable = true;
  } else {
    const attempts = withReason(task, lastAttempt(task).reason ?? reason);
    requestStop(context, task, { deadlineMissed: true, attempts });
  }
}

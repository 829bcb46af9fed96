/**
 * Adds to a stored task what depends on the caller or on the moment, such as why the task is
 * waiting.
 */

import { taskWithDates } from '../../../../cluster/queries/dates.ts';
import { findRetryCause } from '../../../../cluster/queries/tasks/retrying.ts';
import { countSubtasks } from '../../../../cluster/queries/tasks/subtasks.ts';
import { findTask, type TaskSnapshot, taskView } from '../../../../cluster/queries/views.ts';
import { findTaskOrRemains } from '../../../../cluster/queries/workflows/workflows.ts';
import { isRetrying } from '../../../../cluster/state/queues/retrying.ts';
import { findDenial } from '../../../../model/access/permissions.ts';
import {
  canSee,
  EVERYTHING,
  inScope,
  type Scope,
  scopeOf,
} from '../../../../model/access/scope.ts';
import { toWallTime } from '../../../../model/dates.ts';
import { taskId as toTaskId } from '../../../../model/ids.ts';
import type { PendingReason } from '../../../../model/queue.ts';
import { FINISHED, type Task } from '../../../../model/task.ts';
import { isCondition, matchesCondition } from '../../../../model/tasks/condition.ts';
import { summarizeError } from '../../../../model/tasks/error-text.ts';
import type { QueryOf } from '../../../../protocol/http.ts';
import type { TaskView } from '../../../../protocol/schemas/tasks.ts';
import { findPendingReason } from '../../../../scheduler/explain/pending-reason.ts';
import type { Replica } from '../../../replica/replica.ts';
import { type Caller, redactFor } from '../../../shared/roles.ts';

export function getPendingReason(replica: Replica, id: string): PendingReason {
  const { state, leadership } = replica;
  const scheduler = leadership?.placement.scheduler ?? null;
  // Falls back to `capacity`, because a listed task may have been assigned since it was read.
  return findPendingReason(state, toTaskId(id), replica.clusterMs(), scheduler) ?? 'capacity';
}

/** Returns a predicate for the query's filters on why tasks wait, or null without such filters. */
export function createWaitTest(
  replica: Replica,
  { state, pendingReason }: Pick<QueryOf<'listTasks'>, 'state' | 'pendingReason'>,
): ((task: Task) => boolean) | null {
  // A condition is a `state` such as `backlog` or `delayed`, which follows from why a task waits.
  if (pendingReason === undefined && !isCondition(state)) return null;
  return ({ id, status }) => {
    const reason = status.state === 'pending' ? getPendingReason(replica, id) : null;
    const retries = isRetrying(replica.state, id);
    if (isCondition(state) && !matchesCondition(state, reason, retries)) return false;
    return pendingReason === undefined || pendingReason === reason;
  };
}

/** A task as this caller may see it. */
export function toTaskView(
  replica: Replica,
  caller: Caller | null,
  snapshot: TaskSnapshot,
): TaskView {
  const { clockSegments } = replica.state;
  const view = taskWithDates(redactFor(caller, snapshot), clockSegments) as TaskView;
  if (view.state === 'pending') view.pendingReason = getPendingReason(replica, view.id);

  const { state, finished: lookup } = replica;
  const id = toTaskId(view.id);
  const cause = view.finishedAt === null ? findRetryCause({ state, lookup }, id) : null;
  if (cause) {
    const failedAt = toWallTime(clockSegments, cause.failedAt);
    view.retrying = { step: cause.step, error: summarizeError(cause.error), failedAt };
  }

  // Hide the preempting task if it belongs to another team.
  const scope = scopeOf(caller);
  if (view.preemption?.by && !inScope(scope, view.preemption.by.queue))
    view.preemption = { ...view.preemption, by: null };
  if (view.kind === 'job' && view.parentId && !mayName(replica, scope, view.parentId))
    delete view.parentId;

  // Whether the caller may change a workflow depends on what its members run. The view does not
  // include that, so a client could not work out `canChange` itself.
  const workflow = view.kind === 'workflow' ? findTask(state, id, lookup) : null;
  if (workflow) view.canChange = findDenial(caller ?? null, workflow) === null;

  const mayWaitForChildren = view.finishedAt === null && state.histories.children.has(id);
  const whole = workflow ?? (mayWaitForChildren ? state.tasks.get(id) : undefined);
  const subtasks = whole && countSubtasks(state, whole, (queue) => inScope(scope, queue));
  if (subtasks) view.subtasks = subtasks;
  return view;
}

/** An id can contain a customer's data, so the id of another team's task stays hidden. */
function mayName({ state, finished: lookup }: Replica, scope: Scope, id: string): boolean {
  if (scope === EVERYTHING) return true;
  const task = findTaskOrRemains({ state, lookup }, toTaskId(id));
  return task !== null && canSee(scope, task);
}

/** Like `toTaskView`, for a task whose texts and payloads have yet to be read. */
export const readTaskView = (replica: Replica, caller: Caller | null, task: Task): TaskView =>
  toTaskView(replica, caller, taskView(replica.readTexts(task), replica.readPayload));

/** Whether the task is finished, or has progress after the revision `progressAfter`. */
export const endsWait = ({ status }: Task, progressAfter: number | undefined): boolean =>
  FINISHED.has(status.state) ||
  (progressAfter !== undefined && status.progress !== null && status.revision > progressAfter);

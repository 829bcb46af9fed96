/** Retry, Run now and Cancel: the tasks to which each action applies, and who may use it. */

import { findDenial } from '../../../model/access/permissions.ts';
import type { PendingReason } from '../../../model/queue.ts';
import { listSecretIds } from '../../../model/secret.ts';
import { hasFailedUndo } from '../../../model/steps/undo.ts';
import { hasBegun } from '../../../model/tasks/attempts.ts';
import { isCondition, matchesCondition } from '../../../model/tasks/condition.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import type { BodyOf } from '../../../protocol/http.ts';
import type { BulkProgress } from '../../../protocol/schemas/task-changes.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { callApi } from '../../api.ts';
import { type Caller, toRights } from '../../rights.ts';
import { clusterNow } from '../../text.ts';
import { isRejectedRepeat, write } from '../../write.ts';
import { isDelayed, isWorkflow, runOf } from './facts.ts';
import { type Filter, includesState } from './filter.ts';

export type BulkRequest = Pick<BodyOf<'cancelTasks'>, 'filter' | 'dryRun' | 'cursor'>;

/** Something that the user can do with one task or with many. */
export interface TaskAction {
  readonly name: string;
  /** The past participle for messages, such as `retried`. */
  readonly done: string;
  /** A sentence that tells the user what will happen to the selected tasks. */
  readonly effect: string;
  /** The filters that find the tasks to which this action can apply. */
  readonly lists: readonly { readonly state: string; readonly pendingReason?: PendingReason }[];
  appliesTo(task: TaskView): boolean;
  /** Calls the API route that changes many tasks. */
  callBulk(request: BulkRequest, signal: AbortSignal): Promise<BulkProgress>;
}

/** Whether a deadline has passed that would still apply to the task after a retry. */
function isOverdue(task: TaskView): boolean {
  const { deadline, startDeadline, attempts } = task;
  if (hasFailedUndo(task)) return false;

  const hasPassed = (at: number): boolean => at > 0 && at <= clusterNow();
  return hasPassed(deadline) || (hasPassed(startDeadline) && !attempts.some(hasBegun));
}

export const RETRY: TaskAction = {
  name: 'Retry',
  done: 'retried',
  effect: 'The tasks will run again, with a full set of attempts.',
  lists: [{ state: 'failed' }, { state: 'cancelled' }],
  // A service runs its instances and its beforeRollout again by itself.
  appliesTo: (task) =>
    (task.state === 'failed' || task.state === 'cancelled') &&
    task.serviceId === undefined &&
    task.undo !== 'done' &&
    !isOverdue(task),
  callBulk: (body, signal) => write('retryTasks', { body }, signal),
};

/**
 * Retries an error group. Tasks that only ended because another task failed appear in no error
 * group, so they are retried together with the task that failed.
 */
export const RETRY_GROUP: TaskAction = {
  ...RETRY,
  effect:
    'The tasks will run again, with a full set of attempts. Tasks that ended because of them will run again too.',
  callBulk: (body, signal) => write('retryTasks', { body: { ...body, dependents: true } }, signal),
};

export const RUN_NOW: TaskAction = {
  name: 'Run now',
  done: 'made due',
  effect:
    'The tasks will stop waiting for their delay or backoff. Pauses and the limits of their queues still apply.',
  lists: [
    { state: 'pending', pendingReason: 'scheduled' },
    { state: 'pending', pendingReason: 'backoff' },
  ],
  appliesTo: (task) => isDelayed(task) && isJob(task),
  callBulk: (body, signal) => write('updateTasks', { body: { ...body, runAt: 'now' } }, signal),
};

export async function runNow(id: string): Promise<TaskView> {
  const params = { id };
  return write('updateTask', { params, body: { runAt: 'now' } }).catch((error: unknown) => {
    if (isRejectedRepeat(error, 'taskNotPending')) return callApi('getTask', { params });
    throw error;
  });
}

const reason = 'cancelled in the dashboard';

export async function cancelTask(
  id: string,
  { force }: { readonly force: boolean },
): Promise<void> {
  const params = { id };
  await write('cancelTask', { params, body: { reason, force } }).catch(async (error: unknown) => {
    if (!isRejectedRepeat(error, 'taskFinished')) throw error;

    // The task may also have ended by itself.
    const task = await callApi('getTask', { params }).catch(() => null);
    if (task?.state !== 'cancelled') throw error;
  });
}

export const CANCEL: TaskAction = {
  name: 'Cancel',
  done: 'cancelled',
  effect: 'Pending tasks end at once. Running tasks are stopped by their workers.',
  lists: [{ state: 'pending' }, { state: 'assigned' }, { state: 'running' }],
  appliesTo: (task) => task.finishedAt === null && !task.cancelRequested,
  callBulk: (body, signal) => write('cancelTasks', { body: { ...body, reason } }, signal),
};

/** Why the manager would not let the token change the task, or null. */
export function describeDenial(caller: Caller, task: TaskView): string | null {
  if (!isWorkflow(task)) return describeRunDenial(caller, task.queue, runOf(task), task);
  return task.canChange === true ? null : 'Your token cannot change the tasks of this workflow.';
}

/** Like `findDenial`, for any task with this queue and run. */
export function describeRunDenial(
  caller: Caller,
  queue: string,
  run: { readonly type: string; readonly name?: string },
  { volumes = [], secrets = [] }: Partial<Pick<TaskView, 'volumes' | 'secrets'>> = {},
): string | null {
  const denial = findDenial(toRights(caller), { run, options: { queue, volumes, secrets } });
  if (denial === null) return null;
  if (denial.code === 'scope')
    return `Your token cannot change this task: the token does not cover ${denial.subject}.`;
  if (denial.needs === 'submit') return 'Your token can only read.';

  return listSecretIds({ secrets }).length > 0
    ? 'Your token cannot change tasks that use the secrets of an application.'
    : 'Your token cannot change programs and containers.';
}

export const canApply = (action: TaskAction, caller: Caller, task: TaskView): boolean =>
  action.appliesTo(task) && describeDenial(caller, task) === null;

/**
 * Narrows the user's filter to the tasks to which the action applies. For example, Retry turns the
 * filter for a queue into two filters, for the failed and for the cancelled tasks of that queue.
 */
export function narrow(action: TaskAction, filter: Filter): Filter[] {
  const { state } = filter;
  if (!isCondition(state)) return narrowState(action, filter);

  // A condition, such as `delayed`, has only unfinished tasks. So narrow it like `pending`, and
  // put the condition back. The API can combine a condition with a pending reason.
  const lists = action.lists.filter(
    ({ pendingReason }) =>
      pendingReason === undefined || matchesCondition(state, pendingReason, state === 'retrying'),
  );
  const pendingFilters = narrowState({ ...action, lists }, { ...filter, state: 'pending' });
  return pendingFilters.map((narrowed) => ({ ...narrowed, state }));
}

const narrowState = (action: TaskAction, filter: Filter): Filter[] =>
  action.lists.filter((list) => overlaps(list, filter)).map((list) => ({ ...filter, ...list }));

/** Whether a task can both be in the list and match the filter. */
function overlaps(list: TaskAction['lists'][number], filter: Filter): boolean {
  if (!includesState(filter.state, list.state)) return false;
  if (list.pendingReason === undefined || filter.pendingReason === undefined) return true;
  return filter.pendingReason === list.pendingReason;
}

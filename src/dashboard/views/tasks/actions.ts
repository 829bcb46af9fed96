import { hasBegun } from '../../../model/attempts.js';
import { isJob } from '../../../model/kind.js';
import { findDenial } from '../../../model/permissions.js';
import type { PendingReason } from '../../../model/queue.js';
import { listSecretIds } from '../../../model/secret.js';
import {
  isCondition,
  matchesPendingFilter,
  type PendingFilter,
} from '../../../model/task-condition.js';
import type { BodyOf } from '../../../protocol/http.js';
import type { BulkProgress, TaskView } from '../../../protocol/schemas/tasks.js';
import { callApi } from '../../api.js';
import { type Caller, toRights } from '../../rights.js';
import { clusterNow } from '../../text.js';
import { isDelayed, isWorkflow, runOf } from './facts.js';
import type { Filter } from './filter.js';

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
  /**
   * Calls the API route that changes many tasks. Only `RUN_NOW` has no such route, because the
   * order in which its tasks are changed does not matter.
   */
  readonly callBulk: ((request: BulkRequest) => Promise<BulkProgress>) | null;
}

/** Whether a deadline has passed that would still apply to the task after a retry. */
function isOverdue({ deadline, startDeadline, attempts }: TaskView): boolean {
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
    !isOverdue(task),
  callBulk: (body) => callApi('retryTasks', { body }),
};

/**
 * Retries an error group. Tasks that only ended because another task failed appear in no error
 * group, so they are retried together with the task that failed.
 */
export const RETRY_GROUP: TaskAction = {
  ...RETRY,
  effect:
    'The tasks will run again, with a full set of attempts. Tasks that ended because of them will run again too.',
  callBulk: (body) => callApi('retryTasks', { body: { ...body, dependents: true } }),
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
  callBulk: null,
};

export const runNow = (id: string): Promise<TaskView> =>
  callApi('updateTask', { params: { id }, body: { runAt: 'now' } });

const reason = 'cancelled in the dashboard';

export const cancelTask = (id: string, force: boolean): Promise<TaskView> =>
  callApi('cancelTask', { params: { id }, body: { reason, force } });

export const CANCEL: TaskAction = {
  name: 'Cancel',
  done: 'cancelled',
  effect: 'Pending tasks end at once. Running tasks are stopped by their workers.',
  lists: [{ state: 'pending' }, { state: 'assigned' }, { state: 'running' }],
  appliesTo: (task) => task.finishedAt === null && !task.cancelRequested,
  callBulk: (body) => callApi('cancelTasks', { body: { ...body, reason } }),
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

/** Narrows the filter to the states to which the action applies, with one filter for each. */
export const narrow = (action: TaskAction, filter: Filter): Filter[] =>
  isCondition(filter.state) ? narrowCondition(action, filter) : narrowState(action, filter);

/** A condition has only unfinished tasks, and the API can combine it with a pending reason. */
const narrowCondition = (action: TaskAction, filter: Filter): Filter[] =>
  narrowState(action, { ...filter, state: 'pending' }).map((each) => ({
    ...each,
    ...(filter.state && { state: filter.state }),
  }));

const narrowState = (action: TaskAction, filter: Filter): Filter[] =>
  action.lists
    .filter(
      ({ state, pendingReason }) =>
        state === (filter.state ?? state) &&
        (pendingReason === undefined ||
          filter.pendingReason === undefined ||
          matchesPendingFilter(filter.pendingReason as PendingFilter, pendingReason)),
    )
    .map((list) => ({ ...filter, ...list }));

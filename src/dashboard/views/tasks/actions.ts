import { findOutOfScope } from '../../../model/scope.js';
import type { RetriedTask, TaskView } from '../../../protocol/schemas/tasks.js';
import { callApi } from '../../api.js';
import { hasRole } from '../../text.js';
import type { ViewProps } from '../../view-props.js';
import { isDelayed, runOf } from './facts.js';
import type { Filter } from './filter.js';
import { isJob } from '../../../model/kind.js';

export type Caller = Pick<ViewProps, 'role' | 'scope'>;

/** Something that the user can do with one task or with many. */
export interface TaskAction {
  readonly name: string;
  /** The participle for messages. */
  readonly done: string;
  /** What it does to several tasks. */
  readonly effect: string;
  /** The lists in which its tasks are found. */
  readonly lists: readonly Pick<Filter, 'state' | 'pendingReason'>[];
  appliesTo(task: TaskView): boolean;
  call(id: string): Promise<RetriedTask>;
}

export const RETRY: TaskAction = {
  name: 'Retry',
  done: 'retried',
  effect: 'They run again, with all their attempts.',
  lists: [{ state: 'failed' }, { state: 'cancelled' }],
  appliesTo: (task) =>
    (task.state === 'failed' || task.state === 'cancelled') && task.kind !== 'instance',
  call: (id) => callApi('retryTask', { params: { id } }),
};

export const RUN_NOW: TaskAction = {
  name: 'Run now',
  done: 'made due',
  effect: 'Their delay or backoff ends. Pauses and the limits of their queues still apply.',
  lists: [
    { state: 'pending', pendingReason: 'scheduled' },
    { state: 'pending', pendingReason: 'backoff' },
  ],
  appliesTo: (task) => isDelayed(task) && isJob(task),
  call: (id) => callApi('updateTask', { params: { id }, body: { runAt: 'now' } }),
};

export const cancelTask = (id: string, force: boolean): Promise<TaskView> =>
  callApi('cancelTask', { params: { id }, body: { reason: 'cancelled in the dashboard', force } });

export const CANCEL: TaskAction = {
  name: 'Cancel',
  done: 'cancelled',
  effect: 'Pending tasks end at once. Running ones are stopped by their workers.',
  // In the order in which a task passes them, so that none slips through the search.
  lists: [{ state: 'pending' }, { state: 'assigned' }, { state: 'running' }],
  appliesTo: (task) => task.finishedAt === null && !task.cancelRequested,
  call: (id) => cancelTask(id, false),
};

/** Why cluster/commands/permissions.ts would not let the token change the task, or null. */
export const findDenial = (caller: Caller, task: TaskView): string | null =>
  findRunDenial(caller, task.queue, runOf(task));

/** The same for any task of this queue that runs this. */
export function findRunDenial(
  { role, scope }: Caller,
  queue: string,
  run: { readonly type: string; readonly name?: string },
): string | null {
  if (!hasRole(role, 'submit')) return 'Your token can only read.';
  // The view of a workflow does not say what its tasks run, so the manager decides.
  if (run.type === 'workflow') return null;
  if (run.type !== 'handler' && !hasRole(role, 'operate'))
    return 'Your token cannot change programs and containers.';
  const subject = findOutOfScope(scope, { queue, run });
  return subject && `Your token cannot change this task: it is not for ${subject}.`;
}

export const canApply = (action: TaskAction, caller: Caller, task: TaskView): boolean =>
  action.appliesTo(task) && findDenial(caller, task) === null;

/** The parts of the filter's matches to which the action can apply. */
export const narrow = (action: TaskAction, filter: Filter): Filter[] =>
  action.lists
    .filter(
      ({ state, pendingReason = filter.pendingReason }) =>
        state === (filter.state ?? state) &&
        pendingReason === (filter.pendingReason ?? pendingReason),
    )
    .map((list) => ({ ...filter, ...list }));

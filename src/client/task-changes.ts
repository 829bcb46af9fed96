import type { Duration } from '../model/text/durations.ts';
import { fromProblem } from '../protocol/errors.ts';
import type { QueryOf, ResponseOf } from '../protocol/http.ts';
import type { PurgeFilter, RetriedTask, TaskUpdate } from '../protocol/schemas/task-changes.ts';
import type { SubmitResult } from '../protocol/schemas/task-requests.ts';
import type { TaskView } from '../protocol/schemas/tasks.ts';
import { encodeValue } from '../shared/payload.ts';
import { randomString } from '../shared/random.ts';
import { isRejectedRepeat } from './caller.ts';
import { checkOptions, requireFields, requireFilter, requireValues } from './check-options.ts';
import { copyValue } from './copy-value.ts';
import type { AnyWork, WithDates } from './handler-types.ts';
import { TaskCalls } from './task-calls.ts';
import { type BulkFilter, type BulkResult, changeAll } from './tasks/bulk.ts';
import { checkSignalValue } from './tasks/check-input.ts';
import {
  type NamedRetryOptions,
  type NamedRetryResult,
  retryNamed,
  toRetryChoices,
} from './tasks/named-retries.ts';
import { rerun, TASK_ID_LENGTH } from './tasks/rerun.ts';
import { toEpochMs } from './temporal.ts';
import { toQuery } from './transport/request.ts';

/** The part of `Client` that changes existing tasks, one at a time or by a filter. */
export class TaskChanges<Name extends string, Work extends AnyWork> extends TaskCalls<Name, Work> {
  /**
   * Cancels a task, and stores the first 1,024 characters of the `reason` with the task.
   *
   * A running task ends when its code has stopped, and a handler that has begun its steps keeps
   * running until it has undone its work. With `force`, the task ends at once instead, and releases
   * its slots, key and limits even if its code is still running.
   *
   * `run` passes `unlessJoined` when its signal aborts. That option leaves the task of the `run`
   * unchanged if another caller has submitted the same id or unique key.
   * @throws QuorateError taskNotFound; taskFinished if the task has already succeeded or failed.
   * Cancelling a task twice is not an error, but if the task has ended with its undoing outstanding,
   * the cancel begins that undoing, even after a child's irreversible step.
   */
  async cancel(
    id: string,
    options: {
      readonly reason?: string;
      readonly force?: boolean;
      readonly unlessJoined?: boolean;
    } = {},
  ): Promise<TaskView> {
    checkOptions('cancel', options, { reason: true, force: 'boolean', unlessJoined: 'boolean' });
    const input = { params: { id }, body: options };
    const result = await this.caller.execute('cancelTask', input);
    if (result.kind === 'ok') return result.response;

    if (isRejectedRepeat(result, 'taskFinished')) {
      // An earlier attempt of this call may have cancelled the task.
      const task = await this.getTask(id);
      if (task.state === 'cancelled') return task;
    }
    throw fromProblem(result.problem);
  }

  /**
   * Cancels the unfinished tasks that match the filter. The options are the same as for `cancel`.
   * The leader works in slices, and cancels each task before the tasks that it waits for. Tasks
   * that are submitted later are not affected. The call continues after a failover.
   * @throws QuorateError invalidRequest if the filter is empty or has an undefined field. To cancel
   * all tasks, use `{ state: 'unfinished' }`. After any other error, repeat the call to cancel the
   * remaining tasks.
   */
  async cancelTasks(
    filter: BulkFilter<Name>,
    options: {
      readonly reason?: string;
      readonly force?: boolean;
      readonly onProgress?: (progress: BulkResult) => void;
    } = {},
  ): Promise<BulkResult> {
    checkOptions('cancelTasks', options, { reason: true, force: 'boolean', onProgress: true });
    const { onProgress, ...rest } = options;
    const request = { ...rest, filter: toQuery(requireFilter('cancelTasks', filter)) };
    return changeAll(this.caller, 'cancelTasks', request, onProgress);
  }

  /**
   * Runs a failed or cancelled task again, with all of its attempts restored. For a pending task,
   * it ends the backoff. For a workflow or array, it retries the tasks that did not succeed.
   *
   * The response lists the tasks that ended because of this task, such as its failed parent. Pass
   * `dependents: true` to retry those tasks too.
   *
   * A handler continues after the steps that it has finished. With `fresh: true`, the handler loses
   * its steps, checkpoints and signals and gets new idempotency keys, so its side effects will
   * happen again.
   *
   * If a step has returned after a cancel aborted its signal, the step may have done only part of
   * its work. The retry is then rejected, unless `abortedSteps` says whether to `repeat` such steps
   * or to `keep` their values. The choice also applies to children and to the members of a
   * workflow.
   *
   * The order may have been refunded if a task with `ranAndFailed` or `always` has run after the
   * failure, or if a child's parent no longer waits for it. The retry is then rejected, unless you
   * pass `afterRollback`. It is also rejected if a newer task has the same unique key with `coalesce`
   * or `replace`. Use `rerun` for such a task, or `afterRollback` if it is a member or child.
   * @throws QuorateError taskNotFound; taskFinished if it has succeeded; taskNotFinished while it
   * is being cancelled; retryRejected, and what `submit` throws.
   */
  async retry(
    id: string,
    options: {
      readonly dependents?: boolean;
      readonly fresh?: boolean;
      readonly abortedSteps?: 'repeat' | 'keep' | undefined;
      readonly afterRollback?: boolean;
    } = {},
  ): Promise<RetriedTask> {
    checkOptions('retry', options, {
      dependents: 'boolean',
      fresh: 'boolean',
      abortedSteps: true,
      afterRollback: 'boolean',
    });
    const query: QueryOf<'retryTask'> = {
      ...(options.dependents === true && { dependents: 'retry' }),
      ...toRetryChoices(options),
    };

    const result = await this.caller.execute('retryTask', { params: { id }, query });
    if (result.kind === 'ok') return result.response;
    // The task may have succeeded after an earlier attempt of this call.
    if (isRejectedRepeat(result, 'taskFinished')) return this.getTask(id);
    throw fromProblem(result.problem);
  }

  /**
   * Like a `retry` for each id in turn, with one request. Each result is a state or an error.
   * @internal
   */
  retryNamed(ids: readonly string[], options: NamedRetryOptions): Promise<NamedRetryResult[]> {
    return retryNamed(this.caller, ids, options);
  }

  /**
   * Submits a copy of a finished task, with the same input and options, but without its start time
   * and deadlines. The copy is a new task, so all of its steps run again. If you give the copy an
   * `id`, repeating the call will not create a second task. The client's middleware does not run.
   * @throws QuorateError taskNotFound; taskNotFinished; uniqueConflict while an unfinished task has
   * the same unique key; invalidRequest for a workflow or its members, except for a child or a
   * program's element that has succeeded; invalidRequest for a failed or cancelled task, which needs
   * `retry` unless it is outdated, undone or past its deadline; retryRejected after a rollback, unless
   * you pass `afterRollback`; and what `submit` throws.
   */
  async rerun(
    id: string,
    options: { readonly id?: string; readonly afterRollback?: boolean } = {},
  ): Promise<SubmitResult> {
    checkOptions('rerun', options, { id: true, afterRollback: 'boolean' });
    const copyId = options.id ?? this.createTaskId();
    return rerun(this.caller, id, {
      id: copyId,
      ...(options.afterRollback && { afterRollback: true }),
    });
  }

  /** @internal QuorateClient makes UUIDs instead. Every command loads this class, so it must be small. */
  protected createTaskId(): string {
    return randomString(this.caller.context.random, TASK_ID_LENGTH);
  }

  /**
   * Sends a JSON value or a Uint8Array to a handler's `waitForSignal`. A signal that arrives early
   * is kept, and each wait takes the oldest unused signal with the name that it waits for. Each
   * call sends a new signal, unless an earlier call for this task and name had the same
   * `requestId`.
   * @throws QuorateError taskNotFound; taskFinished if it has ended without this signal;
   * invalidRequest if it runs no handler, or has no room for the value; stateFull.
   */
  async signal(
    id: string,
    name: string,
    value: unknown = null,
    options: { readonly requestId?: string } = {},
  ): Promise<void> {
    checkOptions('signal', options, { requestId: true });
    const { requestId = randomString(this.caller.context.random, 16) } = options;
    checkSignalValue(name, value);
    const body = { name, requestId, payload: encodeValue(value) ?? 'null' };
    await this.caller.request('signalTask', { params: { id }, body });
  }

  /**
   * Ends the `sleep` with this name now.
   *
   * @throws QuorateError taskNotFound; notSleeping if that sleep has not begun, or has ended.
   */
  async wake(id: string, name: string): Promise<void> {
    const result = await this.caller.execute('wakeTask', { params: { id }, body: { name } });
    if (result.kind === 'ok' || isRejectedRepeat(result, 'notSleeping')) return;
    throw fromProblem(result.problem);
  }

  /**
   * Retries the failed and cancelled tasks that match the filter. The options are the same as for
   * `retry`. The leader retries each task once, in the order of submission. If the leader refuses a
   * task, it still retries the others. The call continues after a failover. To retry an error
   * group, pass the group's `fingerprint` and `dependents: true`.
   *
   * A child task is left out, and counts as rejected, if one of its ancestors no longer waits for
   * it, for example because the parent has refunded the order. Only `retry` with `afterRollback`
   * runs such a child. Of the tasks that share a unique key with `coalesce` or `replace`, only the newest can run.
   * With `dryRun`, the call changes nothing, and reports how many tasks match and which of them
   * would be left out. A dry run does not predict a full queue or a unique key that is taken.
   * @throws QuorateError invalidRequest if the filter is empty, has an undefined field, or matches
   * more than 500,000 tasks. After any other error, repeat the call to retry the remaining tasks.
   */
  async retryTasks(
    filter: BulkFilter<Name>,
    options: {
      readonly dependents?: boolean;
      readonly fresh?: boolean;
      readonly abortedSteps?: 'repeat' | 'keep' | undefined;
      readonly afterRollback?: boolean;
      readonly dryRun?: boolean;
      readonly onProgress?: (progress: BulkResult) => void;
    } = {},
  ): Promise<BulkResult> {
    checkOptions('retryTasks', options, {
      dependents: 'boolean',
      fresh: 'boolean',
      abortedSteps: true,
      afterRollback: 'boolean',
      dryRun: 'boolean',
      onProgress: true,
    });

    const { onProgress, abortedSteps, afterRollback, ...rest } = options;
    const request = {
      ...rest,
      ...(abortedSteps !== undefined && { abortedSteps }),
      ...(afterRollback === true && { afterRollback }),
      filter: toQuery(requireFilter('retryTasks', filter)),
    };
    return changeAll(this.caller, 'retryTasks', request, onProgress);
  }

  /**
   * Changes a pending task. `runAt` is `'now'`, a Date, milliseconds or an ISO 8601 time, and
   * also ends a delay or backoff. Pauses, limits and unique keys still apply.
   *
   * @throws QuorateError taskNotFound, taskNotPending, deadlineExceeded, stateFull.
   */
  async updateTask(id: string, update: WithDates<TaskUpdate>): Promise<TaskView> {
    const wanted = copyValue(update);
    const result = await this.caller.execute('updateTask', {
      params: { id },
      body: update as TaskUpdate,
    });
    if (result.kind === 'ok') return result.response;

    if (isRejectedRepeat(result, 'taskNotPending')) {
      // The task may have started because of an earlier attempt of this call.
      const task = await this.getTask(id);
      if (isUpdateApplied(task, wanted)) return task;
    }
    throw fromProblem(result.problem);
  }

  /**
   * Changes the pending tasks that match the filter, as `updateTask` does. If the leader refuses a
   * task, it still updates the others. Tasks that are submitted later are not affected. The call
   * continues after a failover.
   * @throws QuorateError invalidRequest if the filter is empty or has an undefined field. After
   * any other error, repeat the call to update the remaining tasks.
   */
  async updateTasks(
    filter: BulkFilter<Name>,
    update: WithDates<TaskUpdate>,
    options: { readonly onProgress?: (progress: BulkResult) => void } = {},
  ): Promise<BulkResult> {
    checkOptions('updateTasks', update, { priority: true, runAt: true });
    checkOptions('updateTasks', options, { onProgress: true });
    const request = {
      ...toQuery<TaskUpdate>(update),
      filter: toQuery(requireFilter('updateTasks', filter)),
    };
    return changeAll(this.caller, 'updateTasks', request, options.onProgress);
  }

  /**
   * Deletes a finished task with its input and result, and all its members, children and further
   * descendants. A child whose undoing is outstanding stays. After an error, repeat the call:
   * once a delete has begun, the task cannot be retried any more.
   *
   * `descendants` counts the other tasks that were deleted, without workflows. It is null if the
   * number is unknown, as after a lost response. To count them beforehand, call
   * `deleteTasks({ ids: [id] }, { dryRun: true })`.
   * @throws QuorateError taskNotFound; taskNotFinished, also for a descendant; permissionDenied if
   * the token may not delete every descendant; descendantsUnknown, after the delete, if retention has
   * removed the links to a child that may belong to the task.
   */
  async deleteTask(id: string): Promise<{ readonly descendants: number | null }> {
    const result = await this.caller.execute('deleteTask', { params: { id } });
    if (result.kind === 'rejected' && !isRejectedRepeat(result, 'taskNotFound'))
      throw fromProblem(result.problem);

    // A try without a response may have deleted some of the descendants, or all.
    const isCounted = result.kind === 'ok' && !result.ambiguous;
    return { descendants: isCounted ? (result.response.descendants ?? null) : null };
  }

  /**
   * Deletes the finished tasks that match the filter, each with its descendants, as `deleteTask`
   * does. If the leader refuses a task, it still deletes the others. Tasks that finish later are not
   * affected. The call continues after a failover.
   *
   * A task whose undoing is outstanding is left out, and counts as rejected, unless the filter has
   * `ids` or `undo: 'outstanding'`. With `dryRun`, the call changes nothing, and reports how many
   * tasks match, how many `descendants` would go with them, and which tasks would be left out. A dry
   * run does not predict other refusals.
   * @throws QuorateError invalidRequest if the filter is empty, has an undefined field, or matches
   * more than 500,000 tasks. After any other error, repeat the call to delete the remaining tasks.
   */
  async deleteTasks(
    filter: BulkFilter<Name>,
    options: {
      readonly dryRun?: boolean;
      readonly onProgress?: (progress: BulkResult) => void;
    } = {},
  ): Promise<BulkResult> {
    checkOptions('deleteTasks', options, { dryRun: 'boolean', onProgress: true });
    const { onProgress, ...rest } = options;
    const request = { ...rest, filter: toQuery(requireFilter('deleteTasks', filter)) };
    return changeAll(this.caller, 'deleteTasks', request, onProgress);
  }

  /**
   * Deletes the tasks that finished more than `olderThan` ago (such as `'7d'`, or a number of
   * milliseconds), together with their results. The response has the number of deleted tasks in
   * `purged`. Repeat the call for as long as `more` is true. The token needs the role `operate`.
   * @throws QuorateError invalidRequest if the filter has an undefined field, or if `olderThan` is
   * less than a second but not 0.
   */
  async purgeTasks(
    olderThan: Duration,
    filter: PurgeFilter = {},
  ): Promise<ResponseOf<'purgeTasks'>> {
    requireFields('purgeTasks', 'the filter', filter);
    checkOptions('purgeTasks', filter, { kind: true, queue: true, state: true });
    requireValues('purgeTasks', filter);
    return this.caller.request('purgeTasks', { body: { ...filter, olderThan } });
  }
}

function isUpdateApplied(task: TaskView, update: WithDates<TaskUpdate>): boolean {
  const { priority = task.priority, runAt = 'now' } = update;
  if (priority !== task.priority) return false;
  return runAt === 'now' || new Date(toEpochMs(runAt)).getTime() <= task.runAt;
}

/*
 * Decides what happens when a task's unique key is already taken, either at a submit or when a
 * member of a workflow becomes ready. Suppose that task A is rebuilding an index, and two changes
 * submit tasks B and C with the same key. With `coalesce`, B waits for A, and then C replaces B. So
 * exactly one more rebuild follows, with the newest input.
 *
 * A key has one *holder* (A in the example) and at most one *waiter* (B). The newer of the two is
 * the new task's *rival*. There are four ways to resolve the conflict:
 *
 * - `reject`: The new task is refused with `uniqueConflict`.
 * - `ignore`: The new task is dropped, and the caller gets the rival instead. But a cancelled rival
 *   will not do the caller's work, so the new task then starts when the holder has ended. The same
 *   applies to a rival that is being undone.
 * - `replace`: The holder and the waiter are cancelled. The new task starts when the holder has
 *   ended.
 * - `coalesce`: The rival is cancelled, unless it is running or has begun its steps. In those cases
 *   the new task waits for the rival.
 *
 * These rules also apply:
 *
 * - If the rival is of another kind or has another handler, the result is always a conflict.
 * - It is also a conflict if a task from outside an application would replace a task that uses the
 *   application's secrets (`mayReplace`).
 * - A task's input is never overwritten. Every submit has its own id, so a submit that is repeated
 *   late cannot bring back an old input.
 * - A task inherits the backoff of the task that it replaces. Otherwise a stream of submits would
 *   flood a failing service.
 * - With `coalesce`, the new task also inherits the old task's place in the queue. Otherwise a key
 *   that changes faster than the backlog drains would never run. The place is not inherited by a
 *   workflow, or by a task in a group or an ordered queue.
 *
 * Rules: docs/guides/tasks.md#unique-keys.
 */

import { findOutOfScope, toScope } from '../../../model/access/scope.ts';
import type { Outcome } from '../../../model/command.ts';
import type { Revision, TaskId } from '../../../model/ids.ts';
import { listSecretIds, toSecretOwner } from '../../../model/secret.ts';
import {
  type FullSpec,
  handlerOf,
  type TaskSpec,
  type TaskState,
  type Unique,
} from '../../../model/task.ts';
import { hasHistory } from '../../../model/tasks/attempts.ts';
import { HANDED_BACK } from '../../../model/tasks/prefetch.ts';
import { withOptions } from '../../../model/tasks/spec.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { hasRule } from '../../../model/versions.ts';
import { getEnding, workflowOf } from '../../../model/workflow.ts';
import { sameJson } from '../../codec/json.ts';
import { listOpenChildren } from '../../queries/steps/history.ts';
import { isBeingCancelled } from '../../queries/tasks/cancellation.ts';
import { isInOrderedGroup } from '../../state/queues/table.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeTask, findEnded } from '../../state/tasks/change.ts';
import { replacesOthers, scopedKey } from '../../state/tasks/unique-keys.ts';
import { addTask, type CarriedOver } from './create.ts';
import { cancel } from './finish.ts';

/** The newest task that has a key or waits for it. */
export interface Rival {
  readonly taskId: TaskId;
  readonly state: TaskState;
  readonly revision: Revision;
  /** The rival's entry, or null if the rival has finished. */
  readonly task: TaskEntry | null;
  /** The task that has the key: either the rival itself, or the task for which the rival waits. */
  readonly holderId: TaskId;
  /** Whether the new task may join or replace the rival. */
  readonly isAlike: boolean;
}

/** Returns null if `spec` has no unique key, or the key is free. */
export function findRival(context: ApplyContext, spec: TaskSpec): Rival | null {
  const { tasks, uniqueKeys, nowMs } = context.state;
  if (spec.own.unique === null) return null;
  const key = scopedKey(spec, spec.own.unique.key);
  const holder = uniqueKeys.getHolder(key, nowMs);
  if (holder === null) return null;

  const { taskId: holderId, retained } = holder;
  const isLike = (kind: string, handler: string | null): boolean =>
    kind === spec.options.kind && handler === handlerOf(spec.run);

  // The holder has finished, and has retained the key for its `ttl`.
  if (retained !== null) {
    const { state, submittedRevision: revision, kind, handler } = retained;
    const ended = kind === 'workflow' ? findEnded(context, holderId) : null;
    const isAlike = isLike(kind, handler) && (ended === null || isAlikeWorkflow(spec, ended));
    return { taskId: holderId, state, revision, task: null, holderId, isAlike };
  }

  const task = tasks.get(uniqueKeys.getWaiter(key) ?? holderId) as TaskEntry;
  const isAlike =
    isLike(task.options.kind, handlerOf(task.run)) &&
    [task, tasks.get(holderId) as TaskEntry].every(
      (other) => isAlikeWorkflow(spec, other) && mayReplace(spec, other),
    );
  const { id: taskId, status, submitted } = task;
  return { taskId, state: status.state, revision: submitted.revision, task, holderId, isAlike };
}

/**
 * Cancelling a task with secrets requires the right to deploy its application. The caller is not
 * known here, so the new task itself must prove that right: it uses secrets of the same
 * application, or is a run of the same schedule.
 */
function mayReplace(spec: TaskSpec, other: TaskSpec): boolean {
  const [owner] = listSecretIds(other.options).map(toSecretOwner);
  if (owner === undefined || !replacesOthers(spec.own.unique as Unique)) return true;
  if (listSecretIds(spec.options).map(toSecretOwner).includes(owner)) return true;
  const { application, scheduleId } = spec.options;
  return application === owner && scheduleId === other.options.scheduleId;
}

/**
 * Two arrays are alike if they run the same work. Two graphs may have different tasks, as long as
 * the caller's scope covers the other graph too.
 */
function isAlikeWorkflow(spec: TaskSpec, other: TaskSpec): boolean {
  const [own, others] = [workflowOf(spec), workflowOf(other)];
  if (own === undefined || others === undefined) return true;
  if (own.array === undefined && others.array === undefined)
    return findOutOfScope(toScope(spec.own.links?.scope), other) === null;
  return own.array !== undefined && others.array !== undefined && sameJson(own.uses, others.uses);
}

/** Returns the outcome for a task that cannot replace or follow its rival, else null. */
export function checkRival(context: ApplyContext, spec: TaskSpec, rival: Rival): Outcome | null {
  const { key, onConflict } = spec.own.unique as Unique;
  const { taskId, state, revision } = rival;
  if (onConflict === 'reject' || !rival.isAlike)
    return { code: 'uniqueConflict', taskId: spec.id, key, holder: taskId };

  const joinsRival =
    onConflict === 'ignore' && !isCancelled(context, rival) && !isGivingUpKey(context, rival);
  return joinsRival ? { code: 'existing', taskId, state, revision } : null;
}

/**
 * Whether the rival can no longer succeed, only waits for its own undoing or that of its children,
 * and will free the key when it ends. A new task is then treated as if the rival had ended already.
 */
export function isGivingUpKey({ state }: ApplyContext, { task }: Rival): boolean {
  if (task === null || !hasRule(state, 'undoingCountsAsEnded')) return false;

  const { closing, undoReason, history } = task.status;
  const mayHaveUndos = history?.undo !== undefined || listOpenChildren(state, task).length > 0;
  const canSucceed = closing === null ? undoReason === null : closing.state === 'succeeded';
  const keepsKey = task.submitted.at + (task.own.unique as Unique).ttl > state.nowMs;
  return mayHaveUndos && !canSucceed && !keepsKey;
}

/** Whether the rival is being cancelled, or was cancelled and has kept its key for a `ttl`. */
function isCancelled(context: ApplyContext, { task, taskId, state, revision }: Rival): boolean {
  if (task !== null) return isBeingCancelled(context.state, task);
  if (state !== 'cancelled') return false;

  // A skipped task has the same state, but has done all that there was to do.
  const ended = findEnded(context, taskId);
  const wasSkipped =
    ended?.submitted.revision === revision && getEnding(ended).outcome === 'skipped';
  return !wasSkipped;
}

/** Cancels the tasks that `spec` replaces, and returns what it inherits from them, or null. */
export function replaceRival(
  context: ApplyContext,
  spec: TaskSpec,
  { task, taskId, holderId, state }: Rival,
): CarriedOver | null {
  if (task === null) return null;
  if (spec.own.unique?.onConflict === 'ignore') {
    // The rival is already being cancelled. If it is the waiter, it must give up that place now.
    if (taskId !== holderId) cancel(context, taskId, 'its workflow has stopped');
    return null;
  }

  const { tasks, nowMs } = context.state;
  const isCoalesced = spec.own.unique?.onConflict === 'coalesce';
  const isWorkflow = spec.options.kind === 'workflow';
  // A workflow is pending until it ends, so it counts as running once it has the key.
  const isRunning = isWorkflow ? taskId === holderId : state !== 'pending';
  const hasBegun = task.status.inProgress || (taskId === holderId && hasHistory(task));
  if (isCoalesced && (isRunning || hasBegun)) return null;

  const replacedIds = isCoalesced ? [taskId] : new Set([taskId, holderId]);
  let backoffUntil: ClusterTime = 0;
  for (const id of replacedIds) {
    const replaced = tasks.get(id) as TaskEntry;
    if (replaced.status.backoffUntil > nowMs) backoffUntil = replaced.status.backoffUntil;
    replace(context, replaced, spec.id);
  }

  const { postponedSeq } = task.status;
  if (isCoalesced && mayInheritPlace(context, spec))
    return { status: { backoffUntil, inheritsSeq: true, postponedSeq }, queuedSeq: task.queuedSeq };
  return backoffUntil === 0 ? null : { status: { backoffUntil } };
}

const mayInheritPlace = ({ state }: ApplyContext, spec: TaskSpec): boolean =>
  spec.options.kind !== 'workflow' &&
  spec.own.group === '' &&
  !isInOrderedGroup(state.queues, spec);

/**
 * Replaces the rival, if there is one, and adds the task. If the task would be due later than
 * `unique.maxWait` allows, its due time is brought forward, as `updateTask` would do.
 */
export function addInPlaceOf(context: ApplyContext, spec: FullSpec, rival: Rival | null): void {
  const carried = rival && replaceRival(context, spec, rival);
  const { unique, runAt, delay } = spec.own;
  if (!unique?.maxWait) {
    addTask(context, spec, carried);
    return;
  }

  const now = context.submitted.at;
  // `maxWait` counts from the first of a series of tasks that have replaced each other without
  // running. Once the rival has begun to run, a new series starts.
  const waiting = rival?.task && hasOnlyWaited(rival.task) ? rival.task : null;
  const debouncedSince = waiting?.status.debouncedSince || (waiting?.submitted.at ?? now);
  const remainingMs = Math.max(0, debouncedSince + unique.maxWait - now);

  // A repeated submit is compared with the options as they were requested.
  const original = { priority: spec.options.priority, runAt, delay };
  const due = { delay: Math.min(delay, remainingMs), runAt: Math.min(runAt, now + remainingMs) };
  addTask(context, withOptions(spec, due), {
    ...carried,
    status: { ...carried?.status, debouncedSince, original },
  });
}

/** Whether the task has had no attempt, apart from a prefetched one that was handed back. */
const hasOnlyWaited = ({ status }: TaskEntry): boolean =>
  status.attempts.every(({ outcome, reason }) => outcome === 'released' && reason === HANDED_BACK);

export function replace(context: ApplyContext, task: TaskEntry, replacedBy: TaskId): void {
  if (!task.status.cancelRequested && task.status.closing === null)
    changeTask(context, task, { replacedBy });
  cancel(context, task.id, `replaced by task ${replacedBy}, which has the same unique key`);
}

/*
 * The unique keys of workflow members. A member looks at its key only when its dependencies are
 * met. The *holder* is the task that has the key. The *rival* is the task with which the member
 * conflicts: the holder, or a task that waits to follow the holder (tasks/unique-keys.ts).
 *
 * Suppose that two workflows both have a member that builds the same image, with `onConflict:
 * ignore`. The second member cannot simply be dropped, because other members depend on it. Instead
 * it *joins* the holder of the key: it waits for the holder, and then *shares* the holder's outcome
 * and result. If the holder is cancelled, the member looks at the key again.
 *
 * *Work units* limit how much of this one batch does (end-tasks.ts).
 */

import type { TaskId } from '../../../model/ids.ts';
import type { FinishedState, Task, Unique } from '../../../model/task.ts';
import { getEnding, STOP_LEVELS, workflowOf } from '../../../model/workflow.ts';
import { recordBytes } from '../../codec/payload.ts';
import { listOpenChildren } from '../../queries/steps/history.ts';
import { findAwaited } from '../../queries/tasks/awaited-tasks.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeLinks, changeTask, findEnded } from '../../state/tasks/change.ts';
import { isOverdue } from '../../state/tasks/deadlines.ts';
import { copyResult } from '../../state/tasks/payloads.ts';
import { isLater, replacesOthers, scopedKey, toClaim } from '../../state/tasks/unique-keys.ts';
import { setKeyClaim } from '../tasks/create.ts';
import { missDeadline } from '../tasks/deadlines.ts';
import { finishTask, stopWorkflow } from '../tasks/finish.ts';
import {
  checkRival,
  findRival,
  isGivingUpKey,
  type Rival,
  replace,
  replaceRival,
} from '../tasks/unique-keys.ts';
import { BYTES_PER_WORK_UNIT, endTask, getSearchCost } from './end-tasks.ts';

/**
 * Whether the task can take the outcome of a finished holder of its key, instead of running. A
 * retried task does not accept a failure from before its retry.
 */
function canShare(task: Task, holder: Task): boolean {
  const { outcome, hasRun } = getEnding(holder);
  if (outcome === 'failed' && (holder.status.finishedAt ?? 0) < task.status.retriedAt) return false;
  return hasRun && outcome !== 'cancelled' && describeElements(task) === describeElements(holder);
}

/** A text that is equal for two arrays with the same elements, and for any two plain tasks. */
function describeElements(task: Task): string {
  const { uses, array, inputs, matrix } = workflowOf(task) ?? {};
  return JSON.stringify([uses, array?.from, array?.to, inputs, matrix]);
}

/** Takes the key, joins its holder, or ends the task. Returns the cost in work units. */
export function resolveKey(context: ApplyContext, task: TaskEntry): number {
  const { state } = context;
  const unique = task.own.unique as Unique;

  const { joined } = task.own.links ?? {};
  const ended = joined === undefined ? null : findEnded(context, joined);
  if (ended !== null && canShare(task, ended)) return shareEnd(context, task, ended);

  // A child is accepted after its deadline. It will never run, so it must not cancel a task that can.
  const isTooLateToReplace = replacesOthers(unique) && isOverdue(task, state.nowMs);
  if (isTooLateToReplace) {
    missDeadline(context, task.id);
    return 0;
  }

  // With `replace` or `coalesce`, the newest task wins. A task that was submitted after this member
  // may have claimed the key while the member was waiting for its dependencies.
  const newerTaskId =
    replacesOthers(unique) && state.uniqueKeys.findLaterSubmit(task, scopedKey(task, unique.key));
  const rival = findRival(context, task);
  // A retried task may find its own key, which its `ttl` has kept.
  const refusal =
    rival === null || rival.taskId === task.id ? null : checkRival(context, task, rival);

  if (rival !== null && refusal?.code === 'uniqueConflict') refuse(context, task, rival.taskId, '');
  else if (newerTaskId) replace(context, task, newerTaskId);
  else if (rival?.task != null) return waitForRival(context, task, rival);
  else if (rival !== null && refusal?.code === 'existing')
    joinFinishedOrClaim(context, task, rival);
  else setKeyClaim(context, task, { isClaimed: true });
  return 0;
}

/** The rival has finished, and keeps the key for its `ttl`. The task joins it if it can. */
function joinFinishedOrClaim(context: ApplyContext, task: TaskEntry, rival: Rival): void {
  const holder = findEnded(context, rival.taskId);
  // Compare revisions, because a later task may have reused the rival's id.
  const isStillStored = holder !== null && holder.submitted.revision === rival.revision;
  if (isStillStored && canShare(task, holder)) changeLinks(context, task, { joined: holder.id });
  else setKeyClaim(context, task, { isClaimed: true });
}

/** Joins or replaces an unfinished task. Returns the cost in work units. */
function waitForRival(context: ApplyContext, task: TaskEntry, rival: Rival): number {
  const { onConflict } = task.own.unique as Unique;
  // Waiting for the holder is a deadlock if the holder in turn waits for this task. That is only
  // possible if the holder is kept instead of cancelled.
  const hasMembers =
    task.options.kind === 'workflow' ||
    listOpenChildren(context.state, context.state.tasks.get(rival.holderId) as Task).length > 0;
  const isKept = onConflict === 'ignore' || (onConflict === 'coalesce' && hasMembers);
  const predecessorIds = isKept ? [rival.holderId, rival.taskId] : [];
  const awaited = findAwaited(context.state, predecessorIds);

  // `awaited` has everything that the holder waits for, and is null if that is too much to search.
  const mayDeadlock = awaited === null || awaited.ends.has(task.id) || awaited.parents.has(task.id);
  // Only a later submit can wait for a key, so an earlier member still shares the rival's failure.
  const followsRival =
    isGivingUpKey(context, rival) && isLater(toClaim(task), toClaim(rival.task as Task));
  if (mayDeadlock)
    refuse(context, task, rival.taskId, ', and waits for this task or for too many others');
  else if (onConflict === 'ignore' && !followsRival)
    changeLinks(context, task, { joined: rival.taskId });
  else {
    const backoffUntil = replaceRival(context, task, rival)?.status.backoffUntil ?? 0;
    changeTask(context, task, { backoffUntil });
    setKeyClaim(context, task, { isClaimed: true });
  }
  return getSearchCost(awaited);
}

/**
 * Called after a retry. The retried task waits for other tasks again, which may close a cycle
 * through a member that has joined the holder of its key. So every such member that the task waits
 * for checks its key again, which detects the cycle. Returns the cost in work units.
 */
export function recheckJoins(context: ApplyContext, id: TaskId): number {
  const { tasks, graph } = context.state;
  const awaited = findAwaited(context.state, [id]);
  for (const awaitedId of awaited?.ends ?? []) {
    const hasJoinedUnfinished = graph.nodes.get(awaitedId)?.joined?.target.end === null;
    if (hasJoinedUnfinished)
      changeLinks(context, tasks.get(awaitedId) as TaskEntry, { joined: undefined });
  }
  return getSearchCost(awaited);
}

function refuse(context: ApplyContext, task: TaskEntry, holder: TaskId, detail: string): void {
  const reason = `task ${holder} has the unique key ${JSON.stringify(task.own.unique?.key)}${detail}`;
  endTask(context, task, { outcome: 'failed', cause: task.id, reason, code: 'uniqueConflict' });
}

/**
 * Gives the task the outcome of the holder, and returns the cost in work units. An array is only
 * stopped here. advance.ts then finishes each element like its counterpart in the holder.
 */
function shareEnd(context: ApplyContext, task: TaskEntry, holder: Task): number {
  const shares = holder.status.state as FinishedState;
  if (task.options.kind !== 'workflow') return finishLike(context, task, holder, shares);
  const reason = `array ${holder.id} had the unique key`;
  const level = STOP_LEVELS.force;
  stopWorkflow(context, task, { outcome: 'cancelled', cause: holder.id, reason, level, shares });
  return 0;
}

/**
 * Finishes a pending task with the state and result of `twin`, which has done the same work. If the
 * twin is gone, the task gets the state `fallback` without that result. Returns the cost in work
 * units.
 */
export function finishLike(
  context: ApplyContext,
  task: TaskEntry,
  twin: Task | null,
  fallback: FinishedState,
): number {
  const { state = fallback, result = null } = twin?.status ?? {};
  const isCancelled = twin !== null && getEnding(twin).outcome === 'cancelled';
  const kept = isCancelled ? null : result;

  changeLinks(context, task, { hasRunElsewhere: true });
  const copy = copyResult(context.state, kept, context.lookup);
  finishTask(context, task, state as FinishedState, copy, `${state} under its unique key`);
  return (JSON.stringify(kept).length + recordBytes(kept?.payload)) / BYTES_PER_WORK_UNIT;
}

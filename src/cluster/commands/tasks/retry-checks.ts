/*
 * Decides whether a finished task may be retried (retry.ts). Each check returns a refusal or null,
 * and leaves the state unchanged. The leader predicts most refusals, and lists all of them in
 * manager/api/handlers/run-again/reasons.ts.
 *
 * In an ordered queue, a failed task can *halt* its group, so that the tasks behind it wait for its
 * retry. `graph.targets` has the tasks on which unfinished tasks depend. `findAwaited` collects all
 * tasks for which some tasks wait (`ends`), or returns null if they are too many, which counts as a
 * possible deadlock.
 */

import type { Deadline, Outcome } from '../../../model/command.ts';
import { scheduleId, type TaskId } from '../../../model/ids.ts';
import { type Halt, queueOf } from '../../../model/queue.ts';
import { isRunOf } from '../../../model/schedule.ts';
import type { AbortedStepsChoice } from '../../../model/steps/history.ts';
import { getUndoState, hasUndoBegun } from '../../../model/steps/undo.ts';
import { RECORD_LOST, type Task, type TaskSpec } from '../../../model/task.ts';
import { getArchiveSha256 } from '../../../model/tasks/archive.ts';
import { withStatus } from '../../../model/tasks/spec.ts';
import { shell } from '../../../model/text/shell.ts';
import { hasRule } from '../../../model/versions.ts';
import { AFTER_ROLLBACK_FLAG, dependencyId, OVERRIDE_ADVICE } from '../../../model/workflow.ts';
import { listOpenChildren } from '../../queries/steps/history.ts';
import { findAwaited } from '../../queries/tasks/awaited-tasks.ts';
import { findTaskOrRemains, type Reader } from '../../queries/workflows/workflows.ts';
import { withCorrection } from '../../state/clock-corrections.ts';
import { findOldPlace } from '../../state/queues/groups.ts';
import { checkQueueSpace, isInOrderedGroup } from '../../state/queues/table.ts';
import { diskBytes, droppableBytes, taskBytes } from '../../state/sizes.ts';
import type { ApplyContext, ClusterState, TaskEntry } from '../../state/state.ts';
import { isOverdue, nextDeadline } from '../../state/tasks/deadlines.ts';
import { scopedKey } from '../../state/tasks/unique-keys.ts';
import { checkTaskSpace } from '../../state/usage.ts';
import { findOwnHalt, waitsForRetry } from '../queues/ordered-groups.ts';
import { findForcedDescendant } from '../steps/forced-descendants.ts';
import { findMissingChoice, findRetryObstacle } from '../steps/manual-retry.ts';
import { getSearchCost } from '../workflows/end-tasks.ts';
import { findUnfinishedDelete } from './delete-mark.ts';
import { findDependency, mayRunWithoutDependencies } from './lost-dependencies.ts';

/** The work units (end-tasks.ts) spent so far. Each check adds its own cost. */
export type Cost = { units: number };

/** What a retry does with the steps of a handler. The fields are those of the command `retry`. */
export interface StepChoices {
  readonly fresh?: boolean | undefined;
  readonly abortedSteps?: AbortedStepsChoice | undefined;
  /** Set if a cancel reopens the task in order to undo it. This is the reason of that cancel. */
  readonly cancelReason?: string | undefined;
  /** A workflow is reopened only so that one of its members can be undone. */
  readonly isForUndo?: boolean;
  /** A workflow is reopened for one of its members, and other members stay failed or cancelled. */
  readonly leavesFailures?: boolean;
}

/** Whether the reopened task will run nothing but the undos of its steps. */
export const onlyUndoes = (task: Task, { cancelReason }: StepChoices): boolean =>
  cancelReason !== undefined || (hasUndoBegun(task) && getUndoState(task) === 'outstanding');

type TaskRefusal = Extract<Outcome, { readonly code: 'retryRejected' | 'deadlineExceeded' }>;

export const rejected = (taskId: TaskId, reason: string): TaskRefusal => ({
  code: 'retryRejected',
  taskId,
  reason,
});

export const adviseAfterRollback = (id: TaskId): string =>
  `${OVERRIDE_ADVICE}${shell`quorate retry ${AFTER_ROLLBACK_FLAG} ${id}`} (afterRollback in the SDK)`;

/** Returns why a finished task cannot be reopened, or null. */
export function checkRetry(
  context: ApplyContext,
  finished: Task,
  cost: Cost,
  choices: StepChoices,
): Outcome | null {
  return (
    checkRetriedKind(context, finished) ??
    checkRecord(context, finished) ??
    checkOpenChildren(context, finished) ??
    checkForgottenUndo(context, finished, choices) ??
    (onlyUndoes(finished, choices) ? null : checkWork(context, finished, choices)) ??
    checkRetrySpace(context.state, finished, choices.fresh) ??
    checkLinks(context, finished, cost, choices)
  );
}

/** The refusals that do not stand in the way of an undoing. */
const checkWork = (reader: Reader, task: Task, choices: StepChoices): TaskRefusal | null =>
  (choices.isForUndo ? null : checkArchive(reader, task)) ??
  (choices.fresh ? null : checkReplay(reader, task)) ??
  checkDeadline(reader, task) ??
  (choices.abortedSteps ? null : checkAbortedSteps(reader, task, choices));

export function checkRecord(reader: Reader, task: Task): TaskRefusal | null {
  const unfinishedDelete = findUnfinishedDelete(reader, task);
  if (unfinishedDelete !== null) return rejected(task.id, unfinishedDelete);

  const error = task.status.result?.errors.at(-1);
  if (error?.name !== RECORD_LOST.name || error.code !== RECORD_LOST.code) return null;
  return rejected(task.id, `after disk damage, ${error.message}: submit a new task`);
}

export const checkOpenChildren = ({ state }: Reader, task: Task): TaskRefusal | null =>
  listOpenChildren(state, task).some(({ status }) => status.cancelRequested)
    ? rejected(task.id, 'its children are still being cancelled: wait for their end')
    : null;

export function checkForgottenUndo(_: Reader, task: Task, { fresh }: StepChoices) {
  if (!fresh || getUndoState(task) !== 'outstanding') return null;
  const command = shell`quorate ${hasUndoBegun(task) ? 'retry' : 'cancel'} ${task.id}`;
  const reason = `it would forget the steps that must still be undone. First run: ${command}`;
  return rejected(task.id, reason);
}

export function checkReplay(reader: Reader, task: Task): TaskRefusal | null {
  const obstacle = findRetryObstacle(reader, task) ?? findForcedDescendant(reader, task);
  return obstacle === null ? null : rejected(task.id, obstacle);
}

export function checkAbortedSteps(reader: Reader, task: Task, { fresh }: StepChoices) {
  const missingChoice = fresh ? null : findMissingChoice(reader, task);
  return missingChoice === null ? null : rejected(task.id, missingChoice);
}

export function checkDeadline({ state }: Reader, finished: Task): TaskRefusal | null {
  const retried = withStatus(withCorrection(state, finished), {
    state: 'pending',
    finishedAt: null,
    result: null,
  });
  if (!isOverdue(retried, state.nowMs)) return null;
  const deadline = nextDeadline(retried)?.deadline as Deadline;
  return { code: 'deadlineExceeded', taskId: finished.id, deadline };
}

export function checkArchive(reader: Reader, task: Task): TaskRefusal | null {
  const sha256 = getArchiveSha256(task);
  if (sha256 === null) return null;
  const owner = listLineage(reader, task).at(-1) as TaskSpec;
  if (reader.state.archives.get(owner.id)?.payload.sha256 === sha256) return null;
  return rejected(task.id, 'the files that were sent with it are no longer kept: submit it again');
}

export function checkRetriedKind(_: Reader, { id, options: { kind, serviceId } }: Task) {
  if (kind === 'instance')
    return rejected(id, `it was an instance of service ${serviceId}, which replaces it`);
  if (kind === 'backup')
    return rejected(
      id,
      'it has backed up or restored a volume: use quorate volumes backup or quorate volumes restore',
    );
  if (serviceId !== null)
    return rejected(
      id,
      `it was a preflight or the beforeRollout of service ${serviceId}: apply that again`,
    );
  return null;
}

function checkRetrySpace(state: ClusterState, finished: Task, fresh = false): Outcome | null {
  const bytes = taskBytes(finished) + state.optionPool.getAddedBytes(finished.options);
  const bytesOnDisk = diskBytes(fresh ? withStatus(finished, { history: null }) : finished);
  // The tasks behind a halt may have filled the queue, and only this retry lets them run.
  const needsRoom =
    finished.options.kind === 'job' && findOwnHalt(state, finished.id) === undefined;

  return (
    checkTaskSpace(state, bytes, bytesOnDisk, droppableBytes(finished)) ??
    (needsRoom ? checkQueueSpace(state.queues, queueOf(finished)) : null)
  );
}

/**
 * A retry never takes a unique key away from another task, so a taken key is a conflict. The
 * exception is a member with `ignore`, which can join the holder instead.
 */
export function checkKey(state: ClusterState, task: Task): Outcome | null {
  const { uniqueKeys, nowMs } = state;
  const { unique, links } = task.own;
  if (unique === null) return null;
  const canJoinHolder = links?.parent !== undefined && unique.onConflict === 'ignore';
  if (canJoinHolder) return null;

  // A free key counts as the task's own.
  const holder = uniqueKeys.getHolder(scopedKey(task, unique.key), nowMs)?.taskId ?? task.id;
  return holder === task.id || passesKeyHolder(state, task)
    ? null
    : { code: 'uniqueConflict', taskId: task.id, key: unique.key, holder };
}

/**
 * Whether the failed task has halted its group, and its unique key now belongs to a task that waits
 * behind that halt. The holder then keeps the key, and the retried task runs without a key. The
 * order of their group keeps the two apart.
 */
export function passesKeyHolder(state: ClusterState, task: Task): boolean {
  const { unique } = task.own;
  const holder = unique && state.uniqueKeys.getHolder(scopedKey(task, unique.key), state.nowMs);
  // `retained` is null while the holder is unfinished.
  return holder?.retained === null && waitsForRetry(state, holder.taskId, task.id);
}

/**
 * The retry of a scheduled run obeys the schedule's current `overlap`, even if the run was
 * submitted without the unique key that enforces that setting.
 */
export function checkOverlap(state: ClusterState, task: Task): Outcome | null {
  const { schedules } = state;
  const schedule = schedules.get(scheduleId(task.options.scheduleId));
  if (schedule === undefined || !isRunOf(schedule, task)) return null;
  const key = schedule.task.own.unique?.key;
  const holder = schedules
    .findOverlapping(schedule)
    .find(({ id }) => !waitsForRetry(state, id, task.id))?.id;
  return key && holder ? { code: 'uniqueConflict', taskId: task.id, key, holder } : null;
}

function checkLinks(
  context: ApplyContext,
  task: Task,
  cost: Cost,
  choices: StepChoices,
): Outcome | null {
  const { id } = task;
  const { links } = task.own;
  // A digest is what remains of a deleted task, and has too little to run again.
  if (links?.isDigest === true) return { code: 'taskNotFound', taskId: id };

  const dependency = findMissingDependency(context, task);
  if (dependency !== null && !maySkipDependencies(context, task, choices))
    return { code: 'dependencyNotFound', taskId: id, dependency };
  return checkOrder(context, task, cost);
}

export function findMissingDependency(context: Reader, task: Task): TaskId | null {
  return listDependencyIds(task).find((id) => findDependency(context, task, id) === null) ?? null;
}

/** An undoing waits for no dependency, so a dependency that is gone must not prevent it. */
export function maySkipDependencies(reader: Reader, task: Task, choices: StepChoices): boolean {
  if (choices.isForUndo || onlyUndoes(task, choices))
    return hasRule(reader.state, 'undoingWithoutDependencies');
  return mayRunWithoutDependencies(reader, task);
}

/**
 * Refuses a retry that could deadlock in an ordered group. Suppose that B depends on the failed
 * task A, and both are in that group. A retry would put A behind B, so each would wait for the
 * other.
 */
function checkOrder(context: ApplyContext, spec: TaskSpec, cost: Cost): Outcome | null {
  const { tasks, graph, queues } = context.state;
  const halt = findOwnHalt(context.state, spec.id);
  if (graph.targets.size === 0 && halt === undefined) return null;

  const lineage = listLineage(context, spec);
  if (halt !== undefined) return checkOldPlace(context.state, halt, lineage, cost);

  // A deadlock needs an unfinished task that depends on the retried task or on its workflows.
  const awaited = lineage.find(({ id }) => graph.targets.has(id));
  if (awaited === undefined) return null;

  // Leave out what earlier retries have checked: the dependencies of a workflow that is already
  // unfinished, and the other members of the awaited workflow.
  const unchecked = awaited === spec ? lineage : lineage.filter(({ id }) => !tasks.has(id));
  const isMemberOfAwaited = (id: TaskId) => graph.nodes.get(id)?.parent?.record.id === awaited.id;
  const dependencies = unchecked.flatMap(listDependencyIds).filter((id) => !isMemberOfAwaited(id));
  if (!isInOrderedGroup(queues, spec) && !waitsInOrderedGroup(context.state, dependencies, cost))
    return null;

  return rejected(
    spec.id,
    `it would wait for a group that runs in order, and unfinished tasks depend on ${awaited.id}: wait for them, or cancel them`,
  );
}

/** The task, followed by the array and workflow that contain it, innermost first. */
function listLineage(context: Reader, spec: TaskSpec): TaskSpec[] {
  const parentId = spec.own.links?.parent;
  const parent = parentId && findTaskOrRemains(context, parentId);
  return parent ? [spec, ...listLineage(context, parent)] : [spec];
}

export const listDependencyIds = (task: TaskSpec): TaskId[] =>
  task.own.links?.dependsOn.map(dependencyId) ?? [];

/**
 * Like `checkOrder`, for a task that returns to its old place in a halted group. `lineage` has the
 * task, and then its workflows.
 */
function checkOldPlace(
  state: ClusterState,
  halt: Halt,
  lineage: TaskSpec[],
  cost: Cost,
): Outcome | null {
  const group = state.queues.byName.get(halt.queue)?.groups.get(halt.group);
  const previous = group && findOldPlace(group, halt.groupSeq);
  const next = previous ? previous.next : group?.first;

  const before = lineage.flatMap(listDependencyIds);
  // PERF: the previous task in the group can wait for the retried task only through a dependency or
  // children, so it is searched only in those cases.
  if (previous && lineage.some(({ id, own }) => state.graph.targets.has(id) || own.links?.owner))
    before.push(previous.id);

  const awaited = findAwaited(state, before);
  cost.units += getSearchCost(awaited);

  // These tasks cannot end before the retried task, so the retried task must not wait for them.
  const behind = next ? [...lineage, next] : lineage;
  const isSafe = behind.every((task) => awaited !== null && !awaited.ends.has(task.id));
  if (isSafe) return null;
  return rejected(
    halt.taskId,
    `at its place in group ${halt.group} it would wait for a task that waits for it: resume the queue after it, and then retry it`,
  );
}

/** Whether one of these tasks, or one that they wait for, is behind another in an ordered group. */
export function waitsInOrderedGroup(state: ClusterState, ids: TaskId[], cost: Cost): boolean {
  const { tasks, queues } = state;
  if (ids.length === 0 || ![...queues.byName.values()].some(({ settings }) => settings.ordered))
    return false;

  const isBehind = (task: TaskEntry | undefined): boolean =>
    task !== undefined && isInOrderedGroup(queues, task) && task.previous !== null;
  const awaited = findAwaited(state, ids);
  cost.units += getSearchCost(awaited);
  return awaited === null || [...awaited.ends].some((id) => isBehind(tasks.get(id)));
}

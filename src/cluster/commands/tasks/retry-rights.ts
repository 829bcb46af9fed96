/*
 * Decides whether a limited caller may retry a task, given all that the retry sets in motion
 * (retry.ts). Suppose that an admin's workflow runs a handler of team A, and then a program of team
 * B. Team A can see its own member, but not the workflow.
 *
 * - If the handler has failed, team A may retry it. The program has never run, and its submitter
 *   wanted it to follow the handler, so it continues.
 * - If the admin has cancelled the workflow or the program, the same retry would undo that cancel.
 * - If the program has already run, as a cleanup does after a failure, it would run again.
 *
 * In the last two cases, the caller needs the right to retry the whole workflow. A handler's
 * children form a workflow too, and a retry of the handler runs its failed children again.
 */

import type { Restrictions } from '../../../model/access/permissions.ts';
import { canSee, isWithin, type Scope, toScope } from '../../../model/access/scope.ts';
import type { CommandOf, Rejection, Subject } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import { addTo } from '../../../model/util/multimap.ts';
import { fromTemplate, getCause, getEnding, workflowOf } from '../../../model/workflow.ts';
import { findChildren } from '../../queries/steps/history.ts';
import { findTaskOrRemains, listMembers, type Reader } from '../../queries/workflows/workflows.ts';
import type { ClusterState } from '../../state/state.ts';
import { countRows, readEntry } from '../../state/steps/records.ts';
import { checkRun, checkTask } from '../access/permissions.ts';
import { listReopenedChildren } from '../steps/manual-retry.ts';
import { listDependencyIds } from './retry-checks.ts';

type Retry = CommandOf<'retry'> & Restrictions;

/**
 * How many tasks and history entries one search for children may read. The search runs inside
 * `apply`, so it must be short. If it cannot finish, the retry is refused.
 */
const MAX_CHILD_SEARCH_READS = 2000;

export function checkRetryRights(
  reader: Reader,
  command: Retry,
  subject: Subject,
): Rejection | null {
  const rejection = checkTask(reader, command, subject);
  if (rejection !== null) return rejection;

  const { taskId } = command;
  const task = findTaskOrRemains(reader, taskId);
  if (task === null) return null;

  const effect =
    findEffectOnWorkflow(reader, command, task) ?? findEffectOnChildren(reader, command, task);
  return effect === null ? null : { code: 'retryDenied', taskId, effect };
}

const mayRetry = ({ state }: Reader, command: Retry, task: Task): boolean =>
  canSee(toScope(command.scope), task) && checkRun(state, command, task, 'task', task.id) === null;

/** Describes what the retry of `member` would do to a workflow that the caller may not retry. */
function findEffectOnWorkflow(reader: Reader, command: Retry, member: Task): string | null {
  // The retry of an unfinished task reopens nothing around that task.
  const parentId = member.own.links?.parent;
  if (parentId === undefined || reader.state.tasks.has(member.id)) return null;
  const workflow = findTaskOrRemains(reader, parentId);
  if (workflow === null) return null;

  // The caller may retry an array of its own tasks, but the array may be part of a workflow.
  if (mayRetry(reader, command, workflow)) return findEffectOnWorkflow(reader, command, workflow);
  if (workflow.status.state === 'cancelled') return `revive the cancelled workflow ${workflow.id}`;

  const retriesAllFailures = workflowOf(workflow)?.failFast && command.dependents;
  const restarted = retriesAllFailures
    ? listFailedMembers(reader, workflow)
    : listRestartedFollowers(reader, workflow, member, command);
  for (const other of restarted) {
    if (other.id === member.id) continue;
    if (hasRun(reader.state, other)) return `repeat another task of workflow ${workflow.id}`;
    if (wasCancelledDirectly(other)) return `revive a cancelled task of workflow ${workflow.id}`;
  }
  return null;
}

const wasCancelledDirectly = (task: Task): boolean =>
  task.status.state === 'cancelled' && getCause(task) === null;

/** Whether the task has begun since its last retry. An array has begun with its first element. */
function hasRun({ graph }: ClusterState, task: Task): boolean {
  const array = graph.workflows.get(task.id);
  return array === undefined ? getEnding(task).hasRun : array.active + array.record.ran > 0;
}

function* listFailedMembers(reader: Reader, workflow: Task): Generator<Task> {
  for (const { task } of listMembers(reader, workflow, 0)) {
    if (task === null) continue;
    const { state } = task.status;
    if (state === 'failed' || state === 'cancelled') yield task;
  }
}

/** The members that begin again because `member` does. This mirrors `planVisit`. */
function* listRestartedFollowers(
  reader: Reader,
  workflow: Task,
  member: Task,
  { dependents }: Retry,
): Generator<Task> {
  const followerIds = indexFollowers(reader, workflow);
  const keepsFollowers = getEnding(member).isAllowed && !dependents;

  // The loop also visits the ids that are added to the set meanwhile.
  const reopenedIds = new Set([member.id]);
  for (const reopenedId of reopenedIds) {
    for (const id of followerIds.get(reopenedId) ?? []) {
      const follower = reopenedIds.has(id) ? null : findTaskOrRemains(reader, id);
      if (follower === null) continue;

      const isUnfinished = reader.state.tasks.has(id);
      const mayStayAsItIs = keepsFollowers && reopenedId === member.id;
      if (mayStayAsItIs && (isUnfinished || follower.status.state === 'succeeded')) continue;

      yield follower;
      if (!isUnfinished) reopenedIds.add(id);
    }
  }
}

type FollowerIndex = Map<TaskId, Set<TaskId>>;

/** PERF: a bulk retry has many members of one workflow in a batch, and `reader` is that batch. */
const latestIndexes = new WeakMap<Reader, { key: string; index: FollowerIndex }>();

/** For each member, the ids of the members that depend on it. PERF: reads every member. */
function indexFollowers(reader: Reader, workflow: Task): FollowerIndex {
  const key = `${workflow.id} ${workflow.submitted.revision}`;
  const latest = latestIndexes.get(reader);
  if (latest?.key === key) return latest.index;

  const index: FollowerIndex = new Map();
  for (const { id, task } of listMembers(reader, workflow, 0)) {
    for (const dependencyId of task ? listDependencyIds(task) : []) addTo(index, dependencyId, id);
  }
  latestIndexes.set(reader, { key, index });
  return index;
}

/** A workflow stores no scope, so it counts as unlimited. An array's template has the scope. */
function getSubmitterScope(task: Task): Scope {
  const template = workflowOf(task)?.template;
  const { options } = template ? fromTemplate(template) : task;
  return toScope(options.submitterScope ?? undefined);
}

/** Searches the children of the task, or of its members, and then the children of those. */
function findEffectOnChildren(reader: Reader, command: Retry, retried: Task): string | null {
  const scope = toScope(command.scope);
  // Children run only handlers, and only within the scope of their parent's submitter.
  const staysInScope = (task: Task): boolean => isWithin(getSubmitterScope(task), scope);
  const tasks = [retried];
  let reads = 0;

  for (const task of tasks) {
    if (staysInScope(task)) continue;
    if (!mayRetry(reader, command, task)) return 'run its children in other queues again';

    for (const next of readDescendants(reader, task, command)) {
      // All members of a workflow have the same submitter.
      if (next !== null && staysInScope(next)) break;
      if (++reads > MAX_CHILD_SEARCH_READS)
        return `reach over ${MAX_CHILD_SEARCH_READS} tasks and steps, which are too many to search for children in other queues`;
      // A fresh retry forgets the children that have succeeded, so the handler starts them again.
      const runsAgain = next !== null && (command.fresh || next.status.state !== 'succeeded');
      if (runsAgain) tasks.push(next);
    }
  }
  return null;
}

/**
 * Yields the members of a workflow, or the workflows of a finished handler's children. Yields
 * null for each read that has found neither.
 */
function* readDescendants(reader: Reader, task: Task, { fresh }: Retry): Generator<Task | null> {
  if (workflowOf(task)) {
    for (const member of listMembers(reader, task, 0)) yield member.task;
    return;
  }

  const { history } = task.status;
  if (history === null || reader.state.tasks.has(task.id)) return;
  if (!fresh) {
    for (const id of listReopenedChildren(reader, task)) yield findChildren(reader, task, id);
    return;
  }

  // A wait for children has succeeded, has ended with an error, or was still open (*parked*).
  const mayHaveChildren =
    countRows(history, 'children') + countRows(history, 'parked') > 0 || history.lastError >= 0;
  if (!mayHaveChildren) return;

  for (let index = history.length - 1; index >= 0; index--) {
    const { workflowId } = readEntry(reader, history, index);
    yield workflowId ? findChildren(reader, task, workflowId) : null;
  }
}

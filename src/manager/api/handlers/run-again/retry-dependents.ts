/**
 * Extends a retry to the tasks that had ended because of the retried task. The state has no index
 * of these finished tasks, so they are searched for and retried one batch at a time.
 */

import { findEndedBy } from '../../../../cluster/queries/tasks/ended-dependents.ts';
import { findTaskOrRemains, type Reader } from '../../../../cluster/queries/workflows/workflows.ts';
import { taskBytes } from '../../../../cluster/state/sizes.ts';
import { canSee, scopeOf } from '../../../../model/access/scope.ts';
import type { CommandOf, Rejection } from '../../../../model/command.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { hasUndoBegun } from '../../../../model/steps/undo.ts';
import type { Task } from '../../../../model/task.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import { must } from '../../../../model/util/invariant.ts';
import { getCause } from '../../../../model/workflow.ts';
import type { ErrorCode } from '../../../../protocol/errors.ts';
import type { TaskRejection } from '../../../../protocol/schemas/task-changes.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import type { Refusal } from '../bulk/change.ts';
import { withCaller } from '../propose.ts';
import { describeRejection } from '../rejections.ts';
import { RunAgainCheck } from './check.ts';
import type { RetryOptions } from './facts.ts';
import {
  findAwaitingParent,
  hasFailedBecauseOf,
  listEnclosingIds,
  mayFollowEnclosing,
} from './who-follows.ts';

const MAX_REPORTED_DEPENDENTS = 1000;
const MAX_REPORTED_REJECTIONS = 100;
const RETRIES_PER_BATCH = 250;
/** Tasks are numbered in the order in which they finish. */
const FIRST_FINISHED_SEQ = 1;

/** The retry of one task, which has just been accepted. */
interface Retry {
  readonly taskId: TaskId;
  /** The task whose failure had ended the retried task, or else the retried task itself. */
  readonly cause: TaskId;
  /** Tasks that have finished later are left out, so that a task is not retried twice. */
  readonly lastFinishedSeq: number;
  /** For a repeated call: when its first try took effect. That try may have retried some parents. */
  readonly firstTriedAt: ClusterTime | null;
  readonly afterRollback?: true;
}

export interface Dependents {
  readonly ids: string[];
  readonly rejected: (TaskRejection & { readonly code: ErrorCode })[];
}

/** One search for dependents, with what it has found so far. */
interface Cascade {
  readonly replica: Replica;
  readonly caller: Caller | null;
  readonly retry: Retry;
  readonly shouldRetry: boolean;
  readonly found: Dependents;
}

const toReader = ({ state, finished }: Replica): Reader => ({ state, lookup: finished });

/**
 * Returns the ids of the first dependents of the retried task (who-follows.ts), except for tasks
 * that the retry of its workflow reopens anyway. With `shouldRetry`, it retries all such tasks, in the
 * order in which they ended, and tells the accepted retries from the rejected ones.
 */
export async function listOrRetryDependents(
  replica: Replica,
  retry: Retry,
  shouldRetry: boolean,
  caller: Caller | null,
): Promise<Dependents> {
  const cascade = { replica, caller, retry, shouldRetry, found: { ids: [], rejected: [] } };
  if (retry.lastFinishedSeq < FIRST_FINISHED_SEQ) return cascade.found;

  let step: { taskId: TaskId; cause: TaskId } | null = retry;
  while (step !== null) {
    await followCauses(cascade, step.taskId, step.cause);
    const parentId: TaskId | null = await followParent(cascade, step.taskId);
    step = parentId && { taskId: parentId, cause: parentId };
  }
  return cascade.found;
}

async function followCauses(cascade: Cascade, taskId: TaskId, ownCause: TaskId): Promise<void> {
  const { replica, caller, retry, shouldRetry } = cascade;
  const workflowId = getRetryingWorkflow(replica, taskId);
  const retried = findTaskOrRemains(toReader(replica), taskId);
  const enclosingIds = retried === null ? [] : listEnclosingIds(toReader(replica), retried);

  const isDependent = (task: Task): boolean => {
    if (task.status.finishedSeq > retry.lastFinishedSeq) return false;
    // Workflows are skipped, because retrying a member reopens its workflow.
    if (task.options.kind === 'workflow') return false;
    if (getCause(task) !== ownCause && !mayFollowEnclosing(task)) return false;
    const isReopened = workflowId !== undefined && task.id.startsWith(`${workflowId}:`);
    return !isReopened && canSee(scopeOf(caller), task);
  };

  for (const cause of new Set([ownCause, ...enclosingIds])) {
    let from: number | null = FIRST_FINISHED_SEQ;
    while (from !== null && from <= retry.lastFinishedSeq) {
      const page = findEndedBy(toReader(replica), cause, from);
      await follow(cascade, page.tasks.filter(isDependent), {});
      from = shouldRetry ? page.next : null;
    }
  }
}

/** Returns the id of the task's parent, unless the cascade ends below that parent. */
async function followParent(cascade: Cascade, taskId: TaskId): Promise<TaskId | null> {
  const { replica, caller, retry, shouldRetry } = cascade;
  const reader = toReader(replica);
  const task = findTaskOrRemains(reader, taskId);
  // An undoing cannot make the child succeed.
  const above = task && !hasUndoBegun(task) ? findAwaitingParent(reader, task) : null;
  if (above === null || !canSee(scopeOf(caller), above.parent)) return null;

  const { parent, workflowId } = above;
  const { retriedAt, finishedAt, finishedSeq } = parent.status;
  const hasRunSince = finishedAt === null || finishedSeq > retry.lastFinishedSeq;
  if (hasRunSince && retriedAt >= (retry.firstTriedAt ?? Infinity)) return parent.id;
  if (!hasFailedBecauseOf(reader, parent, workflowId)) return null;

  await follow(cascade, [parent], { dependents: true });
  const hasMovedOn =
    findTaskOrRemains(toReader(replica), parent.id)?.queuedSeq !== parent.queuedSeq;
  return hasMovedOn || !shouldRetry ? parent.id : null;
}

async function follow(cascade: Cascade, tasks: Task[], options: RetryOptions): Promise<void> {
  const { retry, shouldRetry, found } = cascade;
  if (!shouldRetry) {
    const room = MAX_REPORTED_DEPENDENTS - found.ids.length;
    found.ids.push(...tasks.slice(0, room).map(({ id }) => id));
    return;
  }

  const choices = { ...options, ...(retry.afterRollback && { afterRollback: true as const }) };
  while (tasks.length > 0) await retryBatch(cascade, tasks.splice(0, RETRIES_PER_BATCH), choices);
}

/** Retries the tasks, and adds their outcomes to the cascade. */
async function retryBatch(
  { replica, caller, found: { ids, rejected } }: Cascade,
  tasks: readonly Task[],
  choices: RetryOptions,
): Promise<void> {
  const reject = (id: TaskId, { code, message }: Refusal): void => {
    if (rejected.length < MAX_REPORTED_REJECTIONS) rejected.push({ id, code, detail: message });
  };

  const check = new RunAgainCheck(replica, caller, 'dependent');
  const candidates = tasks.map((task) => check.add(task, choices));
  await check.searchAll();

  const commands: CommandOf<'retry'>[] = [];
  for (const candidate of candidates) {
    const refusal = check.findRefusal(candidate);
    if (refusal === null) commands.push(withCaller(check.toCommand(candidate), caller));
    else reject(candidate.id, refusal);
  }
  if (commands.length === 0) return;

  const bytes = tasks.reduce((sum, task) => sum + taskBytes(task), 0);
  const outcomes = await replica.propose(commands, bytes);
  for (const [index, command] of commands.entries()) {
    const outcome = must(outcomes[index], 'each command has an outcome');
    // The retry of its workflow may have reopened a dependent, which has succeeded since.
    if (outcome.code === 'taskFinished') continue;

    if (outcome.code !== 'ok')
      reject(command.taskId, describeRejection(outcome as Rejection, { replica, command, caller }));
    else if (ids.length < MAX_REPORTED_DEPENDENTS) ids.push(command.taskId);
  }
}

/** The outermost workflow around a task, if its retry is still in progress. */
function getRetryingWorkflow({ state: { graph } }: Replica, id: TaskId): TaskId | undefined {
  let node = graph.nodes.get(id);
  while (node?.parent?.node != null) node = node.parent.node;
  return node?.workflow?.record.retry == null ? undefined : node.id;
}

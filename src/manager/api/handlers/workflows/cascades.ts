/**
 * Extends a retry to the tasks that had ended because of the retried task. The state has no index
 * of these finished tasks, so they are searched for and retried one batch at a time.
 */

import { findEndedBy } from '../../../../cluster/queries/tasks/ended-dependents.ts';
import { taskBytes } from '../../../../cluster/state/sizes.ts';
import { canSee, scopeOf } from '../../../../model/access/scope.ts';
import type { CommandOf, Rejection } from '../../../../model/command.ts';
import type { TaskId } from '../../../../model/ids.ts';
import type { Task } from '../../../../model/task.ts';
import { must } from '../../../../model/util/invariant.ts';
import type { ErrorCode } from '../../../../protocol/errors.ts';
import type { TaskRejection } from '../../../../protocol/schemas/tasks.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import type { Refusal } from '../bulk/change.ts';
import { withCaller } from '../propose.ts';
import { describeRejection } from '../rejections.ts';
import { RetryCheck } from '../tasks/retry-check.ts';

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
  readonly afterRollback?: true;
}

export interface Dependents {
  readonly ids: string[];
  readonly rejected: (TaskRejection & { readonly code: ErrorCode })[];
}

/**
 * Returns the ids of the first tasks that ended for the same cause as the retried task, except for
 * tasks that the retry of its workflow reopens anyway. With `shouldRetry`, it retries all such
 * tasks, in the order in which they ended, and tells the accepted retries from the rejected ones.
 */
export async function listOrRetryDependents(
  replica: Replica,
  { taskId, cause, lastFinishedSeq, ...choices }: Retry,
  shouldRetry: boolean,
  caller: Caller | null,
): Promise<Dependents> {
  const workflowId = getRetryingWorkflow(replica, taskId);

  const isDependent = (task: Task): boolean => {
    if (task.status.finishedSeq > lastFinishedSeq) return false;
    // Workflows are skipped, because retrying a member reopens its workflow.
    if (task.options.kind === 'workflow') return false;
    const isReopened = workflowId !== undefined && task.id.startsWith(`${workflowId}:`);
    return !isReopened && canSee(scopeOf(caller), task);
  };

  const readPage = (from: number) =>
    findEndedBy({ state: replica.state, lookup: replica.finished }, cause, from);

  if (lastFinishedSeq < FIRST_FINISHED_SEQ) return { ids: [], rejected: [] };
  if (!shouldRetry) {
    const tasks = readPage(FIRST_FINISHED_SEQ).tasks.filter(isDependent);
    return { ids: tasks.slice(0, MAX_REPORTED_DEPENDENTS).map(({ id }) => id), rejected: [] };
  }

  const dependents: Dependents = { ids: [], rejected: [] };
  let from: number | null = FIRST_FINISHED_SEQ;
  while (from !== null && from <= lastFinishedSeq) {
    const page = readPage(from);
    const tasks = page.tasks.filter(isDependent);
    from = page.next;

    while (tasks.length > 0)
      await retryBatch(replica, tasks.splice(0, RETRIES_PER_BATCH), choices, caller, dependents);
  }
  return dependents;
}

/** Retries the tasks, and adds their outcomes to `dependents`. */
async function retryBatch(
  replica: Replica,
  tasks: readonly Task[],
  choices: Pick<Retry, 'afterRollback'>,
  caller: Caller | null,
  { ids, rejected }: Dependents,
): Promise<void> {
  const reject = (id: TaskId, { code, message }: Refusal): void => {
    if (rejected.length < MAX_REPORTED_REJECTIONS) rejected.push({ id, code, detail: message });
  };

  const check = new RetryCheck(replica, caller, { areNamed: false });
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

/**
 * Extends a retry to the tasks that had ended because of the retried task. The state has no index
 * of these finished tasks, so they are searched for and retried one batch at a time.
 */

import { findEndedBy } from '../../../../cluster/queries/tasks/ended-dependents.js';
import { taskBytes } from '../../../../cluster/state/sizes.js';
import { canSee, scopeOf } from '../../../../model/access/scope.js';
import type { TaskId } from '../../../../model/ids.js';
import type { Task } from '../../../../model/task.js';
import type { Replica } from '../../../replica/replica.js';
import type { Caller } from '../../../shared/roles.js';
import { withCaller } from '../propose.js';

const MAX_REPORTED_DEPENDENTS = 1000;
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

/**
 * Returns the ids of the first tasks that ended for the same cause as the retried task, except for
 * tasks that the retry of its workflow reopens anyway. With `shouldRetry`, it retries all such
 * tasks, in the order in which they ended, and returns only ids whose retry was accepted.
 */
export async function listOrRetryDependents(
  replica: Replica,
  { taskId, cause, lastFinishedSeq, ...choices }: Retry,
  shouldRetry: boolean,
  caller: Caller | null,
): Promise<string[]> {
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

  if (lastFinishedSeq < FIRST_FINISHED_SEQ) return [];
  if (!shouldRetry) {
    const tasks = readPage(FIRST_FINISHED_SEQ).tasks.filter(isDependent);
    return tasks.slice(0, MAX_REPORTED_DEPENDENTS).map((task) => task.id);
  }

  const ids: string[] = [];
  let from: number | null = FIRST_FINISHED_SEQ;
  while (from !== null && from <= lastFinishedSeq) {
    const page = readPage(from);
    const tasks = page.tasks.filter(isDependent);
    from = page.next;

    while (tasks.length > 0) {
      const batch = tasks.splice(0, RETRIES_PER_BATCH);
      const outcomes = await replica.propose(
        batch.map((task) => withCaller({ type: 'retry', taskId: task.id, ...choices }, caller)),
        batch.reduce((bytes, task) => bytes + taskBytes(task), 0),
      );
      for (const [index, { id }] of batch.entries()) {
        if (outcomes[index]?.code === 'ok' && ids.length < MAX_REPORTED_DEPENDENTS) ids.push(id);
      }
    }
  }
  return ids;
}

/** The outermost workflow around a task, if its retry is still in progress. */
function getRetryingWorkflow({ state: { graph } }: Replica, id: TaskId): TaskId | undefined {
  let node = graph.nodes.get(id);
  while (node?.parent?.node != null) node = node.parent.node;
  return node?.workflow?.record.retry == null ? undefined : node.id;
}

/* How far a job has come that consists of other tasks: a workflow, an array, or a parent. */

import { partsOf } from '../../../model/access/scope.ts';
import type { Task, WorkflowSpec } from '../../../model/task.ts';
import type { Subtasks } from '../../../model/tasks/subtasks.ts';
import { workflowOf, workflowSize } from '../../../model/workflow.ts';
import type { ClusterState } from '../../state/state.ts';
import { listOpenChildren } from '../steps/history.ts';
import { findTally } from '../workflows/workflows.ts';

/**
 * Counts the members of a workflow or array, or else the children of the `runChildren` calls that
 * have not ended. Returns null if the task has neither.
 * A call is left out if the caller may not see all of its queues.
 */
export function countSubtasks(
  state: ClusterState,
  task: Task,
  canSee: (queue: string) => boolean,
): Subtasks | null {
  const workflows =
    task.options.kind === 'workflow'
      ? [task]
      : listOpenChildren(state, task).filter((children) =>
          partsOf(children).every(({ queue }) => canSee(queue)),
        );
  if (workflows.length === 0) return null;

  const sum = { total: 0, ended: 0, failed: 0 };
  for (const workflow of workflows) {
    const { succeeded, failed, cancelled, skipped } = findTally(state, workflow);
    sum.total += workflowSize(workflowOf(workflow) as WorkflowSpec);
    sum.ended += succeeded + failed + cancelled + skipped;
    sum.failed += failed;
  }
  return sum;
}

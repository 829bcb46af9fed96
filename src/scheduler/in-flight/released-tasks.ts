/*
 * Suppose that task B depends on task A, and a batch that reports A's success has been proposed.
 * That success will *release* B, so the leader can assign B in the same batch (in-flight.ts). In
 * the graph of dependencies, an *edge* leads from the waiting task B to its *target* A.
 *
 * Without this path, a chain takes 1.5 times as long (bench/workflows.ts).
 */

import { dueAt } from '../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { scopedKey } from '../../cluster/state/tasks/unique-keys.ts';
import type { Edge, GraphNode, WorkflowEntry } from '../../cluster/state/workflows/graph-node.ts';
import type { TaskId } from '../../model/ids.ts';
import type { Task } from '../../model/task.ts';
import { isJob } from '../../model/tasks/kind.ts';

/** Limits the work for one batch. */
const MAX_EDGES = 4096;

/**
 * Predicts which dependent tasks these successes will release. Returns null if only `apply` can
 * tell. `isEnding` is true for the tasks in `successes`, and for the tasks that succeed in earlier
 * batches.
 *
 * The result may have too many tasks, because `assign` will reject the extra tasks, but it must
 * never have too few. This function does not repeat the rules of workflows or unique keys. Instead,
 * it gives up unless jobs simply wait for the success of other jobs.
 */
export function findReleasedTasks(
  state: ClusterState,
  successes: readonly Task[],
  isEnding: (id: TaskId) => boolean,
): Task[] | null {
  const { graph, tasks, nowMs } = state;
  if (successes.some((task) => sharesKey(state, task))) return null;

  let edges = 0;
  const parents = new Set<WorkflowEntry>();
  const dependents = new Set<GraphNode>();
  for (const { id, own } of successes) {
    const parent = own.links === null ? null : graph.nodes.get(id)?.parent;
    if (parent != null) parents.add(parent);
    if (graph.targets.size === 0) continue;
    for (const edge of graph.targets.get(id)?.edges ?? []) {
      edges++;
      if (edges > MAX_EDGES || !isPlain(edge)) return null;
      dependents.add(edge.node);
    }
  }
  for (const parent of parents) {
    if (!isUnaffected(parent, isEnding)) return null;
  }

  // Each call counts towards MAX_EDGES. Beyond that limit no edge matches, so the loop gives up.
  const staysUnfinished = ({ target }: Edge): boolean => {
    edges++;
    return edges <= MAX_EDGES && target.end === null && !isEnding(target.id);
  };

  const released: Task[] = [];
  for (const node of dependents) {
    // PERF: the last dependency of a fan-in tends to end last.
    if (node.edges.findLast(staysUnfinished) !== undefined) continue;
    const task = tasks.get(node.id) as Task;
    const isSimple = isJob(task.options) && task.own.unique === null && dueAt(task) <= nowMs;
    if (edges > MAX_EDGES || !isSimple || !node.edges.every(isPlain)) return null;
    released.push(task);
  }
  return released;
}

/** Whether the edge waits for a success, and its dependency has not ended in any other way. */
const isPlain = ({ on, target }: Edge): boolean =>
  on === 'succeeded' && (target.end === null || target.end.outcome === 'succeeded');

/** Whether other tasks may be waiting for the task's unique key, or have joined it. */
function sharesKey({ graph, uniqueKeys }: ClusterState, task: Task): boolean {
  if (task.own.unique === null) return false;

  const isFromSchedule = task.options.scheduleId !== '';
  if (isFromSchedule || graph.targets.has(task.id)) return true;
  return uniqueKeys.getWaiter(scopedKey(task, task.own.unique.key)) !== null;
}

/**
 * Whether the successes will neither end the workflow, nor make it start tasks that it holds back.
 */
function isUnaffected(
  { spec, record, members }: WorkflowEntry,
  isEnding: (id: TaskId) => boolean,
): boolean {
  if (spec?.array?.maxParallel != null || record.retry !== null) return false;
  for (const { id } of members) {
    if (!isEnding(id)) return true;
  }
  return false;
}

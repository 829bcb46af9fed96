import type { TaskId } from '../../../model/ids.ts';
import { isInOrderedGroup } from '../../state/queues/table.ts';
import type { ClusterState } from '../../state/state.ts';
import type { GraphNode } from '../../state/workflows/graph-node.ts';
import { listOpenChildren } from '../steps/history.ts';

/** More than the edges and elements of the largest workflow. */
const MAX_VISITS = 250_000;

/**
 * Everything for which these tasks wait, directly or indirectly, through dependencies, workflows,
 * children, unique keys and ordered groups. `ends` has the given tasks and all tasks that must end
 * first. `parents` has the workflows that must be allowed to start. Returns null if there is too
 * much to visit. The result does not depend on the order of any index.
 */
export function findAwaited(state: ClusterState, ids: TaskId[]) {
  const { tasks, graph, queues, uniqueKeys } = state;
  const ends = new Set(ids);
  const parents = new Set<TaskId>();
  let visits = 0;

  const reach = (id: TaskId | null | undefined): void => {
    if (id == null) return;
    visits++;
    ends.add(id);
  };

  /** Reaches what must end before this task, or a workflow around it, can start. */
  const reachConditions = (id: TaskId, node: GraphNode | undefined): void => {
    const task = tasks.get(id);
    for (const { target } of node?.edges ?? []) reach(target.id);
    // A task may share the outcome of its unique key's holder, or wait for that holder to end.
    reach(node?.joined?.target.id);
    reach(task && uniqueKeys.getPredecessor(task));
    if (task !== undefined && isInOrderedGroup(queues, task)) reach(task.previous?.id);
    const parent = node?.parent?.node;
    if (parent == null || parents.has(parent.id)) return;
    parents.add(parent.id);
    reachConditions(parent.id, parent);
  };

  // The loop also visits the tasks that `reach` adds.
  for (const id of ends) {
    // An early end stands for a task that has ended before its own dependencies. The task's
    // dependents still wait for those dependencies.
    const node = graph.nodes.get(id) ?? graph.earlyEnds.get(id);
    for (const member of node?.workflow?.members ?? []) reach(member.id);
    const task = tasks.get(id);
    for (const children of task === undefined ? [] : listOpenChildren(state, task))
      reach(children.id);
    reachConditions(id, node);
    if (visits > MAX_VISITS) return null;
  }
  return { ends, parents, visits };
}

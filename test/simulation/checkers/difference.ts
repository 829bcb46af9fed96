import type { ClusterState } from '../../../src/cluster/state/state.ts';
import { revisionOf } from '../../../src/model/task.ts';

/** Describes how a manager's state differs from the oracle's, which may be at a later revision. */
export function getDifference(state: ClusterState, expected: ClusterState): string {
  if (state.revision !== expected.revision)
    return `(the oracle is at revision ${expected.revision})`;

  for (const task of expected.tasks.values()) {
    const { id } = task;
    const own = state.tasks.get(id);
    if (own === undefined) return `${id} is missing`;
    if (
      own.status.state !== task.status.state ||
      own.status.epoch !== task.status.epoch ||
      revisionOf(own) !== revisionOf(task)
    )
      return `${id} is ${own.status.state} epoch ${own.status.epoch} revision ${revisionOf(own)}, not ${task.status.state} ${task.status.epoch} ${revisionOf(task)}`;
  }

  for (const task of state.tasks.values())
    if (!expected.tasks.has(task.id)) return `${task.id} should not exist`;
  for (const [id, node] of expected.nodes)
    if (state.nodes.get(id)?.revision !== node.revision) return `node ${id} differs`;
  return 'in the counters';
}

import type { ClusterState } from '../../src/cluster/state/state.js';

/** Describes how a manager's state differs from the oracle's, which may be at a later revision. */
export function getDifference(state: ClusterState, expected: ClusterState): string {
  if (state.revision !== expected.revision)
    return `(the oracle is at revision ${expected.revision})`;
  for (const task of expected.tasks.values()) {
    const { id } = task.spec;
    const own = state.tasks.get(id);
    if (own === undefined) return `${id} is missing`;
    if (own.state !== task.state || own.epoch !== task.epoch || own.revision !== task.revision)
      return `${id} is ${own.state} epoch ${own.epoch} revision ${own.revision}, not ${task.state} ${task.epoch} ${task.revision}`;
  }
  for (const { spec } of state.tasks.values())
    if (!expected.tasks.has(spec.id)) return `${spec.id} should not exist`;
  for (const [id, node] of expected.nodes)
    if (state.nodes.get(id)?.revision !== node.revision) return `node ${id} differs`;
  return 'in the counters';
}

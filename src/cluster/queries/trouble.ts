import type { Task } from '../../model/model.js';
import { isDegraded } from '../state/health.js';
import type { ClusterState, NodeEntry } from '../state/state.js';

const MAX_NAMED = 5;

/** The tasks whose code runs beyond its stop timeout. PERF: visits all running tasks. */
export function findStuckTasks({ nodes }: ClusterState): Task[] {
  const stuck: Task[] = [];
  for (const { assigned } of nodes.values())
    for (const task of assigned.values()) if (task.stuckAt > 0) stuck.push(task);
  return stuck;
}

/** The ready nodes that are degraded for some kind of work. */
export const findDegradedNodes = ({ nodes }: ClusterState): NodeEntry[] =>
  [...nodes.values()].filter(({ state, streaks }) => state === 'ready' && streaks.some(isDegraded));

/** Warnings for `quorate status` and the dashboard. */
export function describeTrouble(state: ClusterState): string[] {
  const degraded = describe(findDegradedNodes(state), 'degraded nodes', ({ id, streaks }) => {
    const work = streaks.filter(isDegraded).map((streak) => streak.work);
    return `Node ${id} is degraded for ${work.join(', ')}: it fails tasks that other nodes complete, and gets only probes until one succeeds. Check its worker's log.`;
  });
  const stuck = describe(
    findStuckTasks(state),
    'stuck tasks',
    ({ spec, nodeId }) =>
      `Task ${spec.id} is stuck on node ${nodeId}: its code does not stop. Restart that worker, or release the task's slot and key with: quorate cancel --force ${spec.id}`,
  );
  return [...degraded, ...stuck];
}

function describe<Item>(items: Item[], noun: string, format: (item: Item) => string): string[] {
  const warnings = items.slice(0, MAX_NAMED).map(format);
  if (items.length > MAX_NAMED) warnings.push(`There are ${items.length} ${noun} in all.`);
  return warnings;
}

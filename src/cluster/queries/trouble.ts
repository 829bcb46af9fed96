import type { Task } from '../../model/model.js';
import type { ClusterState } from '../state/state.js';

const MAX_NAMED = 5;

/** The tasks whose code runs beyond its stop timeout. PERF: visits all running tasks. */
export function findStuckTasks({ nodes }: ClusterState): Task[] {
  const stuck: Task[] = [];
  for (const { assigned } of nodes.values())
    for (const task of assigned.values()) if (task.stuckAt > 0) stuck.push(task);
  return stuck;
}

/** Warnings for `quorate status` and the dashboard. */
export function describeTrouble(state: ClusterState): string[] {
  return describe(
    findStuckTasks(state),
    'stuck tasks',
    ({ spec, nodeId }) =>
      `Task ${spec.id} is stuck on node ${nodeId}: its code does not stop. Restart that worker, or release the task's slot and key with: quorate cancel --force ${spec.id}`,
  );
}

function describe<Item>(items: Item[], noun: string, format: (item: Item) => string): string[] {
  const warnings = items.slice(0, MAX_NAMED).map(format);
  if (items.length > MAX_NAMED) warnings.push(`There are ${items.length} ${noun} in all.`);
  return warnings;
}

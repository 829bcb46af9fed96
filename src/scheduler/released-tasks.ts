import type { GraphNode, WorkflowEntry } from '../cluster/state/graph.js';
import { dueAt } from '../cluster/state/queue.js';
import type { ClusterState } from '../cluster/state/state.js';
import type { Command } from '../model/command.js';
import type { Task, TaskSpec } from '../model/model.js';
import type { ClusterTime } from '../model/time.js';
import type { InFlight } from './in-flight.js';

/** Limits the work for one batch. Other dependents are placed once the batch is applied. */
const MAX_EDGES = 1024;

/**
 * The tasks that the successes in these commands will release, so that they can be assigned in the
 * same batch. It is a guess: `assign` checks again.
 */
export function getReleasedTasks(
  { graph, tasks }: ClusterState,
  commands: readonly Command[],
  inFlight: InFlight,
  nowMs: ClusterTime,
): TaskSpec[] {
  if (graph.nodes.size === 0) return [];
  const met = new Map<GraphNode, number>();
  const freed = new Map<WorkflowEntry, number>();
  let edges = 0;
  for (const command of commands) {
    if (command.type !== 'report') continue;
    for (const { taskId, state } of command.items) {
      if (state !== 'succeeded') continue;
      const parent = graph.nodes.get(taskId)?.parent;
      if (parent?.waiting.first !== undefined) freed.set(parent, (freed.get(parent) ?? 0) + 1);
      const target = graph.targets.get(taskId);
      for (const { node, on } of target?.end === null ? target.edges : []) {
        if (edges++ >= MAX_EDGES) break;
        if (on !== 'failed') met.set(node, (met.get(node) ?? 0) + 1);
      }
    }
  }
  const released: TaskSpec[] = [];
  const add = (node: GraphNode): boolean => {
    if (inFlight.assigns(node.queuedSeq)) return false;
    const task = tasks.get(node.id) as Task;
    const mayStart = node.workflow === null && !node.waitsForKey && node.parent?.isOpen !== false;
    if (mayStart && task.status.attempts.length === 0 && dueAt(task) <= nowMs) released.push(task);
    return true;
  };
  for (const [node, count] of met) if (count === node.unmet) add(node);
  for (let [{ waiting }, places] of freed)
    for (const node of waiting.sorted()) if (add(node) && --places === 0) break;
  return released;
}

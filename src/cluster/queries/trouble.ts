import { type Alert, createAlert } from '../../model/alert.js';
import type { Task } from '../../model/model.js';
import { canSee, isWithin, type Scope } from '../../model/scope.js';
import type { SchedulingClass } from '../state/entries.js';
import { describeWork, isDegraded, isSlowed } from '../state/health.js';
import type { ClusterState, NodeEntry } from '../state/state.js';
import { keepsLastAttempt } from './avoid.js';

const MAX_NAMED = 5;
/** `findFailingNodes` looks at this many classes, and at this many groups and priorities of each. */
const SAMPLE = { classes: 1024, lines: 8 };

/** The tasks whose code runs beyond its stop timeout. PERF: visits all running tasks. */
export function findStuckTasks({ nodes }: ClusterState): Task[] {
  const stuck: Task[] = [];
  for (const { assigned } of nodes.values())
    for (const task of assigned.values()) if (task.status.stuckAt > 0) stuck.push(task);
  return stuck;
}

/** The ready nodes that are degraded for some kind of work. */
export const findDegradedNodes = ({ nodes }: ClusterState): NodeEntry[] =>
  [...nodes.values()].filter(
    ({ state, failureRates }) => state === 'ready' && failureRates.some(isDegraded),
  );

/** The ready nodes that are slowed for some kind of work. */
export const findSlowedNodes = ({ nodes }: ClusterState): NodeEntry[] =>
  [...nodes.values()].filter(
    ({ state, failureRates }) => state === 'ready' && failureRates.some(isSlowed),
  );

/**
 * The nodes from which tasks keep their last attempts, each with one such task, unless the node is
 * degraded. PERF: looks only at the tasks that are next in line, where those soon arrive.
 */
export function findFailingNodes(state: ClusterState, scope?: Scope): Map<NodeEntry, Task> {
  const found = new Map<NodeEntry, Task>();
  if (state.health.outliers.size === 0) return found;
  for (const task of [...state.queues.active].slice(0, SAMPLE.classes).flatMap(listNextTasks))
    for (const { nodeId } of canSee(scope, task) ? task.status.attempts : []) {
      const node = state.nodes.get(nodeId);
      if (node?.state !== 'ready' || found.has(node) || node.failureRates.some(isDegraded))
        continue;
      if (isWithin(node.queues, scope) && keepsLastAttempt(state, task, node))
        found.set(node, task);
    }
  return found;
}

const listNextTasks = ({ priorityQueues, openLanes }: SchedulingClass): Task[] =>
  [
    ...priorityQueues
      .slice(0, SAMPLE.lines)
      .flatMap(({ first, requeued }) => [first, requeued.first]),
    ...openLanes.items.slice(0, SAMPLE.lines).map(({ due }) => due.first),
  ].filter((task) => task != null);

/** The broken nodes and stuck tasks that a caller with this scope may see. */
export function listTrouble(state: ClusterState, scope?: Scope): Alert[] {
  const nodes = findDegradedNodes(state).filter(({ queues }) => isWithin(queues, scope));
  const tasks = findStuckTasks(state).filter((task) => canSee(scope, task));
  const alerts = nodes.slice(0, MAX_NAMED).map(describeDegraded);
  if (nodes.length > MAX_NAMED) {
    const text = `There are ${nodes.length} degraded nodes in all.`;
    alerts.push(createAlert('nodeDegraded', null, text, 'nodes?text=degraded'));
  }
  alerts.push(...[...findFailingNodes(state, scope)].slice(0, MAX_NAMED).map(describeFailing));
  alerts.push(...tasks.slice(0, MAX_NAMED).map(describeStuck));
  if (tasks.length > MAX_NAMED)
    alerts.push(createAlert('taskStuck', null, `There are ${tasks.length} stuck tasks in all.`));
  return alerts;
}

function describeDegraded({ id, failureRates }: NodeEntry): Alert {
  const work = failureRates.filter(isDegraded).map((rate) => rate.work);
  const text = `Node ${id} is degraded for ${work.join(', ')}: it fails tasks that other nodes complete, and will get fewer of these tasks until they succeed there as often as elsewhere. Check its worker's log.`;
  return createAlert('nodeDegraded', id, text, `nodes/${encodeURIComponent(id)}`);
}

function describeFailing([{ id }, task]: [NodeEntry, Task]): Alert {
  const text = `Node ${id} fails most tasks of ${describeWork(task)}, so their last attempts wait for another node. Either the node is broken or their inputs are bad. See the errors with: quorate tasks ${task.id}`;
  return createAlert('nodeFailing', id, text, `nodes/${encodeURIComponent(id)}`);
}

function describeStuck(task: Task): Alert {
  const text = `Task ${task.id} is stuck on node ${task.status.nodeId}: its code does not stop. Restart that worker, or release the task's slot and key with: quorate cancel --force ${task.id}`;
  return createAlert('taskStuck', task.id, text, `tasks/${encodeURIComponent(task.id)}`);
}

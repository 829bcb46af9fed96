import {
  findDegradedNodes,
  findFailingNodes,
  findStuckTasks,
} from '../../cluster/queries/nodes/failing-nodes.js';
import { describeWork, isDegraded } from '../../cluster/state/nodes/failure-rates.js';
import type { ClusterState, NodeEntry } from '../../cluster/state/state.js';
import { canSee, isWithin, type Scope, toScope } from '../../model/access/scope.js';
import { type Alert, createAlert } from '../../model/alert.js';
import type { Task } from '../../model/task.js';

const MAX_NAMED = 5;

/** The broken nodes and stuck tasks that a caller with this scope may see. */
export function listTrouble(state: ClusterState, scope: Scope, maxNamed = MAX_NAMED): Alert[] {
  const nodes = findDegradedNodes(state).filter(({ queues }) => isWithin(toScope(queues), scope));
  const tasks = findStuckTasks(state).filter((task) => canSee(scope, task));

  const alerts = nodes.slice(0, maxNamed).map(describeDegraded);
  if (nodes.length > maxNamed) {
    const text = `There are ${nodes.length} degraded nodes in all.`;
    alerts.push(createAlert('nodeDegraded', null, text, 'nodes?text=degraded'));
  }

  const failingNodes = [...findFailingNodes(state, scope)];
  alerts.push(...failingNodes.slice(0, maxNamed).map(describeFailing));

  alerts.push(...tasks.slice(0, maxNamed).map(describeStuck));
  if (tasks.length > maxNamed)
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

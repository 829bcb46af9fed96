/**
 * The command `assign`, which gives pending tasks to nodes. The scheduler plans the pairs on the
 * leader, and every manager checks each pair again here, because the state may have changed between
 * the plan and its commit. An assignment is stored in its task: the task's status names the node
 * and the epoch. Each node also lists its tasks in `assigned`, which is rebuilt after a restart.
 *
 * An *epoch* is the number of an assignment, and rises across the cluster. A *prefetched* task is
 * sent to a node without a free slot, and waits there.
 */

import type { AssignedPair, Outcome } from '../../../model/command.ts';
import { type Epoch, epoch } from '../../../model/ids.ts';
import { type Attempt, NEW_ATTEMPT } from '../../../model/task.ts';
import { hasHistory, MAX_RETAINED_ATTEMPTS } from '../../../model/tasks/attempts.ts';
import { addTo } from '../../../model/util/multimap.ts';
import { excludesNode } from '../../queries/nodes/avoidance.ts';
import { acceptsPrefetched, canPrefetchOn, isPrefetchable } from '../../queries/tasks/prefetch.ts';
import { addUsage, canColocate, canPlace } from '../../state/nodes/placement.ts';
import { chargeShare } from '../../state/queues/shared-limits.ts';
import { findStartBlocker } from '../../state/queues/start-blockers.ts';
import { addQueueUsage, chargeRateLimits } from '../../state/queues/table.ts';
import { dequeue, waitsSinceMs } from '../../state/queues/waiting-tasks.ts';
import { updateKeptRoom } from '../../state/services/reserved-room.ts';
import type { ApplyContext, ClusterState, NodeEntry, TaskEntry } from '../../state/state.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { isOverdue } from '../../state/tasks/deadlines.ts';
import { settleLinkedTasks } from '../../state/tasks/unique-keys.ts';
import { recordStart } from '../nodes/circuit-breaker.ts';
import { judgeStart } from '../services/probation.ts';
import { endPrefetch, markInProgress } from './attempts.ts';

/**
 * Assigns tasks to nodes. A pair that became impossible since the plan is refused, and gets epoch
 * 0. After an ordinary pair has been refused, all later prefetched pairs are refused too. Otherwise
 * a prefetched mail could start before an urgent task that was planned first.
 */
export function assign(context: ApplyContext, pairs: readonly AssignedPair[]): Outcome {
  const { state } = context;
  // Earlier commands of this batch may have unblocked some tasks. Put those tasks into their queues
  // first, as if the batch had ended here.
  if (settleLinkedTasks(state)) context.placeable = true;

  const epochs: Epoch[] = [];
  let mayPrefetch = true;
  for (const pair of pairs) {
    const task = state.tasks.get(pair.taskId);
    const node = state.nodes.get(pair.nodeId);
    const isPrefetched = pair.prefetched === true;
    const isInTurn = mayPrefetch || !isPrefetched;

    if (task?.status.state !== 'pending') epochs.push(epoch(0));
    else if (node && isInTurn && canAssign(state, task, node, isPrefetched))
      epochs.push(assignOne(context, task, node, isPrefetched));
    else {
      if (!isPrefetched) mayPrefetch = false;
      epochs.push(epoch(0));
    }
  }
  return { code: 'assigned', epochs };
}

const canAssign = (
  state: ClusterState,
  task: TaskEntry,
  node: NodeEntry,
  isPrefetched: boolean,
): boolean =>
  findStartBlocker(state, task, state.nowMs) === null &&
  fitsNode(state, task, node, isPrefetched) &&
  !excludesNode(state, task, node) &&
  canColocate(state, node, task) &&
  !isOverdue(task, state.nowMs);

/** A *prefetched* task needs no free slot, because it waits for a slot on its node. */
const fitsNode = (
  state: ClusterState,
  task: TaskEntry,
  node: NodeEntry,
  isPrefetched: boolean,
): boolean =>
  isPrefetched
    ? isPrefetchable(state, task, state.nowMs) &&
      acceptsPrefetched(state, node) &&
      canPrefetchOn(node, task.schedulingClass, node)
    : canPlace(node, task.schedulingClass);

function assignOne(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  isPrefetched: boolean,
): Epoch {
  const { state } = context;
  recordStart(context, task, node);
  const waitedMs = state.nowMs - Math.max(waitsSinceMs(task), state.graph.getReadyAt(task));
  dequeue(state.queues, task);
  openAttempt(context, task, node, isPrefetched);
  occupyNode(context, task, node);
  judgeStart(context, task, node);

  context.events.push({
    type: 'assigned',
    kind: task.options.kind,
    nodeId: node.id,
    taskId: task.id,
    epoch: state.epoch,
    queue: task.schedulingClass.queue,
    waitedMs,
  });
  if (isPrefetched) context.events.push({ type: 'prefetched' });
  return state.epoch;
}

/** Gives the task a new attempt, under the cluster's next epoch. */
function openAttempt(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  isPrefetched: boolean,
): void {
  const { state } = context;
  state.epoch = epoch(state.epoch + 1);
  const { attempts } = task.status;
  const attempt: Attempt = {
    ...NEW_ATTEMPT,
    attempt: task.status.attempt + 1,
    epoch: state.epoch,
    nodeId: node.id,
    assignedAt: state.nowMs,
  };
  changeTask(context, task, {
    state: 'assigned',
    attempt: attempt.attempt,
    epoch: state.epoch,
    nodeId: node.id,
    backoffUntil: 0,
    suspension: null,
    prefetch: isPrefetched ? 'waiting' : endPrefetch(task, null),
    attempts:
      // Keep the newest MAX_RETAINED_ATTEMPTS, including this attempt.
      attempts.length === 0 ? [attempt] : attempts.slice(1 - MAX_RETAINED_ATTEMPTS).concat(attempt),
  });
  // A task with stored steps continues its earlier work, and so goes before new tasks.
  if (hasHistory(task)) markInProgress(context, task);
}

/** Counts the task towards its node's capacity, and the limits of its queue and group. */
function occupyNode(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  const { state } = context;
  node.assigned.set(task.id, task);
  if (task.options.preemptible) addTo(state.preemptible, task.options.priority, task);
  addUsage(node, task.schedulingClass, 1);
  addQueueUsage(state.queues, task, 1);
  chargeRateLimits(state, task);
  chargeShare(task, 'attempt');

  state.queues.observer?.nodeChanged(node);
  // The instance now uses room that the node may have kept free for its service.
  if (task.options.kind === 'instance') {
    updateKeptRoom(state, node.id);
    state.queues.observer?.exclusionsChanged();
    context.placeable = true;
  }
}

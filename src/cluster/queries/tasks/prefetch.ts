/*
 * A *prefetched* task is assigned to a node that has no free slot yet, so that the task can start
 * without a round trip when a slot becomes free. Only simple tasks qualify, whose early assignment
 * cannot break a limit or an order. The leader's plan and `assign` both use these checks
 * (docs/guides/placement.md#prefetching).
 */

import { getGroupLimits, queueOf } from '../../../model/queue.ts';
import { NO_DEVICES, type Task, type TaskSpec } from '../../../model/task.ts';
import { countLosses, mayRunAgain } from '../../../model/tasks/attempts.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import { MAX_PREFETCHED_TASKS, PREFETCH_FEATURE } from '../../../model/tasks/prefetch.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { workflowOf } from '../../../model/workflow.ts';
import type { NodeEntry, NodeLoad, Requirements, TaskEntry } from '../../state/entries.ts';
import { findOutlier } from '../../state/nodes/failure-rates.ts';
import { canPlace } from '../../state/nodes/placement.ts';
import { isInPausedGroup } from '../../state/queues/groups.ts';
import { findQueueBlocker } from '../../state/queues/start-blockers.ts';
import { getQueueSettings } from '../../state/queues/table.ts';
import type { ClusterState } from '../../state/state.ts';

/**
 * A task with a nearer deadline is not prefetched, so that the wait on a worker cannot cross it.
 */
const MIN_TIME_TO_DEADLINE_MS = 60_000;
/** A task in a deeper tree of workflows and children is not prefetched, which bounds the check. */
const MAX_ANCESTORS = 8;

/** Whether a pending task may be prefetched, if a node is found for it. */
export function isPrefetchable(
  state: ClusterState,
  task: TaskSpec & Pick<Task, 'status'>,
  nowMs: ClusterTime,
): boolean {
  const { run, options, status } = task;
  const { slots, cpuMillis, memoryMiB } = options.resources;
  return (
    run.type === 'handler' &&
    isJob(options) &&
    // Only a task that has never been assigned has no epoch.
    status.epoch === 0 &&
    status.history === null &&
    mayRunAgain(task) &&
    options.maxLostAttempts > 0 &&
    !options.exclusive &&
    !options.preemptible &&
    slots === 1 &&
    cpuMillis === 0 &&
    memoryMiB === 0 &&
    options.devices === NO_DEVICES &&
    options.volumes.length === 0 &&
    !isLimited(state, task) &&
    !isBoundByLineage(state, task, nowMs)
  );
}

/** False for a job that would fail for good if its worker crashed now. */
export const survivesLoss = (task: Pick<Task, 'options' | 'status'>): boolean =>
  !isJob(task.options) || (mayRunAgain(task) && countLosses(task) < task.options.maxLostAttempts);

function isLimited({ queues }: ClusterState, task: TaskSpec): boolean {
  const settings = getQueueSettings(queues, queueOf(task));
  const group = getGroupLimits(settings, task.own.group);
  return (
    settings.ordered ||
    settings.limitedBy !== null ||
    settings.concurrency !== null ||
    settings.rateLimit !== null ||
    group.concurrency !== null ||
    group.rateLimit !== null
  );
}

/** Whether the task or a task above it has a near deadline, `maxParallel` or `failFast`. */
function isBoundByLineage({ tasks }: ClusterState, task: TaskSpec, nowMs: ClusterTime): boolean {
  const isNear = (at: ClusterTime): boolean => at !== 0 && at < nowMs + MIN_TIME_TO_DEADLINE_MS;
  if (isNear(task.own.startDeadline)) return true;

  let current: TaskSpec | undefined = task;
  for (let depth = 0; current !== undefined; depth++) {
    const workflow = workflowOf(current);
    if (depth > MAX_ANCESTORS || isNear(current.own.deadline)) return true;
    if (workflow?.failFast || workflow?.array?.maxParallel != null) return true;
    const above: TaskSpec['id'] | undefined = current.own.links?.parent ?? current.own.links?.owner;
    current = above && tasks.get(above);
  }
  return false;
}

export const declaresPrefetch = ({ capabilities }: NodeEntry): boolean =>
  capabilities?.features?.includes(PREFETCH_FEATURE) === true;

/**
 * Whether the node may have more tasks than slots. A node with a preemptible job may not, because a
 * preemption would count the prefetched tasks, and would stop more jobs than necessary.
 */
export function acceptsPrefetched(state: ClusterState, node: NodeEntry): boolean {
  if (!declaresPrefetch(node)) return false;
  // `kept` is room that the node reserves for the replicas of services.
  if (node.stopping || node.kept !== null) return false;
  if (state.preemptible.size > 0) {
    for (const { options } of node.assigned.values()) if (options.preemptible) return false;
  }
  return true;
}

/** Whether the node limits the handler to fewer attempts than it has slots. */
function limitsHandler({ capabilities, capacity }: NodeEntry, { run }: Requirements): boolean {
  const max = run.type === 'handler' ? capabilities?.concurrency?.[run.name] : undefined;
  return typeof max === 'number' && max < capacity.slots;
}

/** Whether the task could start on the node if the node had enough free slots. */
export const lacksOnlySlots = (node: NodeEntry, task: Requirements, load: NodeLoad): boolean =>
  canPlace(node, task, {
    used: { cpuMillis: load.used.cpuMillis, memoryMiB: load.used.memoryMiB, slots: 0 },
    usedDevices: load.usedDevices,
    usedVolumes: load.usedVolumes,
    usedHandlers: limitsHandler(node, task) ? load.usedHandlers : null,
  });

/** Whether a node that accepts prefetched tasks may get one of this kind. */
export const canPrefetchOn = (node: NodeEntry, task: Requirements, load: NodeLoad): boolean =>
  load.used.slots < node.capacity.slots + MAX_PREFETCHED_TASKS &&
  !limitsHandler(node, task) &&
  findOutlier(node, task) === undefined &&
  lacksOnlySlots(node, task, load);

/**
 * Whether a prefetched task must not start any more, because of a cancel, drain, pause, hold or new
 * limit.
 */
export const mustBeHandedBack = (state: ClusterState, task: TaskEntry, node: NodeEntry): boolean =>
  task.status.prefetch === 'waiting' &&
  (node.state !== 'ready' ||
    task.status.prefetchCancel !== null ||
    findQueueBlocker(state, task.schedulingClass.queueEntry, state.nowMs) !== null ||
    isInPausedGroup(task) ||
    (task.lane?.group.heldUntil ?? 0) > state.nowMs ||
    isLimited(state, task));

/**
 * How many tasks of the node wait there for a slot. PERF: O(1) unless it has more tasks than slots.
 */
export function countPrefetched({ used, capacity, assigned }: NodeEntry): number {
  const excess = used.slots - capacity.slots;
  if (excess <= 0) return 0;
  let waiting = 0;
  for (const { status } of assigned.values()) if (status.prefetch === 'waiting') waiting++;
  return Math.min(excess, waiting);
}

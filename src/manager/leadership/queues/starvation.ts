/*
 * Finds the queue that starves another queue. Suppose that exports of ten minutes hold all eight
 * slots, and mails are waiting. A weight decides only who gets the next free slot, and the exports
 * would fill further workers too. What helps is a limit on the exports, which keeps slots free.
 *
 * A queue is *starved* if another queue uses far more than its fair share of what the waiting tasks
 * lack. That is usually slots, but it can be memory or a device. If both queues have about their
 * shares, the cluster is simply too small, and more workers or another weight are the right advice.
 */
import { canEverRun } from '../../../cluster/queries/volumes.ts';
import type { QueueEntry, SchedulingClass } from '../../../cluster/state/entries.ts';
import { getCapacity, toAmounts } from '../../../cluster/state/nodes/placement.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import { inScope, type Scope } from '../../../model/access/scope.ts';
import type { Amounts } from '../../../model/services/replica-places.ts';
import type { QueueView, StarvedBy } from '../../../protocol/schemas/queues.ts';
import { scanNodes } from '../../../scheduler/explain/pending-reason.ts';
import { lacksResource, usesRoom } from './stalls.ts';

/** Shares vary as tasks end, so a queue must use more than this multiple of the other's share. */
const UNFAIR_FACTOR = 2;
/** The advised limit leaves a queue this part of its running tasks. */
const KEPT_SHARE = 0.75;
/** PERF: checking whether any node can run a scheduling class may cost a scan of the nodes. */
const MAX_CHECKED_CLASSES = 8;

/** What the running tasks of one queue use of the resources that the waiting tasks lack. */
interface Usage {
  readonly queue: QueueEntry;
  tasks: number;
  /** In nodes: 1 is all of the lacking resource on one node. */
  share: number;
}

/**
 * Returns the queue that starves the queue of this view. Returns null if there is none, or if that
 * queue is outside the scope. PERF: visits all running tasks, so do not call it for a list of queues.
 */
export function findStarvation(
  state: ClusterState,
  { name, bottleneck }: QueueView,
  scope: Scope,
): StarvedBy | null {
  const own = state.queues.byName.get(name);
  if (own === undefined || bottleneck?.code !== 'capacity') return null;
  const waiting = findLargestWaitingClass(state, own);
  if (waiting === undefined) return null;

  const usages = sumUsage(state, waiting);
  const ownShare = (usages.get(own)?.share ?? 0) / own.settings.weight;
  const [largest] = [...usages.values()]
    .filter(({ queue, share }) => share / queue.settings.weight > UNFAIR_FACTOR * ownShare)
    .sort((a, b) => b.share - a.share);
  if (largest === undefined || !inScope(scope, largest.queue.name)) return null;

  const { queue, tasks } = largest;
  const runningElsewhere = queue.counts.running - tasks;
  return {
    queue: queue.name,
    running: tasks,
    ...(runningElsewhere > 0 && { runningElsewhere }),
    advisedConcurrency: adviseLimit(state, largest),
  };
}

/** Of the kinds of tasks in the queue that need only room on a node, the kind with the most tasks. */
function findLargestWaitingClass(
  state: ClusterState,
  { classes }: QueueEntry,
): SchedulingClass | undefined {
  const countWaiting = ({ placeable, heldByGroup }: SchedulingClass) => placeable - heldByGroup;
  return [...classes]
    .filter((schedulingClass) => countWaiting(schedulingClass) > 0)
    .sort((a, b) => countWaiting(b) - countWaiting(a))
    .slice(0, MAX_CHECKED_CLASSES)
    .find((schedulingClass) => scanNodes(state, schedulingClass));
}

function sumUsage(state: ClusterState, waiting: SchedulingClass): Map<QueueEntry, Usage> {
  const needs = Object.entries(toAmounts(waiting));
  // PERF: thousands of running jobs share a scheduling class.
  const amountsByClass = new Map<SchedulingClass, Amounts>();
  const usages = new Map<QueueEntry, Usage>();

  for (const node of state.nodes.values()) {
    if (!canEverRun(state, node, waiting)) continue;
    const [lacking] =
      needs.find(([key, amount]) => lacksResource(node, waiting, key, amount)) ?? [];
    if (lacking === undefined) continue;

    for (const task of node.assigned.values()) {
      const { schedulingClass } = task;
      const amounts = amountsByClass.get(schedulingClass) ?? toAmounts(schedulingClass);
      amountsByClass.set(schedulingClass, amounts);
      const amount = amounts[lacking];
      if (amount === undefined || !usesRoom(task)) continue;

      const queue = schedulingClass.queueEntry;
      const usage = usages.get(queue) ?? { queue, tasks: 0, share: 0 };
      usage.tasks++;
      usage.share += amount / getCapacity(node, lacking);
      usages.set(queue, usage);
    }
  }
  return usages;
}

/** Returns null if no limit could free anything, or if an operator has already acted. */
function adviseLimit({ paused }: ClusterState, { queue, tasks }: Usage): number | null {
  const { concurrency } = queue.settings;
  const isShrinking = paused.has(queue.name) || (concurrency !== null && concurrency < tasks);
  return tasks === 1 || isShrinking ? null : Math.floor(KEPT_SHARE * tasks);
}

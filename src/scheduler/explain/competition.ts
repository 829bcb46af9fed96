/*
 * Tells a user which other work wants the same nodes as a waiting job. The result has one row for
 * each queue, such as "video: 8 running and 250 pending, up to priority 5". Tasks are counted by
 * *class*, which is the tasks of one queue with the same requirements.
 */

import type { NodeEntry, SchedulingClass, TaskEntry } from '../../cluster/state/entries.ts';
import { findQueueBlocker } from '../../cluster/state/queues/start-blockers.ts';
import { firstUngrouped } from '../../cluster/state/queues/start-order.ts';
import type { Task } from '../../model/task.ts';
import { isJob } from '../../model/tasks/kind.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { Explanation } from '../../protocol/schemas/explanation.ts';
import type { Scope } from '../nodes/node-index.ts';
import type { Scheduler } from '../scheduler.ts';
import { estimatePosition } from './position.ts';

type Competitor = Explanation['competing'][number];
const MAX_LISTED_QUEUES = 10;

/**
 * Finds the jobs that compete with a due job, and estimates the job's position in its queue.
 * `nodes` are the nodes that could run the job. PERF: reads every class with due tasks, and visits
 * each task that is ahead of the job.
 */
export function findCompetition(
  scheduler: Scheduler,
  task: Task,
  own: SchedulingClass,
  nodes: readonly NodeEntry[],
  { nowMs, canSee }: { readonly nowMs: ClusterTime; canSee(queue: string): boolean },
): Pick<Explanation, 'position' | 'competing'> {
  const { state } = scheduler;
  const rows = new Map<string, Competitor>();
  const rowOf = (queue: string): Competitor =>
    rows.getOrInsertComputed(queue, () => createRow(queue));

  for (const { assigned } of nodes) {
    for (const { schedulingClass } of assigned.values()) {
      if (isJob(schedulingClass.options)) rowOf(schedulingClass.queue).running++;
    }
  }

  const classes = listCompetingClasses(scheduler, own, nodes, nowMs);
  for (const other of classes) {
    const includesTaskItself = other === own && isInOpenList(scheduler, task, own);
    // `placeable` counts all due tasks, including those that their group's limits hold back.
    const pending = other.placeable - other.heldByGroup - (includesTaskItself ? 1 : 0);
    if (pending <= 0) continue;

    const row = rowOf(other.queue);
    row.pending += pending;
    // The most urgent task is either the first without a group, or the first of an open group.
    row.maxPriority = higher(row.maxPriority, firstUngrouped(other)?.options.priority);
    row.maxPriority = higher(row.maxPriority, other.openLanes.first?.priority);
  }

  const visible = [...rows.values()].filter(({ queue }) => canSee(queue as string));
  const ofSameQueue = classes.filter(({ queue }) => queue === own.queue);
  const position = estimatePosition(state.tasks.get(task.id) as TaskEntry, ofSameQueue, nowMs);
  return { position, competing: listBusiest(visible) };
}

/** The classes of due jobs that want some of these nodes, including `own`. */
function listCompetingClasses(
  scheduler: Scheduler,
  own: SchedulingClass,
  nodes: readonly NodeEntry[],
  nowMs: ClusterTime,
): SchedulingClass[] {
  const { state } = scheduler;
  const competes = createOverlapTest(scheduler, nodes);
  return [...state.queues.active].filter((other) => {
    if (!isJob(other.options)) return false;
    // A blocked queue takes no nodes. The job's own queue counts anyway, for the job's position.
    const isSameQueue = other.queue === own.queue;
    if (!isSameQueue && findQueueBlocker(state, other.queueEntry, nowMs) !== null) return false;
    return other === own || competes(other);
  });
}

/** The rows with the most tasks, followed by one row for all further queues. */
function listBusiest(rows: readonly Competitor[]): Competitor[] {
  const listed = rows.toSorted((a, b) => b.pending + b.running - a.pending - a.running);
  const rest = listed.splice(MAX_LISTED_QUEUES);
  if (rest.length > 0) listed.push(rest.reduce(addRows));
  return listed;
}

/** Whether the task itself is among the due tasks that no group holds back. */
function isInOpenList({ state }: Scheduler, task: Task, own: SchedulingClass): boolean {
  if (state.tasks.get(task.id)?.queued === 'quarantined') return false;
  const lane = own.queueEntry.groups.get(task.own.group)?.lanes.get(own);
  // A *lane* has the tasks of one group in one class. If it is open and yet holds tasks back, the
  // group is ordered, and only its first task may start.
  if (lane === undefined || lane.held === 0) return true;
  const isLaneOpen = lane.heapIndex >= 0;
  return isLaneOpen && lane.group.first?.id === task.id;
}

const createRow = (queue: string): Competitor => ({
  queue,
  running: 0,
  pending: 0,
  maxPriority: null,
});

/** Merges rows into the row for all further queues, which has no name. */
const addRows = (a: Competitor, b: Competitor): Competitor => ({
  queue: null,
  running: a.running + b.running,
  pending: a.pending + b.pending,
  maxPriority: higher(a.maxPriority, b.maxPriority),
});

/** The higher of two priorities, either of which may be missing. */
function higher(a: number | null, b: number | null = null): number | null {
  if (a === null) return b;
  return b === null ? a : Math.max(a, b);
}

/**
 * Returns a test of whether a class competes for these nodes. A class competes if it can run at
 * all, and at least one of the nodes is suitable for it.
 */
function createOverlapTest(scheduler: Scheduler, nodes: readonly NodeEntry[]) {
  // The node index describes the nodes that suit a class by a *scope*, which lists whole groups of
  // similar nodes, or single (`pinned`) nodes. Many classes share a scope.
  const indexed = new Set(nodes.map((node) => scheduler.nodes.get(node)));
  const groups = new Set(Array.from(indexed, (node) => node?.group));
  const known = new Map<Scope, boolean>();
  const overlaps = (scope: Scope): boolean =>
    scope.groups.some((group) => groups.has(group)) ||
    scope.pinned.some(({ item }) => indexed.has(item));

  return (other: SchedulingClass): boolean => {
    const scope = scheduler.classes.get(other)?.scope;
    if (scope === undefined || !scheduler.isFeasible(other)) return false;
    return known.getOrInsertComputed(scope, () => overlaps(scope));
  };
}

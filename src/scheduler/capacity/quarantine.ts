/*
 * Suppose that a worker's process dies while it runs ten tasks. Any of them may be the cause, so
 * they are *quarantined*: each must run without other jobs on its node, where it cannot take them
 * down again. This file gives such tasks the nodes that have no jobs. If there is no such node, it
 * chooses one node to be emptied.
 */

import { couldRun, excludesNode } from '../../cluster/queries/nodes/avoidance.ts';
import { hasInstances } from '../../cluster/queries/services/services.ts';
import type { NodeEntry, SchedulingClass, TaskEntry } from '../../cluster/state/entries.ts';
import {
  canEverFit,
  canPlace,
  findJob,
  findQuarantinedTask,
} from '../../cluster/state/nodes/placement.ts';
import { findStartBlocker } from '../../cluster/state/queues/start-blockers.ts';
import { olderFirst } from '../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { NodeId } from '../../model/ids.ts';
import type { Task } from '../../model/task.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { InFlight } from '../in-flight/in-flight.ts';

/** A plan for the tasks that must run alone (src/cluster/commands/tasks/quarantine.ts). */
interface QuarantinePlan {
  readonly pairs: readonly { readonly task: Task; readonly node: NodeEntry }[];
  /**
   * The node that is being emptied for a task that has found no empty node, or null. Only one node
   * is emptied at a time.
   */
  readonly reserved: { readonly task: Task; readonly node: NodeEntry } | null;
}

const EMPTY_PLAN: QuarantinePlan = { pairs: [], reserved: null };

/** A plan skips a class once this many of its tasks exclude all empty nodes, to bound its work. */
const MAX_SKIPPED_TASKS = 512;

/**
 * Finds empty nodes for the tasks that must run alone, oldest task first. `candidatesOf` returns
 * the emptiest connected nodes, and the nodes that a quarantine has closed.
 */
export function planQuarantined(
  state: ClusterState,
  maxPairs: number,
  inFlight: InFlight,
  nowMs: ClusterTime,
  candidatesOf: (schedulingClass: SchedulingClass, taken: ReadonlySet<NodeEntry>) => NodeEntry[],
): QuarantinePlan {
  const { quarantined } = state.queues;
  if (quarantined.first === undefined) return EMPTY_PLAN;

  const pairs: QuarantinePlan['pairs'][number][] = [];
  // The nodes that this plan has given away.
  const taken = new Set<NodeEntry>();
  const skippedClasses = new Set<SchedulingClass>();
  let skipped = 0;
  let reserved: QuarantinePlan['reserved'] = null;
  const hasNoJob = (node: NodeEntry): boolean =>
    findJob(node) === null && inFlight.usedBy(node) === null && !taken.has(node);

  for (const task of quarantined.sorted(olderFirst)) {
    const { schedulingClass } = task;
    if (pairs.length >= maxPairs) break;
    if (
      inFlight.assigns(task) ||
      skippedClasses.has(schedulingClass) ||
      findStartBlocker(state, task, nowMs) !== null
    )
      continue;

    // A taken node is not empty any more, but this task may wait for its turn there.
    const candidates = [...candidatesOf(schedulingClass, taken), ...taken];
    const suitable = candidates.filter((node) => fitsOnceEmptied(state, node, task));
    const accepted = suitable.filter((node) => !excludesNode(state, task, node));
    const feasible = selectSafestForServices(state, task, accepted);

    const isEmpty = (node: NodeEntry): boolean => hasNoJob(node) && canPlace(node, schedulingClass);
    const empty = fewestTasks(feasible.filter(isEmpty));
    if (empty !== null) {
      pairs.push({ task, node: empty });
      taken.add(empty);
      continue;
    }

    // The next task of the class may accept a node that this one excludes.
    const classHasEmptyNode = suitable.some(isEmpty);
    if (classHasEmptyNode) skipped++;
    if (!classHasEmptyNode || skipped >= MAX_SKIPPED_TASKS) skippedClasses.add(schedulingClass);

    const awaited = chooseNodeToEmpty(feasible, taken, nowMs);
    if (awaited !== null) reserved ??= { task, node: awaited };
  }
  return { pairs, reserved };
}

/** Instances of services stay on an emptied node, so the task must fit beside them. */
const fitsOnceEmptied = (state: ClusterState, node: NodeEntry, task: TaskEntry): boolean =>
  canEverFit(node, task.schedulingClass) &&
  (!hasInstances(state, node) || couldRun(state, node, task));

/**
 * Prefers a node on which another quarantined task runs alone, or is about to. Otherwise it takes
 * the emptiest node. That node gets no more jobs from now on, so the next plan will choose it
 * again.
 */
function chooseNodeToEmpty(
  nodes: readonly NodeEntry[],
  taken: ReadonlySet<NodeEntry>,
  nowMs: ClusterTime,
): NodeEntry | null {
  const closed = nodes.find((node) => findQuarantinedTask(node, nowMs) !== null || taken.has(node));
  return closed ?? fewestTasks(nodes);
}

/**
 * Narrows `nodes` to the nodes on which another crash would harm services least. Those are the
 * nodes without instances. If every node has instances, it is the node on which the task has just
 * crashed, so that the replicas on other nodes keep serving.
 */
function selectSafestForServices(state: ClusterState, task: Task, nodes: NodeEntry[]): NodeEntry[] {
  const without = nodes.filter((node) => !hasInstances(state, node));
  if (without.length > 0) return without;

  const crashed = state.nodes.get(task.status.attempts.at(-1)?.nodeId as NodeId);
  // The crashed node is missing from `nodes` between its registration and the moment when its
  // worker connects. The result is then empty, so that the task waits for the node.
  const isUsable = crashed && couldRun(state, crashed, task) && !excludesNode(state, task, crashed);
  return isUsable ? nodes.filter((node) => node === crashed) : nodes;
}

/** Ties go to the oldest session, so that the plan does not depend on Map order. */
const byTaskCount = (a: NodeEntry, b: NodeEntry): number =>
  a.assigned.size - b.assigned.size || a.session - b.session;

const fewestTasks = (nodes: readonly NodeEntry[]): NodeEntry | null =>
  nodes.toSorted(byTaskCount)[0] ?? null;

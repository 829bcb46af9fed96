/*
 * Finds the stuck tasks and failing nodes that alerts report. commands/nodes/circuit-breaker.ts
 * explains when a node is *slowed* or *degraded*.
 *
 * A slowed node fails some work more often than other nodes do, and must pause between starts. It
 * becomes degraded if it keeps failing.
 */

import { canSee, isWithin, type Scope, scopeOf } from '../../../model/access/scope.ts';
import type { Task } from '../../../model/task.ts';
import { isStuck } from '../../../model/tasks/attempts.ts';
import type { SchedulingClass } from '../../state/entries.ts';
import { isDegraded, isSlowed } from '../../state/nodes/failure-rates.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';
import { keepsLastAttempt } from './avoidance.ts';

/**
 * `findFailingNodes` looks at this many classes, and at this many groups and priorities of each.
 */
const SAMPLE = { classes: 1024, perClass: 8 };

/** The tasks whose code runs beyond its stop timeout. PERF: visits all running tasks. */
export function findStuckTasks({ nodes }: ClusterState): Task[] {
  const stuck: Task[] = [];
  for (const { assigned } of nodes.values()) {
    for (const task of assigned.values()) if (isStuck(task)) stuck.push(task);
  }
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
 * The nodes that tasks avoid for their last attempts, each with one such task. Degraded nodes are
 * left out. PERF: looks only at the tasks that are next in line, because a held task soon reaches
 * the front.
 */
export function findFailingNodes(state: ClusterState, scope: Scope): Map<NodeEntry, Task> {
  const found = new Map<NodeEntry, Task>();
  if (state.health.outliers.size === 0) return found;

  const nextTasks = [...state.queues.active].slice(0, SAMPLE.classes).flatMap(listNextTasks);
  const visibleTasks = nextTasks.filter((task) => canSee(scope, task));
  for (const task of visibleTasks) {
    for (const { nodeId } of task.status.attempts) {
      const node = state.nodes.get(nodeId);
      if (node?.state !== 'ready' || found.has(node) || node.failureRates.some(isDegraded))
        continue;
      if (isWithin(scopeOf(node), scope) && keepsLastAttempt(state, task, node))
        found.set(node, task);
    }
  }
  return found;
}

/**
 * The tasks at the front of a scheduling class (tasks with the same requirements). Each priority
 * has a list and a heap (`requeued`), and each group that may start a task has a lane.
 */
const listNextTasks = ({ priorityQueues, openLanes }: SchedulingClass): Task[] =>
  [
    ...priorityQueues
      .slice(0, SAMPLE.perClass)
      .flatMap(({ first, requeued }) => [first, requeued.first]),
    ...openLanes.items.slice(0, SAMPLE.perClass).map(({ due }) => due.first),
  ].filter((task) => task != null);

/*
 * Figures about the *groups* of a queue, such as one group for each customer. A group has one
 * *lane* of due tasks for each scheduling class.
 */

import { inScope, type Scope } from '../../../model/access/scope.ts';
import type { Task } from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { GroupEntry } from '../../state/entries.ts';
import { dueSinceMs } from '../../state/queues/waiting-tasks.ts';
import type { ClusterState } from '../../state/state.ts';

/** The most due tasks of one group that are searched for its longest wait. */
export const MAX_SEARCHED_TASKS = 1000;

/**
 * The longest wait among the group's due tasks, or 0. PERF: there is no index of waits by group, so
 * this looks at only `maxTasks` tasks from the tops of the group's heaps, where the tasks with the
 * earliest places are.
 */
function findLongestWait(
  { queues }: ClusterState,
  { lanes }: GroupEntry,
  nowMs: ClusterTime,
  maxTasks: number,
): number {
  let oldestAt = nowMs;
  const perLane = Math.ceil(maxTasks / lanes.size);
  for (const { due } of lanes.values()) {
    const { items } = due;
    for (let index = Math.min(items.length, perLane) - 1; index >= 0; index--)
      oldestAt = Math.min(oldestAt, dueSinceMs(queues, items[index] as Task));
  }
  return Math.round(nowMs - oldestAt);
}

/** The figures of a group, together with those of its sharers in a scope. */
export function sumGroupFigures(
  state: ClusterState,
  group: GroupEntry | undefined,
  scope: Scope,
  nowMs: ClusterTime,
  maxTasks = MAX_SEARCHED_TASKS,
) {
  const sum = { running: 0, pending: 0, backlog: 0, retrying: 0, oldestDueAgeMs: 0 };
  for (const part of group === undefined ? [] : [group, ...(group.sharing?.sharers ?? [])]) {
    const { queue, name, active, due, lanes } = part;
    if (!inScope(scope, queue.name)) continue;

    sum.running += active;
    sum.pending -= active;
    for (const { tasks } of lanes.values()) sum.pending += tasks;
    sum.backlog += due;
    sum.retrying += queue.retryingByGroup.get(name) ?? 0;
    sum.oldestDueAgeMs = Math.max(
      sum.oldestDueAgeMs,
      findLongestWait(state, part, nowMs, maxTasks),
    );
  }
  return sum;
}

/**
 * The tasks that count towards the concurrency of each of these groups. PERF: visits all running
 * tasks.
 */
export function collectActiveTasks(
  { nodes, revoked }: ClusterState,
  groups: readonly GroupEntry[],
): Map<GroupEntry | undefined, Task[]> {
  const found = new Map<GroupEntry | undefined, Task[]>();
  for (const group of groups) if (group.active > 0) found.set(group, []);
  if (found.size === 0) return found;
  // A revoked attempt has left its node, but still counts, because its code may be running.
  for (const tasks of [revoked, ...Array.from(nodes.values(), ({ assigned }) => assigned)]) {
    for (const task of tasks.values()) found.get(task.lane?.group)?.push(task);
  }
  return found;
}

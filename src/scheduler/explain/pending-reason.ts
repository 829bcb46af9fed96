import { type CauseContext, findWaitCause } from '../../cluster/queries/queues/wait-causes.ts';
import { canEverRun } from '../../cluster/queries/volumes.ts';
import type { SchedulingClass } from '../../cluster/state/entries.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { TaskId } from '../../model/ids.ts';
import type { PendingReason } from '../../model/queue.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { Scheduler } from '../scheduler.ts';
import { getSurvey } from './node-survey.ts';

/** Why the task has not started, or null unless it is pending. Only a leader has a scheduler. */
export function findPendingReason(
  state: ClusterState,
  id: TaskId,
  nowMs: ClusterTime,
  scheduler: Scheduler | null,
): PendingReason | null {
  const task = state.tasks.get(id);
  if (task?.status.state !== 'pending') return null;
  return findWaitCause(createCauseContext(state, scheduler, nowMs), task).reason;
}

/** Valid until the state changes. Only a leader has a scheduler. */
export function createCauseContext(
  state: ClusterState,
  scheduler: Scheduler | null,
  nowMs: ClusterTime,
): CauseContext {
  const nodes: CauseContext['nodes'] = {
    isFeasible: (each) => scheduler?.isFeasible(each) ?? scanNodes(state, each),
    limitsHandler: (each) => getSurvey(state, scheduler, nowMs).limitsHandler(each),
    findRoom: (each) => getSurvey(state, scheduler, nowMs).findRoom(each),
  };
  return { state, nodes, nowMs };
}

/**
 * PERF: the last result is cached for each class, because the tasks in a list often share a class.
 */
const scans = new WeakMap<SchedulingClass, { revision: number; isFeasible: boolean }>();

/** Whether any node could run a task of the class, for a manager without a scheduler. */
export function scanNodes(state: ClusterState, schedulingClass: SchedulingClass): boolean {
  const { nodes, revision } = state;
  const last = scans.get(schedulingClass);
  if (last?.revision === revision) return last.isFeasible;

  let isFeasible = false;
  for (const node of nodes.values()) {
    isFeasible = canEverRun(state, node, schedulingClass);
    if (isFeasible) break;
  }
  scans.set(schedulingClass, { revision, isFeasible });
  return isFeasible;
}

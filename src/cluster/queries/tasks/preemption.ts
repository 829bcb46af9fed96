/* Which work may stop which jobs (commands/tasks/preemption.ts). */

import type { Task, TaskSpec } from '../../../model/task.ts';
import { getStopCause, isAtMostOnce } from '../../../model/tasks/attempts.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import { MAX_PREEMPTIONS } from '../../../model/tasks/preemption.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { NodeEntry, NodeLoad, TaskEntry } from '../../state/entries.ts';
import { addUsage, copyLoad } from '../../state/nodes/placement.ts';
import { findStartBlocker } from '../../state/queues/start-blockers.ts';
import { findKeptRoom } from '../../state/services/reserved-room.ts';
import type { ClusterState } from '../../state/state.ts';
import { isOverdue } from '../../state/tasks/deadlines.ts';
import { countDesired, observeAll } from '../services/services.ts';

/** Decides which of two tasks gets a node first. An instance outranks every priority. */
export const rankOf = ({
  kind,
  priority,
}: Pick<TaskSpec['options'], 'kind' | 'priority'>): number =>
  kind === 'instance' ? Number.POSITIVE_INFINITY : priority;

/** Whether the task is pending, and no time, limit or other task holds it back. */
export const needsOnlyRoom = (state: ClusterState, task: TaskEntry, nowMs: ClusterTime): boolean =>
  task.status.state === 'pending' &&
  findStartBlocker(state, task, nowMs) === null &&
  !isOverdue(task, nowMs);

/**
 * Whether a pending instance would be one more than its service needs. `hasRoom` names other
 * pending instances that are about to start. PERF: O(instances of the service).
 */
export function isSurge(
  state: ClusterState,
  { options }: TaskSpec,
  hasRoom: (instance: Pick<TaskSpec, 'id'>) => boolean = () => false,
): boolean {
  const service = options.kind === 'instance' && state.services.byId.get(options.serviceId);
  if (!service) return false;

  const present = observeAll(state, service.id).filter((observed) =>
    observed.state === 'pending'
      ? hasRoom(observed.instance)
      : PRESENT_STATES.includes(observed.state),
  );
  return service.replicas === null
    ? present.some(({ nodeId }) => nodeId === options.pinnedNodeId)
    : present.length >= countDesired(state, service);
}

const PRESENT_STATES = ['starting', 'healthy', 'unhealthy'];

/** Whether a task on a node may be stopped for this waiting work. */
export function mayBeVictim(task: Task, waiting: TaskSpec): boolean {
  const { options, status } = task;
  return (
    options.preemptible &&
    isJob(options) &&
    options.priority < rankOf(waiting.options) &&
    getStopCause(task) === null &&
    (status.preemption?.count ?? 0) < MAX_PREEMPTIONS &&
    status.undoReason === null &&
    !isAtMostOnce(task) &&
    listOnceSteps(task).length === 0
  );
}

/** The at-most-once steps that the current attempt of a preemptible job is running, as hashes. */
export const listOnceSteps = ({ status: { history, epoch } }: Task): readonly number[] =>
  history?.epoch === epoch ? (history.onceSteps ?? []) : [];

/** Whether the task's room is being freed. Nobody knows when a stuck task will end. */
export const isEnding = (task: Task): boolean =>
  task.status.stuckAt === 0 && getStopCause(task) !== null;

/** A node and its load as they will be. Pass both to `canPlace`. */
export interface FutureNode {
  readonly node: NodeEntry;
  readonly load: NodeLoad;
}

/** The node once its ending tasks and `victims` are gone. The place of an instance stays. */
export function foreseeNode(
  state: ClusterState,
  node: NodeEntry,
  victims: ReadonlySet<Task>,
): FutureNode {
  const load = copyLoad(node);
  let losesInstance = false;
  for (const task of node.assigned.values()) {
    if (!isEnding(task) && !victims.has(task)) continue;
    addUsage(load, task, -1);
    losesInstance ||= task.options.kind === 'instance';
  }
  if (!losesInstance) return { node, load };

  const assigned = new Map([...node.assigned].filter(([, task]) => !isEnding(task)));
  return { node: { ...node, kept: findKeptRoom(state, { id: node.id, assigned }) }, load };
}

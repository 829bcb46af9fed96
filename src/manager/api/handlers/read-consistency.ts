import { findTask } from '../../../cluster/queries/views.ts';
import type { NodeEntry } from '../../../cluster/state/state.ts';
import { canSee, scopeOf } from '../../../model/access/scope.ts';
import { nodeId as toNodeId, taskId as toTaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import { type ClusterRef, formatTimeline } from '../../../protocol/cluster-timeline.ts';
import type { Leadership } from '../../leadership/leadership.ts';
import { stoppingError } from '../../replica/errors.ts';
import type { Replica } from '../../replica/replica.ts';
import { nodeNotFound, taskNotFound } from '../../shared/errors.ts';
import type { Caller } from '../../shared/roles.ts';

/** The default for `limit`. */
export const DEFAULT_PAGE_SIZE = 100;

/** Waits until the local state can serve a read with this consistency. */
export function untilConsistent(
  replica: Replica,
  consistency: 'linearizable' | 'stale' | undefined,
): Promise<void> | undefined {
  if (consistency !== 'stale') return replica.read();

  // A stale read may be old but not wrong, and a damaged or partly replaced state could lack tasks.
  const isIntact = replica.repair === null && !replica.isReplacing;
  return isIntact ? undefined : replica.read();
}

export const getClusterRef = ({ config, members }: Replica): ClusterRef => ({
  id: config.clusterId,
  timeline: formatTimeline(members.book.timeline),
});

/** Returns the leadership, or throws. A new leader has it one round trip after its election. */
export function requireLeadership(replica: Replica): Leadership {
  if (replica.leadership === null) throw replica.isStopping ? stoppingError() : replica.noLeader();
  return replica.leadership;
}

/** Returns null if the task is missing, or outside the caller's scope. */
export function findVisibleTask(replica: Replica, id: string, caller: Caller | null): Task | null {
  const task = findTask(replica.state, toTaskId(id), replica.finished);
  return task !== null && canSee(scopeOf(caller), task) ? task : null;
}

/** Returns the task, or throws. A task outside the caller's scope is reported as not found. */
export function requireTask(replica: Replica, id: string, caller: Caller | null): Task {
  const task = findVisibleTask(replica, id, caller);
  if (task === null) throw taskNotFound(id);
  return task;
}

export function requireNode(replica: Replica, id: string): NodeEntry {
  const node = replica.state.nodes.get(toNodeId(id));
  if (node === undefined) throw nodeNotFound(id);
  return node;
}

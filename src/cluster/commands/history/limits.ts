import { MAX_EXPANDED_BYTES, MAX_HISTORY_BYTES } from '../../../model/history.js';
import type { TaskId } from '../../../model/ids.js';
import { getStateLimit } from '../../../model/settings.js';
import type { HistoryHeader } from '../../../model/stored-history.js';
import type { ClusterState, NodeEntry, TaskEntry } from '../../state/state.js';
import { hasRoomForHistory, mayOverdraw } from '../../state/usage.js';

/* What a history may add, also to a full cluster: docs/internals/history.md#a-full-cluster. */

/** Beyond this share above the limit of the state, the next two limits apply. */
const MAX_OVERDRAFT = 0.5;
/** How many generations of children that do not fit may be unfinished. */
const MAX_OVERDRAFT_DEPTH = 16;
/** The share of the limit that the open waits of all tasks may take. */
const WAITS_SHARE = 0.1;
/** A task may always have this many open waits, just as it may always have its attempts. */
const GUARANTEED_WAITS = 2;

export const fitsHistory = (header: HistoryHeader, bytes: number, expandedBytes: number): boolean =>
  header.bytes + bytes <= MAX_HISTORY_BYTES &&
  header.expandedBytes + expandedBytes <= MAX_EXPANDED_BYTES;

export const hasRoomForSignal = (state: ClusterState, task: TaskEntry, bytes: number): boolean =>
  hasRoomForHistory(state, bytes) && (task.status.history !== null || mayOverdraw(state, 0));

/**
 * Whether a task may write its first entry. A full cluster first finishes what it has begun, and
 * children are a part of that.
 */
export function mayBegin(state: ClusterState, { own: { links } }: TaskEntry): boolean {
  if (hasRoomForHistory(state, 0) && mayOverdraw(state, 0)) return true;
  const workflow = links?.parent && state.tasks.get(links.parent);
  return workflow?.own.links?.owner !== undefined || !hasOtherWork(state);
}

/** Whether a task in progress is on a node. Suspended ones may wait for the task that asks. */
function hasOtherWork({ nodes }: ClusterState): boolean {
  for (const { assigned } of nodes.values())
    for (const { status } of assigned.values()) if (status.inProgress) return true;
  return false;
}

/** Without room, only the oldest attempt with a history on each node goes on. It has its slot. */
export function mayWrite(
  state: ClusterState,
  node: NodeEntry,
  task: TaskEntry,
  bytes: number,
): boolean {
  if (bytes <= 0 || hasRoomForHistory(state, bytes)) return true;
  for (const other of node.assigned.values()) {
    if (other === task) break;
    if (other.status.inProgress && other.status.stuckAt === 0) return false;
  }
  return true;
}

export const hasRoomForWaits = (state: ClusterState, task: TaskEntry, count: number): boolean =>
  count === 0 ||
  state.histories.countWaits(task.id) + count <= GUARANTEED_WAITS ||
  state.histories.bytes <= WAITS_SHARE * getStateLimit(state.settings) ||
  mayOverdraw(state, 0, MAX_OVERDRAFT);

/**
 * Whether the task may start children that do not fit. Only one line of descent does so at a time.
 * A tree of tasks is then finished depth first, which needs the least room.
 */
export function mayOverdrawForChildren(state: ClusterState, task: TaskEntry): boolean {
  const lineage = new Set<TaskId | undefined>();
  for (let next: TaskEntry | undefined = task; next !== undefined && !lineage.has(next.id); ) {
    lineage.add(next.id);
    const above: TaskId | undefined = next.own.links?.parent ?? next.own.links?.owner;
    next = above && state.tasks.get(above);
  }
  return [...state.histories.overdrafts].every(({ id }) => lineage.has(id));
}

/** Whether that line of descent must end. If it waited instead, all other parents would too. */
export const isOverdraftTooDeep = (state: ClusterState): boolean =>
  state.histories.overdrafts.size >= MAX_OVERDRAFT_DEPTH && !mayOverdraw(state, 0, MAX_OVERDRAFT);

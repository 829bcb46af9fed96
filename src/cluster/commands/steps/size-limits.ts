/*
 * What the history of a task may add to the state. Suppose that the state is full of tasks that are
 * halfway through their steps. If none could write, none would finish, and the state would stay
 * full. So some tasks may *overdraw*: exceed the limit by a bounded amount.
 *
 * `mayOverdraw(state, 0)` says that this overdraft is not used up yet.
 *
 * Histories count towards the limit of payloads, and open waits towards that of the state. Begun
 * tasks may exceed both by a tenth, and their children may use half of that in the state. Beyond
 * that tasks wait, and one can always go on:
 *
 * - a new task: it is refused.
 * - the first step of a task: the task is postponed before its body runs, unless it is a child, or
 *   no begun task is on a node.
 * - a later step: the oldest begun attempt on each node still writes. The others keep their values,
 *   and send them again.
 * - children: one line of descent at a time may start them. Other parents are postponed, which
 *   frees their slots.
 * - a signal: it is refused, unless the task is waiting for it.
 *
 * A postponed attempt is over, so a step that was running beside the call runs again, with the same
 * key. At one and a half times the limit of the state, two more rules protect the managers' memory.
 * A line of descent that has 16 generations which did not fit fails with `childRefused`, so an
 * endless recursion ends. And a task gets a third open wait only while all waits take less than a
 * tenth of the limit.
 */

import type { TaskId } from '../../../model/ids.ts';
import { getStateLimit } from '../../../model/settings.ts';
import { MAX_EXPANDED_BYTES, MAX_HISTORY_BYTES } from '../../../model/steps/history.ts';
import type { HistoryHeader } from '../../../model/steps/stored-history.ts';
import type { ClusterState, NodeEntry, TaskEntry } from '../../state/state.ts';
import { hasRoomForHistory, mayOverdraw } from '../../state/usage.ts';

/** Once the state exceeds its limit by this share, MAX_OVERDRAFT_DEPTH and WAITS_SHARE apply. */
const MAX_OVERDRAFT = 0.5;
/** How deeply unfinished children may be nested if they were admitted beyond the state's limit. */
const MAX_OVERDRAFT_DEPTH = 16;
/** The share of the limit that the open waits of all tasks may take. */
const WAITS_SHARE = 0.1;
/** A task may always have this many open waits, just as it may always have its attempts. */
const GUARANTEED_WAITS = 2;

/** Checks the limits of one task. `bytes` are compressed, and `expandedBytes` are not. */
export const fitsHistory = (header: HistoryHeader, bytes: number, expandedBytes: number): boolean =>
  header.bytes + bytes <= MAX_HISTORY_BYTES &&
  header.expandedBytes + expandedBytes <= MAX_EXPANDED_BYTES;

/** A signal may create a new history only while the overdraft is not used up. */
export const hasRoomForSignal = (state: ClusterState, task: TaskEntry, bytes: number): boolean =>
  hasRoomForHistory(state, bytes) && (task.status.history !== null || mayOverdraw(state, 0));

/**
 * Whether a task may write its first entry. A full cluster finishes the tasks that are in progress
 * before it lets new tasks begin. Children may always begin, because their parent is in progress.
 */
export function mayBegin(state: ClusterState, { own: { links } }: TaskEntry): boolean {
  if (hasRoomForHistory(state, 0) && mayOverdraw(state, 0)) return true;
  const workflow = links?.parent && state.tasks.get(links.parent);
  const isChild = workflow?.own.links?.owner !== undefined;
  return isChild || !hasOtherWork(state);
}

/**
 * Whether any node has a task that is in progress. Suspended tasks do not count, because they may
 * be waiting for the very task that wants to begin.
 */
function hasOtherWork({ nodes }: ClusterState): boolean {
  for (const { assigned } of nodes.values()) {
    for (const { status } of assigned.values()) if (status.inProgress) return true;
  }
  return false;
}

/**
 * If the state is full, only the oldest attempt in progress on each node may keep writing. That
 * attempt already has a slot, so it is able to finish.
 */
export function mayWrite(
  state: ClusterState,
  node: NodeEntry,
  task: TaskEntry,
  bytes: number,
): boolean {
  if (bytes <= 0 || hasRoomForHistory(state, bytes)) return true;
  // The map has the oldest attempts first. A stuck attempt may never finish, so it does not count.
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
 * Whether the task may start children that do not fit into the state. Only one line of descent (a
 * task, its child, that child's child) may do so at a time. A tree of tasks is then finished depth
 * first, which needs the least room.
 */
export function mayOverdrawForChildren(state: ClusterState, task: TaskEntry): boolean {
  const lineage = new Set<TaskId | undefined>();
  for (let next: TaskEntry | undefined = task; next !== undefined && !lineage.has(next.id);) {
    lineage.add(next.id);
    // A member's `parent` is its workflow, and a workflow's `owner` is the task that has started
    // it.
    const above: TaskId | undefined = next.own.links?.parent ?? next.own.links?.owner;
    next = above && state.tasks.get(above);
  }
  return [...state.histories.overdrafts].every(({ id }) => lineage.has(id));
}

/**
 * Whether the line of descent that overdraws the state is so deep that further children must be
 * refused. If it waited for room instead, all other parents would have to wait too.
 */
export const isOverdraftTooDeep = (state: ClusterState): boolean =>
  state.histories.overdrafts.size >= MAX_OVERDRAFT_DEPTH && !mayOverdraw(state, 0, MAX_OVERDRAFT);

import type { StateChange } from '../codec/records.js';
import { finishedDurable } from './finished.js';
import type { ClusterState, NodeEntry, TaskEntry } from './state.js';
import { ENTITY_KINDS } from './entities.js';

/**
 * The records that apply changed since the last write. A record is encoded when it is taken,
 * however often it changed before. A task that was submitted and finished between two takes is
 * written once, as finished.
 */

// Called by apply.

export function markTask({ tasks, history }: ClusterState, task: TaskEntry): void {
  history.task(task);
  tasks.markDirty(task);
}

export function markNode({ changes, history }: ClusterState, node: NodeEntry): void {
  history.node(node);
  changes.nodes.set(node.id, node);
}

export function markNodeRemoved(
  { changes, history }: ClusterState,
  { id, state }: NodeEntry,
): void {
  history.other('node', id, state, null);
  changes.nodes.set(id, null);
}

/** The number of finished tasks that are not forgotten. */
export const finishedCount = ({ finishedSeq, finished }: ClusterState): number =>
  finishedSeq - finished.forgottenSeq;

// Called by the state writer.

/**
 * How many things the next take writes. Alive tasks are encoded then; finished ones already are.
 */
export function dirtyCount({ tasks, changes, finishedSeq, finished }: ClusterState): {
  readonly alive: number;
  readonly finished: number;
  readonly nodes: number;
} {
  const first = finished.unwritten[0]?.first;
  return {
    alive: tasks.dirtyCount,
    finished: first === undefined ? 0 : finishedSeq - first + 1,
    nodes: changes.nodes.size,
  };
}

/**
 * Returns the records that changed since the last take, with the meta record; none if no block was
 * applied. `mark` identifies the take for changesDurable.
 */
export function takeChanges(state: ClusterState): { changes: StateChange[]; mark: number } {
  const mark = ++state.changes.mark;
  return { changes: ENTITY_KINDS.flatMap((kind) => kind.takeDirty(state)), mark };
}

/** Called when the take with this mark and all before it can be read through FinishedLookup. */
export function changesDurable(state: ClusterState, mark: number): void {
  finishedDurable(state.finished, mark);
  state.history.durable(mark);
}

/**
 * All records of the state in memory, in order of key. Equal states give equal records. For tests
 * and comparisons.
 */
export function liveRecords(state: ClusterState): StateChange[] {
  return ENTITY_KINDS.flatMap((kind) => kind.records(state)).sort((a, b) =>
    a.key < b.key ? -1 : 1,
  );
}

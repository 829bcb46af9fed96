/*
 * How changes of the state reach the disk:
 *
 * 1. `apply` only marks the records that it changes as *dirty*.
 * 2. From time to time, the manager calls `takeChanges`, which encodes each dirty record once. So a
 *    task that was submitted and finished between two writes is written only as finished.
 * 3. When that write is on disk, `markDurable` frees the copies that memory no longer needs.
 */

import type { RecordChange } from '../codec/records.ts';
import { ENTITY_KINDS } from './entities.ts';
import type { ClusterState, NodeEntry } from './state.ts';
import { finishedDurable } from './tasks/finished.ts';
import { dropStoredTexts } from './usage.ts';

/** Marks a changed node as dirty, records an event, and notifies the scheduler. */
export function markNode({ dirty, recorder, queues }: ClusterState, node: NodeEntry): void {
  recorder.recordNode(node);
  dirty.nodes.set(node.id, node);
  queues.observer?.nodeChanged(node);
}

export function markNodeRemoved({ dirty, recorder, queues }: ClusterState, node: NodeEntry): void {
  recorder.record('node', node.id, node.state, null);
  dirty.nodes.set(node.id, null);
  queues.observer?.nodeChanged(node);
}

/**
 * The size of the next write. That write must still encode the unfinished tasks, while the finished
 * tasks are already encoded.
 */
export const dirtyCount = ({ tasks, dirty, finished }: ClusterState) => ({
  unfinished: tasks.dirtyCount,
  finished: finished.dirtyCount,
  nodes: dirty.nodes.size,
});

/**
 * The records that changed since the last write. `writeSeq` identifies the new write for
 * markDurable.
 */
export function takeChanges(state: ClusterState): { changes: RecordChange[]; writeSeq: number } {
  const writeSeq = ++state.dirty.writeSeq;
  const changes = ENTITY_KINDS.flatMap((kind) => kind.takeDirty(state));
  state.tasks.texts.markWriteBegun(writeSeq);
  // Payloads are no entity kind, because a restart does not load them.
  return { changes: changes.concat(state.payloads.takeDirty(writeSeq)), writeSeq };
}

/** Called when the write with this writeSeq and all before it can be read through RecordLookup. */
export function markDurable(state: ClusterState, writeSeq: number): void {
  finishedDurable(state.finished, writeSeq);
  state.payloads.markDurable(writeSeq);
  state.recorder.markDurable(writeSeq);
  state.tasks.texts.markDurable(writeSeq);
  dropStoredTexts(state);
}

/* Builds the state in memory from its stored records, as a manager does when it starts. */

import { invariant } from '../../model/util/invariant.ts';
import { hasRule } from '../../model/versions.ts';
import { CodecError } from '../codec/bytes.ts';
import { decodeFinishedHeader, FINISHED_RANGE } from '../codec/records.ts';
import { adoptFinished, ENTITY_KINDS, type Loader } from './entities.ts';
import { updateRetrying } from './queues/retrying.ts';
import { beginSharingGroups } from './queues/shared-groups.ts';
import { indexQueues } from './queues/table.ts';
import { linkServices } from './services/reserved-room.ts';
import { type ClusterState, createState } from './state.ts';
import {
  createFinishedTasks,
  type FinishedTasks,
  type RecordLookup,
  restoreFinished,
} from './tasks/finished.ts';

/** The records that a restart reads, in this order. */
export const RESTORE_RANGES = ENTITY_KINDS.map(({ range }) => range);

/**
 * Rebuilds the state from the records of RESTORE_RANGES, which must be added in that order. Loading
 * changes no record, and the result behaves like a state that was never stored
 * (test/simulation/restarts).
 */
export class StateRestorer {
  readonly #state: ClusterState;
  readonly #loaders: readonly Loader[];

  constructor(state: ClusterState = createState()) {
    this.#state = state;
    this.#loaders = ENTITY_KINDS.map((kind) => kind.loader(state));
  }

  /** Throws CodecError (unknownVersion, damaged). */
  add(key: string, value: Uint8Array): void {
    const loader = this.#loaders[RESTORE_RANGES.findIndex(({ gte, lt }) => key >= gte && key < lt)];
    invariant(loader !== undefined, 'only records of RESTORE_RANGES are restored', key);
    loader.add(value, key);
  }

  /**
   * Adopts a prepared index of finished tasks. Call this instead of adding FINISHED_RANGE's
   * records.
   */
  addFinished(finished: FinishedTasks, lookup: RecordLookup): void {
    adoptFinished(this.#state, finished, lookup);
  }

  finish(): ClusterState {
    for (const loader of this.#loaders) loader.finish?.();
    this.#state.maxRetriedSeq = this.#state.queuedSeq;

    for (const node of this.#state.nodes.values()) linkServices(this.#state, node);
    for (const id of this.#state.histories.stepRetries.keys()) {
      const task = this.#state.tasks.get(id);
      if (task !== undefined) updateRetrying(this.#state, task);
    }
    if (hasRule(this.#state, 'sharedGroups')) beginSharingGroups(this.#state.queues);
    indexQueues(this.#state.queues, this.#state.nowMs);
    return this.#state;
  }
}

/**
 * Indexes the finished tasks while storage verifies their records. PERF: finished tasks make up
 * most of an old cluster's state, and a manager would otherwise read them twice at startup.
 */
export class FinishedPreload {
  #finished: FinishedTasks | null = null;

  /** Discards any earlier pass. Call the returned function with all records, in order of key. */
  begin(): (key: string, value: Uint8Array) => void {
    this.#finished = createFinishedTasks();
    return (key, value) => {
      if (this.#finished === null || !key.startsWith(FINISHED_RANGE.gte)) return;
      try {
        restoreFinished(this.#finished, decodeFinishedHeader(value));
      } catch (error) {
        if (!(error instanceof CodecError)) throw error;
        // The restore then reads the records itself, after it has checked the cluster's version.
        this.#finished = null;
      }
    };
  }

  /** Returns the index once, or null if there is none. */
  take(): FinishedTasks | null {
    const finished = this.#finished;
    this.#finished = null;
    return finished;
  }
}

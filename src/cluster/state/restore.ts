import { updateKeptRoom } from './kept-room.js';
import { invariant } from '../../model/invariant.js';
import { ENTITY_KINDS, type Loader } from './entities.js';
import { indexQueues } from './queues/queue-table.js';
import { type ClusterState, createState } from './state.js';

/** The records that a restart reads, in this order. */
export const RESTORE_RANGES = ENTITY_KINDS.map(({ range }) => range);

/**
 * Rebuilds the state from the records of RESTORE_RANGES, which must be added in that order. Loading
 * changes no record, and the result behaves like a state that was never stored (test/restarts).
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

  finish(): ClusterState {
    for (const loader of this.#loaders) loader.finish?.();
    for (const nodeId of this.#state.nodes.keys()) updateKeptRoom(this.#state, nodeId);
    indexQueues(this.#state.queues, this.#state.nowMs);
    return this.#state;
  }
}

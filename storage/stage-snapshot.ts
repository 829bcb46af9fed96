import type { SnapshotMeta } from '../raft/entry.ts';
import type { ChunkReader } from './snapshots.ts';
import { type SnapshotStage, StorageError } from './storage.ts';

/**
 * A stage is `open` while chunks arrive, and `finished` when all are on disk. The engine then sets
 * it to `live` with the write that installs it. An aborted stage is `dropped`.
 */
export type StageState = 'open' | 'finished' | 'dropped' | 'live';

/** The operations that a stage needs from the storage. */
export interface StageWork {
  write(records: readonly (readonly [string, Uint8Array])[]): Promise<void>;
  /** Throws if the storage is closed or has failed. */
  assertUsable(): void;
  /** Deletes the generation that the stage has written. */
  drop(): void;
}

/**
 * Writes an incoming snapshot beside the live state. Its keys begin with a new number, the
 * *generation*, so that a single later write can switch to it (engine.ts).
 */
export class Stage implements SnapshotStage {
  readonly meta: SnapshotMeta;
  readonly generation: number;
  state: StageState = 'open';
  readonly #reader: ChunkReader;
  readonly #work: StageWork;
  /** Resolves when all chunks so far are on disk. */
  #adding: Promise<void> = Promise.resolve();

  constructor(meta: SnapshotMeta, generation: number, reader: ChunkReader, work: StageWork) {
    this.meta = meta;
    this.generation = generation;
    this.#reader = reader;
    this.#work = work;
  }

  get next(): number {
    return this.#reader.next;
  }

  async add(chunk: Uint8Array): Promise<void> {
    this.#work.assertUsable();
    this.#checkOpen();
    const records = this.#reader.read(chunk);
    if (records.length === 0) return;
    this.#adding = Promise.all([this.#adding, this.#work.write(records)]).then(() => undefined);
    await this.#adding;
  }

  async finish(): Promise<void> {
    this.#work.assertUsable();
    this.#checkOpen();
    if (!this.#reader.complete)
      throw new StorageError(
        'snapshotDamaged',
        `The snapshot at index ${this.meta.index} is incomplete: its last chunk is missing. It was not used: request it again.`,
      );
    await this.#adding;
    this.state = 'finished';
  }

  async abort(): Promise<void> {
    if (this.state === 'live' || this.state === 'dropped') return;
    this.state = 'dropped';
    await this.#adding.catch(() => undefined);
    this.#work.drop();
  }

  #checkOpen(): void {
    if (this.state !== 'open') throw new Error(`storage: this snapshot stage is ${this.state}`);
  }
}

/*
 * The storage port, which holds one manager's log, vote and cluster state. It is implemented on
 * LevelDB (level-storage.ts) and on the simulator's disk, and the contract suite in
 * test/unit/storage/ runs against both. Only one `write` may be pending at a time.
 */

import type { WriteRequest } from '../raft/effects.ts';
import type { Entry, HardState, IndexedConfiguration, SnapshotMeta } from '../raft/entry.ts';
import type { LogIndex, ServerId, Term } from '../raft/ids.ts';

/** Sets a state record, or deletes it if the value is null (src/cluster/codec/records.ts). */
export interface StateChange {
  readonly key: string;
  readonly value: Uint8Array | null;
}

/**
 * A batch is written to disk atomically: after a crash, either all of it is there or none of it.
 */
export interface StorageBatch {
  /**
   * Raft's write requests, in the order in which Raft has made them. A request that has a
   * `snapshot` makes the matching staged snapshot live.
   */
  readonly writes: readonly WriteRequest[];
  /** Changes of the state machine. Empty if `applied` is null. */
  readonly state: readonly StateChange[];
  /** The last applied entry once `state` is written, or null if the batch has no state. */
  readonly applied: SnapshotMeta | null;
  /**
   * Deletes the log entries up to and including this entry. The entry must already be part of the
   * durable state, or become part of that state in this batch.
   */
  readonly compact: SnapshotMeta | null;
  /** Forces a write and a sync even if nothing changes, in order to test the disk. */
  readonly force?: boolean;
}

export interface StorageIdentity {
  readonly clusterId: string;
  readonly serverId: ServerId;
  /**
   * A random value that is chosen at first boot. A wiped directory gets a new value, so that it is
   * not mistaken for the old one, whose votes and entries it has forgotten.
   */
  readonly incarnation: string;
}

/** The size of the log from its base up to and including one entry. */
export interface LogSize {
  readonly index: LogIndex;
  readonly term: Term;
  readonly dataBytes: number;
}

/** The content of a directory when it was opened. */
export interface RecoveredState {
  readonly identity: StorageIdentity;
  readonly hardState: HardState;
  /** The last compacted entry: the log begins after it. */
  readonly base: SnapshotMeta;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /** The newest entries: at most `maxTailBytes` of data, but at least one if there is any. */
  readonly tail: readonly Entry[];
  /** All configuration entries after the base, in order of index, also those before the tail. */
  readonly configurations: readonly IndexedConfiguration[];
  /**
   * Samples of the size of the applied part of the log, in order of index. The last sample is at
   * `applied`.
   */
  readonly logSizes: readonly LogSize[];
  /** The last entry that the stored state includes: base.index <= applied.index <= lastIndex. */
  readonly applied: SnapshotMeta;
  /**
   * Describes the damage that was found and dropped, or null if the directory is intact. If
   * `hardState.repair` is set, acknowledged entries may be missing until the other managers have
   * restored them.
   */
  readonly damage: string | null;
}

/**
 * Reads the state at `meta` in checksummed chunks of about 256 KiB. Close the reader afterwards, so
 * that old files can be released.
 */
export interface SnapshotReader {
  readonly meta: SnapshotMeta;
  /** The chunks from number `from` (default 0) on. Repeated calls yield the same chunks. */
  chunks(from?: number): AsyncIterable<Uint8Array>;
  close(): Promise<void>;
}

export interface SnapshotOptions {
  /** Replaces the value of a record in the chunks. Must be deterministic. */
  readonly mapValue?: (key: string, value: Uint8Array) => Uint8Array;
  /** Shows the state as if these changes had been written, with `applied` as its position. */
  readonly overlay?: { readonly changes: readonly StateChange[]; readonly applied: SnapshotMeta };
}

/** The keys of the state with gte <= key < lt. */
export interface KeyRange {
  readonly gte: string;
  readonly lt: string;
}

export interface StateRange extends KeyRange {
  readonly limit: number;
  readonly reverse: boolean;
}

/** A snapshot of this manager's own state. */
export interface LocalSnapshot extends SnapshotReader {
  /**
   * Returns one record, or undefined if it does not exist. The value does not go through
   * `mapValue`.
   */
  get(key: string): Uint8Array | undefined;
  /**
   * Yields the records with gte <= key < lt in key order. The values do not go through `mapValue`.
   */
  scan(range: KeyRange): AsyncIterable<readonly [string, Uint8Array]>;
}

/**
 * Receives a snapshot and stores it beside the live state. The snapshot becomes live with a `write`
 * that names it.
 */
export interface SnapshotStage {
  /** The number of the chunk that `add` expects next. */
  readonly next: number;
  /**
   * Adds a chunk, and resolves when the chunk is on disk. Rejects with `snapshotDamaged` if the
   * chunk is corrupt or does not belong to this snapshot.
   */
  add(chunk: Uint8Array): Promise<void>;
  /**
   * Resolves when the whole snapshot is durable. Rejects with `snapshotDamaged` if the last chunk
   * has not been added.
   */
  finish(): Promise<void>;
  abort(): Promise<void>;
}

export interface Storage {
  readonly recovered: RecoveredState;
  /**
   * Resolves when the batch is durable (fdatasync has returned). After the first rejection the
   * process must stop, because it cannot know what is on the disk.
   */
  write(batch: StorageBatch): Promise<void>;
  /**
   * Reads the entries with from <= index < to, up to maxBytes of data, but at least one entry. The
   * result is empty if `from` has been compacted or is after the end of the log.
   */
  readEntries(from: LogIndex, to: LogIndex, maxBytes: number): Promise<Entry[]>;
  /**
   * Reads one record of the stored state, ignoring pending writes. This method is synchronous,
   * because `apply` calls it.
   */
  getState(key: string): Uint8Array | undefined;
  /**
   * Yields at most `limit` records with gte <= key < lt, as they were at the time of the call. The
   * keys are in the byte order of UTF-8.
   */
  scanState(range: StateRange): AsyncIterable<readonly [string, Uint8Array]>;
  openSnapshot(options?: SnapshotOptions): Promise<LocalSnapshot>;
  /**
   * Begins to receive a snapshot. By default only chunks from this cluster are accepted, and all of
   * their records are kept. Pass `source` to change that when restoring a backup.
   */
  stageSnapshot(meta: SnapshotMeta, source?: SnapshotSource): Promise<SnapshotStage>;
  /**
   * Returns the check of the records that were skipped when the storage was opened, or null if none
   * were. Each turn of a loop over the result does a few milliseconds of the work, and may throw
   * `storageDamaged`. The other methods can be used meanwhile, and never return damaged data.
   */
  verifyDeferred(): AsyncIterable<void> | null;
  /**
   * Makes the next start verify everything before it serves, which is when damage can be repaired.
   * Never throws.
   */
  markSuspect(): void;
  /** Waits for the pending write, then closes. */
  close(): Promise<void>;
}

export type StorageErrorCode =
  | 'storageLocked'
  | 'identityMismatch'
  | 'dataTooOld'
  | 'formatVersion'
  | 'storageDamaged'
  | 'snapshotDamaged'
  | 'storageWriteFailed'
  | 'storageOpenFailed'
  | 'storageClosed';

export class StorageError extends Error {
  readonly code: StorageErrorCode;
  constructor(code: StorageErrorCode, message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'StorageError';
    this.code = code;
  }
}

/** The cluster that made a snapshot, and which of its records to keep. */
export interface SnapshotSource {
  readonly clusterId: string;
  readonly filter: (key: string, value: Uint8Array) => boolean;
  /** Replaces the value of a record that is kept. */
  readonly mapValue?: (key: string, value: Uint8Array) => Uint8Array;
}

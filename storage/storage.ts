import type { IndexedConfiguration, Entry, HardState, SnapshotMeta } from '../raft/entry.js';
import type { WriteRequest } from '../raft/effects.js';
import type { LogIndex, ServerId, Term } from '../raft/ids.js';

/**
 * The storage port: one manager's log, vote and cluster state. It is implemented on LevelDB
 * (level-storage.ts) and on the simulator's disk; the contract suite in test/unit/storage/ runs on
 * both. Only one `write` may be pending at a time.
 */

/** Sets a state record, or deletes it if the value is null (src/cluster/codec/records.ts). */
export interface StateChange {
  readonly key: string;
  readonly value: Uint8Array | null;
}

/** Written to disk atomically: after a crash either all of it is there or nothing. */
export interface StorageBatch {
  /** Sorted by seq. One with a `snapshot` makes the matching staged snapshot live. */
  readonly writes: readonly WriteRequest[];
  /** Changes of the state machine. Empty if `applied` is null. */
  readonly state: readonly StateChange[];
  /** The last applied entry once `state` is written, or null if the batch has no state. */
  readonly applied: SnapshotMeta | null;
  /** Deletes log entries up to and including this one, which must be applied durably. */
  readonly compact: SnapshotMeta | null;
  /** Writes and syncs even if nothing changes, to test the disk. */
  readonly force?: boolean;
}

export interface StorageIdentity {
  readonly clusterId: string;
  readonly serverId: ServerId;
  /** Random, chosen at first boot. A wiped directory gets a new one (trap A7). */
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
  readonly firstBoot: boolean;
  readonly hardState: HardState;
  /** The last compacted entry: the log begins after it. */
  readonly base: SnapshotMeta;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /** The newest entries: at most `maxTailBytes` of data, but at least one if there is any. */
  readonly tail: readonly Entry[];
  /** All configuration entries after the base, in order of index, also those before the tail. */
  readonly configurations: readonly IndexedConfiguration[];
  /** Samples of the applied part of the log, in order of index. The last one is at `applied`. */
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

/** The state at `meta` in checksummed chunks of about 256 KiB. Close it to release old files. */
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

export interface StateRange {
  readonly gte: string;
  readonly lt: string;
  readonly limit: number;
  readonly reverse: boolean;
}

/** A snapshot of this manager's own state. */
export interface LocalSnapshot extends SnapshotReader {
  /** One record, not passed through `mapValue`; undefined if there is none. */
  get(key: string): Uint8Array | undefined;
  /** The records with gte <= key < lt in order of key, not passed through `mapValue`. */
  scan(range: Pick<StateRange, 'gte' | 'lt'>): AsyncIterable<readonly [string, Uint8Array]>;
}

/** Receives a snapshot beside the live state. A `write` that names it makes it live. */
export interface SnapshotStage {
  /** The number of the chunk that `add` expects next. */
  readonly next: number;
  /** Resolves when on disk. Rejects with `snapshotDamaged` for a corrupt or foreign chunk. */
  add(chunk: Uint8Array): Promise<void>;
  /** Resolves when all is durable. Rejects with `snapshotDamaged` without the last chunk. */
  finish(): Promise<void>;
  abort(): Promise<void>;
}

export interface Storage {
  readonly recovered: RecoveredState;
  /**
   * Resolves when the batch is durable (fdatasync has returned). After the first rejection the
   * process must stop (raft/README.md, R4).
   */
  write(batch: StorageBatch): Promise<void>;
  /**
   * Entries from <= index < to, up to maxBytes of data but at least one. Empty if `from` is
   * compacted or after the end.
   */
  readEntries(from: LogIndex, to: LogIndex, maxBytes: number): Promise<Entry[]>;
  /** Reads the stored state without pending writes. Synchronous, because apply calls it. */
  getState(key: string): Uint8Array | undefined;
  /** At most `limit` records with gte <= key < lt, in byte order of UTF-8, as of the call. */
  scanState(range: StateRange): AsyncIterable<readonly [string, Uint8Array]>;
  openSnapshot(options?: SnapshotOptions): Promise<LocalSnapshot>;
  /** `source` is for backups. By default only this cluster's chunks are accepted, unfiltered. */
  stageSnapshot(meta: SnapshotMeta, source?: SnapshotSource): Promise<SnapshotStage>;
  /** Waits for the pending write, then closes. */
  close(): Promise<void>;
}

export type StorageErrorCode =
  | 'storageLocked'
  | 'identityMismatch'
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

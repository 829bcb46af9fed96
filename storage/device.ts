import type { KeyRange } from './storage.ts';

/**
 * The port to a disk. A device is an ordered key-value store with atomic batches. Beside the store
 * it records how far the store has got, so that lost batches can be noticed (position.ts). That
 * record goes into one of two synced *slots*, or into an unsynced *note*. There are two
 * implementations: LevelDB with a position file (level-storage.ts), and the simulator's disk
 * (test/support/simulated/disk.ts).
 */
export interface Device {
  /**
   * The identity that was passed to `initialize`, as it was read when the device was opened. It is
   * null if the first boot is unfinished.
   */
  readonly identityBytes: Uint8Array | null;
  /**
   * The two slots, as they were read when the device was opened. A slot that was never written is
   * null.
   */
  readonly slots: readonly [Uint8Array | null, Uint8Array | null];
  /** The note, as it was read when the device was opened, or null if no note was ever written. */
  readonly note: Uint8Array | null;
  /** Identifies this boot of the machine, because a note may be lost at a reboot. 0 if unknown. */
  readonly boot: number;
  /**
   * The reason why the database was quarantined, or null if it was not. Only the identity, the
   * slots and the note survive a quarantine.
   */
  readonly damage: string | null;
  /** Set if the device has dropped an unreadable last write, until `repaired` is called. */
  readonly droppedTail?: DroppedTail | null;
  /** A device without this property is always verified completely when it is opened. */
  readonly deferral?: Deferral;
  /** Records durably that the damage was repaired. */
  repaired(): Promise<void>;
  /** Stores the identity durably. This is called only at first boot, before any other write. */
  initialize(identityBytes: Uint8Array): Promise<void>;
  /** Records durably that first boot is complete. From then on missing records are damage. */
  initialized(): Promise<void>;
  batch(): DeviceBatch;
  /**
   * Writes a slot, and resolves when the slot is durable. Only one call may be pending at a time. A
   * crash may tear the slot that is being written, but never the other slot.
   */
  writeSlot(slotIndex: 0 | 1, bytes: Uint8Array): Promise<void>;
  /**
   * Writes the note, and resolves when the operating system has it. From then on the note survives
   * the end of this process, but not a crash of the machine. `bytes` is copied before the call
   * returns.
   */
  writeNote(bytes: Uint8Array): Promise<void>;
  /**
   * Reads one value from `view`, or from the current content if `view` is null. The caller owns the
   * returned bytes.
   */
  get(key: Uint8Array, view: ReadView | null): Uint8Array | undefined;
  /**
   * Reads a range as pages of records, in key order. If `view` is null, the pages show the content
   * at the time of the call. The caller owns the returned bytes.
   */
  pages(range: ScanRange, view: ReadView | null): AsyncIterable<readonly DeviceRecord[]>;
  /**
   * Opens a consistent view of the content. Deleted data keeps its disk space until the view is
   * closed.
   */
  readView(): ReadView;
  /**
   * Frees the memory of a value that `pages` has returned, without waiting for a garbage collection.
   * Neither the value nor any view of it may be used afterwards.
   */
  release?(value: Uint8Array): void;
  close(): Promise<void>;
}

/** The part of the checks that a start may leave for later (deferred-tables.ts). */
export interface Deferral {
  /** The keys of the state that this start may skip, or null if it must verify everything. */
  readonly range: KeyRange | null;
  /**
   * Verifies the files that were skipped, and yields after each file. Throws `storageDamaged`. Until
   * this has ended, `pages` may overlook a record of the range or show an old value, but `get` is
   * always right.
   */
  verifyFiles(): AsyncIterable<void>;
  /** Records that all files and records have been verified. Never throws. */
  markVerified(): void;
  /** Makes the next start verify everything first. Never throws. */
  markSuspect(): void;
}

/** The unreadable end of a file, which was cut off when the device was opened. */
export interface DroppedTail {
  readonly description: string;
  /** False if the dropped bytes look like a write that was never finished. */
  readonly isInDoubt: boolean;
}

export interface DeviceBatch {
  /** Copies both buffers before it returns. */
  put(key: Uint8Array, value: Uint8Array): void;
  delete(key: Uint8Array): void;
  /**
   * Writes the batch atomically. With `sync`, the promise resolves when the batch is durable.
   * Without `sync`, a crash may lose this batch together with all later batches.
   */
  write(sync: boolean): Promise<void>;
}

export type DeviceRecord = readonly [key: Uint8Array, value: Uint8Array];

export interface ReadView {
  close(): Promise<void>;
}

/** Selects the records with gte <= key < lt. */
export interface ScanRange {
  readonly gte: Uint8Array;
  readonly lt: Uint8Array;
  readonly reverse: boolean;
  readonly limit: number;
  /** The approximate size of a page, which has at least one record. */
  readonly pageBytes: number;
  /** If this is true, the records are returned with empty values. */
  readonly keysOnly: boolean;
}

/** All records with gte <= key < lt, in ascending order. */
export const toRange = (gte: Uint8Array, lt: Uint8Array, pageBytes = 1 << 20): ScanRange => ({
  gte,
  lt,
  reverse: false,
  limit: Number.POSITIVE_INFINITY,
  pageBytes,
  keysOnly: false,
});

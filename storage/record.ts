/*
 * A value on disk is checksum(4) body. The checksum is a CRC-32 over the key and the body, so it
 * detects a changed bit in either of them, and also a value that is stored under the wrong key.
 * LevelDB itself returns such values without an error.
 */

import { crc32 } from 'node:zlib';
import { decodeEntry, encodedEntryBytes, encodeEntryInto } from '../raft/codec.ts';
import type { Entry } from '../raft/entry.ts';
import { describeKey } from './keys.ts';
import { StorageError } from './storage.ts';

const CHECKSUM_BYTES = 4;

// Advice for the operator in three situations: damage that is found by a running process, damage
// that cannot be repaired, and damage that cannot be repaired in a cluster with a single manager.
const RESTART_ADVICE =
  'Start the manager again: it restores its data from the other managers if that is safe, and reports if it is not.';
const REPLACE_ADVICE =
  'Once the other managers have completed a write without it, run `quorate join ADDRESS --rejoin` on its data directory, and start it; it then gets the state from ' +
  'the leader. One manager at a time, and never while the others have no quorum.';
export const SALVAGE_ADVICE =
  'save what is readable with `quorate recover --data-dir DIRECTORY --salvage-to NEW_DIRECTORY`';

const createDamageError = (text: string, cause?: unknown): StorageError =>
  new StorageError('storageDamaged', text, cause === undefined ? undefined : { cause });

/**
 * Creates the error for damage that is found while reading. openDevice catches this error, and
 * repairs the directory if it can.
 */
export const damaged = (description: string, cause?: unknown): StorageError =>
  Object.assign(createDamageError(`${description}. ${RESTART_ADVICE}`, cause), { description });

/** The text that `damaged` was given, or the message of another error. */
export const describeDamage = (error: StorageError & { readonly description?: string }): string =>
  error.description ?? error.message;

export const HARD_STATE_UNKNOWN =
  'no slot of the position file can be read, so the newest term and vote that this server gave are not known';

/**
 * Creates the error for damage that nothing can repair. The directory is left as it is.
 * `isSingleManager` means that the cluster has no other manager.
 */
export function unrepairable(
  cause: StorageError,
  reason: string,
  { isSingleManager = false } = {},
): StorageError {
  const advice = isSingleManager
    ? `Restore a backup, or ${SALVAGE_ADVICE}`
    : `${REPLACE_ADVICE} If no other manager has the data, ${SALVAGE_ADVICE}`;
  return createDamageError(
    `${describeDamage(cause)}. It cannot be repaired: ${reason}. ${advice}.`,
    cause,
  );
}

export const encodeRecord = (key: Uint8Array, body: Uint8Array): Buffer =>
  Buffer.from(new RecordEncoder(CHECKSUM_BYTES + body.byteLength).encode(key, body));

export const isRecordIntact = (
  key: Uint8Array,
  value: Uint8Array,
  body = value.subarray(CHECKSUM_BYTES),
): boolean => value.byteLength >= CHECKSUM_BYTES && readChecksum(value) === crc32(body, crc32(key));

/**
 * Verifies a record and returns its body, as a view of `value`. Throws a `storageDamaged` error
 * that names the record.
 */
export function decodeRecord(key: Uint8Array, value: Uint8Array): Uint8Array {
  const body = value.subarray(CHECKSUM_BYTES);
  if (!isRecordIntact(key, value, body)) {
    throw damaged(
      `The ${describeKey(key)} does not match its checksum: the disk returned other bytes than were written`,
    );
  }
  return body;
}

/**
 * Returns the checksum that is stored in a value. The next log record or head uses this checksum to
 * refer to the value.
 */
export const readChecksum = (value: Uint8Array): number =>
  new DataView(value.buffer, value.byteOffset, value.byteLength).getUint32(0);

/**
 * The body of a log record is index(8) term(8) dataLength(4) previousHash(4) entry (raft/codec.ts).
 * previousHash is the checksum of the previous record, or the hash of the base for the first
 * record. The records thus form a chain, which breaks if a record is missing, outdated or from
 * another log.
 */
const LOG_HEADER_BYTES = 24;

/** A buffer above this size is freed as soon as the next value does not need it. */
const MAX_RETAINED_BYTES = 1 << 20;

/**
 * Adds the checksum to values. Every call uses the same buffer, so a result is valid only until the
 * next call. PERF: touching fresh memory for each batch would cost more than the writing itself.
 */
export class RecordEncoder {
  #buffer: Buffer;
  /** The checksum of the last value. */
  checksum = 0;

  constructor(initialBytes = 64 << 10) {
    this.#buffer = Buffer.allocUnsafeSlow(initialBytes);
  }

  encode(key: Uint8Array, body: Uint8Array): Buffer {
    const value = this.#reserve(CHECKSUM_BYTES + body.byteLength);
    value.set(body, CHECKSUM_BYTES);
    return this.#finish(key, value);
  }

  encodeText(key: Uint8Array, text: string): Buffer {
    // A UTF-16 unit takes three bytes at most.
    const value = this.#reserve(CHECKSUM_BYTES + text.length * 3);
    return this.#finish(
      key,
      value.subarray(0, CHECKSUM_BYTES + value.write(text, CHECKSUM_BYTES, 'utf8')),
    );
  }

  encodeEntry(key: Uint8Array, entry: Entry, previousHash: number): Buffer {
    const value = this.#reserve(CHECKSUM_BYTES + LOG_HEADER_BYTES + encodedEntryBytes(entry));
    // These offsets include the checksum, so they are 4 higher than those in `decodeLogRecord`.
    writeUint53(value, entry.index, 4);
    writeUint53(value, entry.term, 12);
    value.writeUInt32BE(entry.data.byteLength, 20);
    value.writeUInt32BE(previousHash, 24);
    encodeEntryInto(entry, value, CHECKSUM_BYTES + LOG_HEADER_BYTES);
    return this.#finish(key, value);
  }

  #reserve(bytes: number): Buffer {
    const capacity = this.#buffer.length;
    if (bytes > capacity) {
      const doubled = Math.min(capacity * 2, MAX_RETAINED_BYTES);
      this.#buffer = Buffer.allocUnsafeSlow(Math.max(bytes, doubled));
    } else if (capacity > MAX_RETAINED_BYTES && bytes <= MAX_RETAINED_BYTES) {
      this.#buffer = Buffer.allocUnsafeSlow(MAX_RETAINED_BYTES);
    }
    return this.#buffer.subarray(0, bytes);
  }

  #finish(key: Uint8Array, value: Buffer): Buffer {
    this.checksum = crc32(value.subarray(CHECKSUM_BYTES), crc32(key));
    value.writeUInt32BE(this.checksum, 0);
    return value;
  }
}

export interface LogRecord {
  readonly index: number;
  readonly term: number;
  readonly dataBytes: number;
  readonly previousHash: number;
  readonly hash: number;
  /** The entry is left encoded, because recovery keeps only a few of the records that it reads. */
  readonly encoded: Uint8Array;
}

export function decodeLogRecord(key: Uint8Array, value: Uint8Array): LogRecord {
  const body = decodeRecord(key, value);
  if (body.byteLength < LOG_HEADER_BYTES)
    throw damaged(
      `The ${describeKey(key)} is ${body.byteLength} bytes long, shorter than its header`,
    );

  const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
  return {
    index: getUint53(view, 0),
    term: getUint53(view, 8),
    dataBytes: view.getUint32(16),
    previousHash: view.getUint32(20),
    hash: readChecksum(value),
    encoded: body.subarray(LOG_HEADER_BYTES),
  };
}

/** Decodes the entry, which shares the buffer of the record. Throws `storageDamaged`. */
export function toEntry(record: LogRecord): Entry {
  let entry: Entry;
  try {
    entry = decodeEntry(record.encoded);
  } catch (error) {
    throw damaged(
      `Log entry ${record.index} cannot be decoded, although its checksum is valid`,
      error,
    );
  }

  if (
    entry.index !== record.index ||
    entry.term !== record.term ||
    entry.data.byteLength !== record.dataBytes
  ) {
    throw damaged(
      `Log entry ${record.index} (term ${record.term}) holds entry ${entry.index} (term ${entry.term})`,
    );
  }
  return entry;
}

/** Writes 0 .. 2^53 - 1 in eight bytes, big-endian. */
export function writeUint53(bytes: Buffer, value: number, offset: number): void {
  bytes.writeUInt32BE(Math.floor(value / 0x1_0000_0000), offset);
  bytes.writeUInt32BE(value % 0x1_0000_0000, offset + 4);
}

export function setUint53(view: DataView, value: number, offset: number): void {
  view.setUint32(offset, Math.floor(value / 0x1_0000_0000));
  view.setUint32(offset + 4, value % 0x1_0000_0000);
}

export const getUint53 = (view: DataView, offset: number): number =>
  view.getUint32(offset) * 0x1_0000_0000 + view.getUint32(offset + 4);

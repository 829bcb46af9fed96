import { crc32 } from 'node:zlib';
import { decodeEntry, encodedEntryBytes, encodeEntryInto } from '../raft/codec.js';
import type { Entry } from '../raft/entry.js';
import { keyText } from './keys.js';
import { StorageError } from './storage.js';

/**
 * A value on disk is checksum(4) body. The checksum is CRC-32 over key and body, so it finds a
 * changed bit in either, and a value under a wrong key. LevelDB returns such values without an
 * error.
 */
const CHECK_BYTES = 4;

// What the operator should do: after damage in a running process, after damage that cannot be
// repaired, and the same for a single manager.
const START_AGAIN =
  'Start the manager again: it restores its data from the other managers if that is safe, and reports if it is not.';
const BEGIN_EMPTY =
  'Once the other managers have completed a write without it, move its data directory away, and start it on an empty one; it then gets the state from ' +
  'the leader. One manager at a time, and never while the others have no quorum.';
const BEGIN_ANEW =
  'Move its data directory away and keep it. On an empty one the cluster starts again without its data.';

const refusal = (text: string, cause?: unknown): StorageError =>
  new StorageError('storageDamaged', text, cause === undefined ? undefined : { cause });

/**
 * Damage that was found while reading. openDevice catches this error and repairs the directory if
 * it can.
 */
export const damaged = (what: string, cause?: unknown): StorageError =>
  refusal(`${what}. ${START_AGAIN}`, cause);

/** The text that `damaged` was given. */
export const damageText = (error: StorageError): string =>
  error.message.replace(`. ${START_AGAIN}`, '');

export const PROMISES_UNKNOWN =
  'no slot of the position file can be read, so the newest term and vote that this server gave are not known';

/**
 * Damage that nothing can repair: the directory stays as it is. `alone` means that the cluster has
 * no other manager.
 */
export const unrepairable = (cause: StorageError, why: string, alone = false): StorageError =>
  refusal(
    `${damageText(cause)}. It cannot be repaired: ${why}. ${alone ? BEGIN_ANEW : BEGIN_EMPTY}`,
    cause,
  );

export const seal = (key: Uint8Array, body: Uint8Array): Buffer =>
  Buffer.from(new Sealer(CHECK_BYTES + body.byteLength).seal(key, body));

/** Returns the body, a view of `value`. Throws `storageDamaged`, which names the record. */
export function unseal(key: Uint8Array, value: Uint8Array): Uint8Array {
  const body = value.subarray(CHECK_BYTES);
  if (value.byteLength < CHECK_BYTES || checksumOf(value) !== crc32(body, crc32(key))) {
    throw damaged(
      `The ${keyText(key)} does not match its checksum: the disk returned other bytes than were written`,
    );
  }
  return body;
}

/** The checksum of a sealed value, by which the next log record or head refers to it. */
export const checksumOf = (value: Uint8Array): number =>
  new DataView(value.buffer, value.byteOffset, value.byteLength).getUint32(0);

/**
 * The body of a log record: index(8) term(8) dataLength(4) previousHash(4) entry (raft/codec.ts).
 * previousHash is the checksum of the record before it, or the hash of the base. A missing, old or
 * foreign record breaks the chain.
 */
const LOG_HEADER_BYTES = 24;

/** A larger buffer is freed when the next value does not need it. */
const KEPT_BYTES_MAX = 1 << 20;

/**
 * Adds the checksum to values. Every call uses the same buffer, so a result is valid until
 * the next call. PERF: touching fresh memory for each batch costs more than writing to it.
 */
export class Sealer {
  #buffer: Buffer;
  /** The checksum of the last value. */
  checksum = 0;

  constructor(room = 64 << 10) {
    this.#buffer = Buffer.allocUnsafeSlow(room);
  }

  seal(key: Uint8Array, body: Uint8Array): Buffer {
    const value = this.#reserve(CHECK_BYTES + body.byteLength);
    value.set(body, CHECK_BYTES);
    return this.#finish(key, value);
  }

  sealText(key: Uint8Array, text: string): Buffer {
    // A UTF-16 unit takes three bytes at most.
    const value = this.#reserve(CHECK_BYTES + text.length * 3);
    return this.#finish(
      key,
      value.subarray(0, CHECK_BYTES + value.write(text, CHECK_BYTES, 'utf8')),
    );
  }

  sealEntry(key: Uint8Array, entry: Entry, previousHash: number): Buffer {
    const value = this.#reserve(CHECK_BYTES + LOG_HEADER_BYTES + encodedEntryBytes(entry));
    writeUint53(value, entry.index, 4);
    writeUint53(value, entry.term, 12);
    value.writeUInt32BE(entry.data.byteLength, 20);
    value.writeUInt32BE(previousHash, 24);
    encodeEntryInto(entry, value, CHECK_BYTES + LOG_HEADER_BYTES);
    return this.#finish(key, value);
  }

  #reserve(bytes: number): Buffer {
    if (
      bytes > this.#buffer.length ||
      (this.#buffer.length > KEPT_BYTES_MAX && bytes <= KEPT_BYTES_MAX)
    )
      this.#buffer = Buffer.allocUnsafeSlow(
        bytes > this.#buffer.length
          ? Math.max(bytes, Math.min(this.#buffer.length * 2, KEPT_BYTES_MAX))
          : KEPT_BYTES_MAX,
      );
    return this.#buffer.subarray(0, bytes);
  }

  #finish(key: Uint8Array, value: Buffer): Buffer {
    this.checksum = crc32(value.subarray(CHECK_BYTES), crc32(key));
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
  /** Not decoded, because recovery keeps few of the records that it reads. */
  readonly encoded: Uint8Array;
}

export function unsealEntry(key: Uint8Array, value: Uint8Array): LogRecord {
  const body = unseal(key, value);
  if (body.byteLength < LOG_HEADER_BYTES)
    throw damaged(`The ${keyText(key)} is ${body.byteLength} bytes long, shorter than its header`);
  const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
  return {
    index: getUint53(view, 0),
    term: getUint53(view, 8),
    dataBytes: view.getUint32(16),
    previousHash: view.getUint32(20),
    hash: checksumOf(value),
    encoded: body.subarray(LOG_HEADER_BYTES),
  };
}

/** Decodes the entry, which shares the buffer of the record. Throws `storageDamaged`. */
export function entryOf(record: LogRecord): Entry {
  let entry: Entry;
  try {
    entry = decodeEntry(record.encoded);
  } catch (error) {
    throw damaged(`Log entry ${record.index} cannot be decoded, though its checksum holds`, error);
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
export function writeUint53(bytes: Buffer, value: number, at: number): void {
  bytes.writeUInt32BE(Math.floor(value / 0x1_0000_0000), at);
  bytes.writeUInt32BE(value % 0x1_0000_0000, at + 4);
}

export function setUint53(view: DataView, value: number, at: number): void {
  view.setUint32(at, Math.floor(value / 0x1_0000_0000));
  view.setUint32(at + 4, value % 0x1_0000_0000);
}

export const getUint53 = (view: DataView, at: number): number =>
  view.getUint32(at) * 0x1_0000_0000 + view.getUint32(at + 4);

import type { LogIndex } from '../raft/ids.ts';

/**
 * The key table. Numbers are big-endian, so that byte order is number order.
 *
 * | key | value (each after its checksum: record.ts) |
 * |---|---|
 * | `h` | the head (head.ts), rewritten by every batch |
 * | `i` | the identity and the format version, written once at first boot |
 * | `l` index(8) | a log entry (record.ts) |
 * | `s` generation(4) key(UTF-8) | a record of the state machine; only the head's generation is live |
 * | `~` countdown(6) | none: each batch deletes such a key while a compaction runs (compactor.ts) |
 */
export const FORMAT_VERSION = 7;

/** The first bytes of the keys of log entries and state records: `l` and `s`. */
export const LOG = 0x6c;
export const STATE = 0x73;
const LOG_KEY_BYTES = 9;
const STATE_PREFIX_BYTES = 5;

export const HEAD_KEY: Uint8Array = Buffer.from('h');
export const IDENTITY_KEY: Uint8Array = Buffer.from('i');
/** This key sorts after every record. */
export const END_KEY: Uint8Array = Buffer.from('~');

export const MAX_GENERATION = 0xffff_ffff;

/** Returns the key of a log entry. `index` may be up to 2^53 - 1. */
export function logKey(index: LogIndex | number): Buffer {
  const key = Buffer.allocUnsafe(LOG_KEY_BYTES);
  key[0] = LOG;
  key.writeUInt32BE(Math.floor(index / 0x1_0000_0000), 1);
  key.writeUInt32BE(index % 0x1_0000_0000, 5);
  return key;
}

/** This key sorts after every log entry. */
export const LOG_END: Uint8Array = Buffer.from('m');

export function parseLogIndex(key: Uint8Array): number {
  const view = new DataView(key.buffer, key.byteOffset, key.byteLength);
  return key.byteLength === LOG_KEY_BYTES
    ? view.getUint32(1) * 0x1_0000_0000 + view.getUint32(5)
    : Number.NaN;
}

/** A *generation* is one copy of the state. Each snapshot that is received gets a new number. */
export function stateKey(generation: number, key: string): Buffer {
  const bytes = Buffer.allocUnsafe(STATE_PREFIX_BYTES + Buffer.byteLength(key));
  bytes[0] = STATE;
  bytes.writeUInt32BE(generation, 1);
  bytes.write(key, STATE_PREFIX_BYTES);
  return bytes;
}

/** Returns a key that sorts after every key of this generation. */
export const generationEnd = (generation: number): Buffer =>
  generation === MAX_GENERATION ? Buffer.from('t') : stateKey(generation + 1, '');

export const parseGeneration = (key: Uint8Array): number =>
  new DataView(key.buffer, key.byteOffset, key.byteLength).getUint32(1);

export function parseStateKey(key: Uint8Array): string {
  return Buffer.from(
    key.buffer,
    key.byteOffset + STATE_PREFIX_BYTES,
    key.byteLength - STATE_PREFIX_BYTES,
  ).toString();
}

/** Describes a key in error messages. */
export function describeKey(key: Uint8Array): string {
  if (key[0] === LOG && key.byteLength === LOG_KEY_BYTES) return `log entry ${parseLogIndex(key)}`;
  if (key[0] === STATE && key.byteLength >= STATE_PREFIX_BYTES)
    return `state record ${JSON.stringify(parseStateKey(key))} (generation ${parseGeneration(key)})`;
  if (key.byteLength === 1 && key[0] === HEAD_KEY[0]) return 'head record';
  if (key.byteLength === 1 && key[0] === IDENTITY_KEY[0]) return 'identity record';
  if (key[0] === END_KEY[0]) return 'last record';
  return `record 0x${Buffer.from(key).toString('hex')}`;
}

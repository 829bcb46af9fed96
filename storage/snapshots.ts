/*
 * A snapshot is sent in numbered chunks. The body of a chunk is `first`, `records` or `last`:
 *
 *   chunk   = magic(4) stream(4) number(4) kind(1) bodyLength(4) body checksum(4)
 *   first   = JSON {format, clusterId, meta, id}
 *   records = (keyLength(4) valueLength(4) key value)*
 *   last    = recordCount(8) total(4)
 *
 * `checksum` is the CRC-32 of all bytes before it in the chunk. `stream` is the CRC-32 of the first
 * chunk's body, and identifies the snapshot. `total` is the CRC-32 of all bodies that hold records.
 * If a receiver has got all chunks without a gap, it has exactly what was sent.
 *
 * `chunks(from)` can start at any chunk, so a broken stream can continue where it stopped. For that
 * purpose, the receiver keeps its stage for 60 s, and the sender keeps its view of the database for
 * 30 s. The stream starts from the beginning if a chunk is damaged, if the state or the leadership
 * has changed, or after a restart.
 *
 * A stream keeps at most 16 chunks (`snapshotWindow`) in memory, counting both ends together. A
 * chunk holds 256 KiB, or a single record that is larger than that. A sender has one stream for
 * each peer, and a receiver has only one stream at a time.
 */

import { isDeepStrictEqual } from 'node:util';
import { crc32 } from 'node:zlib';
import type { SnapshotMeta } from '../raft/entry.ts';
import type { DeviceRecord } from './device.ts';
import { parseStateKey } from './keys.ts';
import { decodeRecord, getUint53, writeUint53 } from './record.ts';
import { type SnapshotSource, StorageError } from './storage.ts';

export const CHUNK_BYTES = 256 << 10;
const FORMAT = 1;
/** `QSN1` in ASCII. */
const MAGIC = 0x51534e31;
const HEADER_BYTES = 17;
/** Where the fields of a chunk's header begin. */
const OFFSET = { stream: 4, number: 8, kind: 12, bodyLength: 13 } as const;
const RECORD_HEADER_BYTES = 8;
const LAST_BODY_BYTES = 12;
const CHECKSUM_BYTES = 4;
const KIND = { first: 1, records: 2, last: 3 } as const;

export interface SnapshotHeader {
  readonly format: number;
  readonly clusterId: string;
  readonly meta: SnapshotMeta;
  /**
   * Identifies the state and the disk that it came from. A stream can resume an earlier stream if
   * both have the same first chunk.
   */
  readonly id: string;
}

const invalidSnapshot = (description: string): StorageError =>
  new StorageError(
    'snapshotDamaged',
    `${description}. It was not used: request the snapshot again.`,
  );

/**
 * Records where a chunk begins: the chunk's first key, and the totals of the chunks before it. Each
 * checkpoint takes about 100 bytes.
 */
interface Checkpoint {
  readonly key: Uint8Array;
  readonly recordCount: number;
  /** The running CRC-32 of the bodies. */
  readonly totalChecksum: number;
}

/**
 * Produces the chunks of a state, starting at any chunk number. `pages` reads the checksummed state
 * records from a given key on, and must always read from the same view.
 */
export class ChunkSource {
  readonly #first: Uint8Array;
  readonly #streamId: number;
  readonly #pages: (gte: Uint8Array) => AsyncIterable<readonly DeviceRecord[]>;
  readonly #end: Uint8Array;
  readonly #mapValue: (key: string, value: Uint8Array) => Uint8Array;
  /** `#checkpoints[n]` is the beginning of chunk n + 1. */
  readonly #checkpoints: Checkpoint[];

  constructor(
    body: Omit<SnapshotHeader, 'format'>,
    range: { readonly gte: Uint8Array; readonly lt: Uint8Array },
    pages: (gte: Uint8Array) => AsyncIterable<readonly DeviceRecord[]>,
    mapValue: (key: string, value: Uint8Array) => Uint8Array = (_key, value) => value,
  ) {
    const { clusterId, meta, id } = body;
    const first = Buffer.from(
      JSON.stringify({
        format: FORMAT,
        clusterId,
        meta,
        id,
      } satisfies SnapshotHeader),
    );

    this.#streamId = crc32(first);
    this.#first = encodeChunk(this.#streamId, 0, KIND.first, [first], first.byteLength);
    this.#pages = pages;
    this.#mapValue = mapValue;
    this.#end = range.lt;
    this.#checkpoints = [{ key: range.gte, recordCount: 0, totalChecksum: 0 }];
  }

  /** Yields the chunks from number `from` on, reading from the nearest earlier checkpoint. */
  async *chunks(from: number): AsyncGenerator<Uint8Array> {
    if (from < 1) yield this.#first;

    let number = Math.min(Math.max(from, 1), this.#checkpoints.length);
    const checkpoint = this.#checkpoints[number - 1] as Checkpoint;
    let { recordCount, totalChecksum } = checkpoint;
    let parts: Uint8Array[] = [];
    let bytes = 0;

    // Completes the current chunk. The chunks before `from` are built only for their totals.
    const flush = (next: Uint8Array): Uint8Array => {
      const full = encodeChunk(this.#streamId, number, KIND.records, parts, bytes);
      totalChecksum = crc32(full.subarray(HEADER_BYTES, HEADER_BYTES + bytes), totalChecksum);
      number += 1;
      if (this.#checkpoints.length < number)
        this.#checkpoints.push({ key: next, recordCount, totalChecksum });
      parts = [];
      bytes = 0;
      return full;
    };

    for await (const page of this.#pages(checkpoint.key)) {
      for (const [deviceKey, encoded] of page) {
        const name = parseStateKey(deviceKey);
        const key = Buffer.from(name);
        const value = this.#mapValue(name, decodeRecord(deviceKey, encoded));
        const recordBytes = RECORD_HEADER_BYTES + key.byteLength + value.byteLength;
        if (bytes > 0 && bytes + recordBytes > CHUNK_BYTES) {
          const isWanted = number >= from;
          const full = flush(deviceKey);
          if (isWanted) yield full;
        }

        const lengths = Buffer.allocUnsafe(RECORD_HEADER_BYTES);
        lengths.writeUInt32BE(key.byteLength, 0);
        lengths.writeUInt32BE(value.byteLength, 4);
        parts.push(lengths, key, value);
        bytes += recordBytes;
        recordCount += 1;
      }
    }

    if (bytes > 0) {
      const isWanted = number >= from;
      const full = flush(this.#end);
      if (isWanted) yield full;
    }
    if (number < from) return;

    const last = Buffer.allocUnsafe(LAST_BODY_BYTES);
    writeUint53(last, recordCount, 0);
    last.writeUInt32BE(totalChecksum, 8);
    yield encodeChunk(this.#streamId, number, KIND.last, [last], last.byteLength);
  }
}

function encodeChunk(
  stream: number,
  number: number,
  kind: number,
  parts: readonly Uint8Array[],
  bodyBytes: number,
): Uint8Array {
  // This buffer does not come from Buffer's pool, because the receiver may keep the chunk for a
  // long time.
  const bytes = Buffer.alloc(HEADER_BYTES + bodyBytes + CHECKSUM_BYTES);
  bytes.writeUInt32BE(MAGIC, 0);
  bytes.writeUInt32BE(stream, OFFSET.stream);
  bytes.writeUInt32BE(number, OFFSET.number);
  bytes.writeUInt8(kind, OFFSET.kind);
  bytes.writeUInt32BE(bodyBytes, OFFSET.bodyLength);

  let offset = HEADER_BYTES;
  for (const part of parts) {
    bytes.set(part, offset);
    offset += part.byteLength;
  }
  bytes.writeUInt32BE(crc32(bytes.subarray(0, offset)), offset);
  return bytes;
}

type NamedRecord = readonly [key: string, value: Uint8Array];

/** Verifies a stream chunk by chunk. */
export class ChunkReader {
  readonly #clusterId: string;
  readonly #meta: SnapshotMeta;
  readonly #source: Partial<SnapshotSource>;
  #streamId = 0;
  #number = 0;
  #recordCount = 0;
  #totalChecksum = 0;
  /** Whether the last chunk has been read and verified. */
  complete = false;

  constructor(clusterId: string, meta: SnapshotMeta, source: Partial<SnapshotSource> = {}) {
    this.#source = source;
    this.#clusterId = clusterId;
    this.#meta = meta;
  }

  /** The number of the next chunk. */
  get next(): number {
    return this.#number;
  }

  /**
   * Verifies the next chunk and returns views of its records. If the chunk is damaged, this throws
   * `snapshotDamaged`, and the reader stays at the same chunk number.
   */
  read(bytes: Uint8Array): NamedRecord[] {
    const label = `Snapshot chunk ${this.#number}`;
    const { kind, body } = this.#unwrap(bytes, label);

    let records: NamedRecord[] = [];
    if (kind === KIND.first) this.#begin(body);
    else if (kind === KIND.records) records = this.#readRecords(body, label);
    else if (kind === KIND.last) this.#end(body);
    else throw invalidSnapshot(`${label} has an unknown kind, ${kind}`);
    this.#number += 1;

    const { filter, mapValue } = this.#source;
    const kept = filter ? records.filter(([key, value]) => filter(key, value)) : records;
    return mapValue ? kept.map(([key, value]) => [key, mapValue(key, value)]) : kept;
  }

  /** Throws unless the chunk is intact, and is the next chunk of this snapshot. */
  #unwrap(bytes: Uint8Array, label: string): { kind: number; body: Uint8Array } {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    if (this.complete) throw invalidSnapshot(`${label} follows the last one`);
    if (bytes.byteLength < HEADER_BYTES + CHECKSUM_BYTES || view.getUint32(0) !== MAGIC)
      throw invalidSnapshot(`${label} is not a snapshot chunk`);

    const end = bytes.byteLength - CHECKSUM_BYTES;
    if (
      view.getUint32(OFFSET.bodyLength) !== end - HEADER_BYTES ||
      view.getUint32(end) !== crc32(bytes.subarray(0, end))
    )
      throw invalidSnapshot(`${label} does not match its checksum`);

    if (view.getUint32(OFFSET.number) !== this.#number)
      throw invalidSnapshot(
        `${label} was expected, but number ${view.getUint32(OFFSET.number)} was received`,
      );
    const kind = view.getUint8(OFFSET.kind);
    const mustBeFirst = this.#number === 0;
    if ((kind === KIND.first) !== mustBeFirst)
      throw invalidSnapshot(`${label} has the wrong kind, ${kind}`);
    if (!mustBeFirst && view.getUint32(OFFSET.stream) !== this.#streamId)
      throw invalidSnapshot(`${label} belongs to another snapshot`);
    return { kind, body: bytes.subarray(HEADER_BYTES, end) };
  }

  #readRecords(body: Uint8Array, label: string): NamedRecord[] {
    const records = parseRecords(body, label);
    this.#totalChecksum = crc32(body, this.#totalChecksum);
    this.#recordCount += records.length;
    return records;
  }

  #begin(body: Uint8Array): void {
    let first: SnapshotHeader;
    try {
      first = JSON.parse(Buffer.from(body).toString()) as SnapshotHeader;
    } catch {
      throw invalidSnapshot('The first snapshot chunk cannot be read');
    }

    if (first.format !== FORMAT)
      throw invalidSnapshot(
        `The snapshot has format ${first.format}; this version reads ${FORMAT}`,
      );
    if (first.clusterId !== this.#clusterId)
      throw invalidSnapshot(
        `The snapshot belongs to cluster ${first.clusterId}, this manager to ${this.#clusterId}`,
      );
    if (!isDeepStrictEqual(first.meta, this.#meta)) {
      throw invalidSnapshot(
        `The snapshot is of index ${first.meta.index} and term ${first.meta.term}, but index ${this.#meta.index} and term ${this.#meta.term} were announced`,
      );
    }

    this.#streamId = crc32(body);
  }

  #end(body: Uint8Array): void {
    const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
    if (body.byteLength !== LAST_BODY_BYTES)
      throw invalidSnapshot('The last snapshot chunk cannot be read');
    const recordCount = getUint53(view, 0);
    if (recordCount !== this.#recordCount || view.getUint32(8) !== this.#totalChecksum) {
      throw invalidSnapshot(
        `The snapshot should have ${recordCount} records, but ${this.#recordCount} were received, or their content differs`,
      );
    }
    this.complete = true;
  }
}

function parseRecords(body: Uint8Array, description: string): NamedRecord[] {
  const records: NamedRecord[] = [];
  const view = new DataView(body.buffer, body.byteOffset, body.byteLength);
  let offset = 0;
  while (offset < body.byteLength) {
    const keyStart = offset + RECORD_HEADER_BYTES;
    if (keyStart > body.byteLength) throw invalidSnapshot(`${description} ends within a record`);

    const keyBytes = view.getUint32(offset);
    const valueBytes = view.getUint32(offset + 4);
    const keyEnd = keyStart + keyBytes;
    const end = keyEnd + valueBytes;
    if (end > body.byteLength) throw invalidSnapshot(`${description} ends within a record`);

    records.push([
      Buffer.from(body.buffer, body.byteOffset + keyStart, keyBytes).toString(),
      body.subarray(keyEnd, end),
    ]);
    offset = end;
  }
  return records;
}

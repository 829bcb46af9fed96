import * as fsp from 'node:fs/promises';
import { join } from 'node:path';
import { uncompress } from 'snappyjs';

/**
 * Verifies the checksums of LevelDB's table files before LevelDB opens them. LevelDB 1.20, as it is
 * built here, writes them but never checks them: after a flipped bit it returns wrong values,
 * silently loses keys, or aborts the process. Formats: LevelDB's doc/table_format.md and
 * doc/log_format.md. A checksum covers the compressed block, so only index blocks have to be
 * decompressed.
 */

/** Describes the first damage in a live table or the manifest, or returns null. */
export async function findTableDamage(databasePath: string): Promise<string | null> {
  const manifest = (await fsp.readFile(join(databasePath, 'CURRENT'), 'latin1')).trimEnd();
  if (!/^MANIFEST-\d+$/.test(manifest))
    return `CURRENT names no manifest, but ${JSON.stringify(manifest.slice(0, 40))}`;
  const records = readLog(await fsp.readFile(join(databasePath, manifest)));
  if (records === null) return `${manifest} does not match its checksums`;
  const live = liveTables(records);
  if (live === null) return `${manifest} cannot be read, although its checksums are valid`;
  for (const [number, bytes] of live) {
    const name = `${String(number).padStart(6, '0')}.ldb`;
    const file = await fsp
      .readFile(join(databasePath, name))
      .catch((error: NodeJS.ErrnoException) => {
        if (error.code === 'ENOENT') return null;
        throw error;
      });
    if (file === null) return `table file ${name} is missing`;
    if (file.byteLength !== bytes)
      return `table file ${name} has ${file.byteLength} bytes instead of ${bytes}`;
    const description = findBlockDamage(file);
    if (description !== null) return `table file ${name}: ${description}`;
  }
  return null;
}

const TRAILER_BYTES = 5;
const FOOTER_BYTES = 48;
const TABLE_MAGIC = Buffer.from('57fb808b247547db', 'hex');

/**
 * A table: data blocks, filter block, metaindex block, index block, footer. Each block: content,
 * type(1), masked CRC-32C of both(4).
 */
function findBlockDamage(file: Buffer): string | null {
  const footer = file.byteLength - FOOTER_BYTES;
  if (footer < 0 || !file.subarray(footer + 40).equals(TABLE_MAGIC))
    return 'it has no valid footer';
  try {
    const handles = new Cursor(file, footer, footer + 40);
    const metaindex = handles.handle();
    const index = handles.handle();
    const blocks: Handle[] = [];
    for (const block of [index, metaindex]) {
      if (!isBlockIntact(file, block))
        return `the block at byte ${block.offset} does not match its checksum`;
      const content = blockContent(file, block);
      if (content === null) return `the block at byte ${block.offset} does not decompress`;
      // Both blocks consist of handles to other blocks.
      forEachHandle(content, (handle) => blocks.push(handle));
    }
    for (const block of blocks) {
      if (!isBlockIntact(file, block))
        return `the block at byte ${block.offset} does not match its checksum`;
    }
    const covered = [...blocks, metaindex, index].sort((a, b) => a.offset - b.offset);
    let end = 0;
    for (const block of covered) {
      if (block.offset !== end) return `no block covers byte ${end}`;
      end = block.offset + block.size + TRAILER_BYTES;
    }
    return end === footer ? null : `no block covers byte ${end}`;
  } catch (error) {
    if (error instanceof RangeError) return error.message;
    throw error;
  }
}

interface Handle {
  readonly offset: number;
  readonly size: number;
}

function isBlockIntact(file: Buffer, { offset, size }: Handle): boolean {
  const end = offset + size + 1;
  return end + 4 <= file.byteLength && unmask(file.readUInt32LE(end)) === crc32c(file, offset, end);
}

const UNCOMPRESSED = 0;

/**
 * The content of a block with a valid checksum; null if it is neither uncompressed nor Snappy, so
 * was damaged before LevelDB computed the checksum.
 */
function blockContent(file: Buffer, { offset, size }: Handle): Buffer | null {
  const block = file.subarray(offset, offset + size);
  if (file[offset + size] === UNCOMPRESSED) return block;
  try {
    return uncompress(block);
  } catch (error) {
    // snappyjs throws plain errors.
    if (error instanceof Error) return null;
    throw error;
  }
}

/**
 * A block: entries (shared, unshared, valueLength as varints, key, value), then restart points(4
 * each), then their count(4).
 */
function forEachHandle(block: Buffer, visit: (handle: Handle) => void): void {
  const end = block.byteLength - 4 - 4 * block.readUInt32LE(block.byteLength - 4);
  const cursor = new Cursor(block, 0, end);
  while (!cursor.done) {
    cursor.varint();
    const keyBytes = cursor.varint();
    const valueBytes = cursor.varint();
    cursor.skip(keyBytes);
    const value = cursor.skip(valueBytes);
    visit(new Cursor(block, value, value + valueBytes).handle());
  }
}

const LOG_BLOCK_BYTES = 32768;
const LOG_HEADER_BYTES = 7;
const RECORD = { zero: 0, full: 1, first: 2, middle: 3, last: 4 } as const;

/**
 * The records of a file in LevelDB's log format; null if one is damaged. An incomplete record at
 * the end is ignored, because its write was never finished.
 */
function readLog(file: Buffer): Buffer[] | null {
  const records: Buffer[] = [];
  let parts: Buffer[] = [];
  let offset = 0;
  while (offset + LOG_HEADER_BYTES <= file.byteLength) {
    const left = LOG_BLOCK_BYTES - (offset % LOG_BLOCK_BYTES);
    if (left < LOG_HEADER_BYTES) {
      offset += left;
      continue;
    }
    const length = file.readUInt16LE(offset + 4);
    const type = file[offset + 6] as number;
    // Preallocated space.
    if (type === RECORD.zero && length === 0) {
      offset += left;
      continue;
    }
    const end = offset + LOG_HEADER_BYTES + length;
    if (end > file.byteLength) return records;
    if (
      LOG_HEADER_BYTES + length > left ||
      unmask(file.readUInt32LE(offset)) !== crc32c(file, offset + 6, end)
    )
      return null;
    if (type === RECORD.full || type === RECORD.first) parts = [];
    parts.push(file.subarray(offset + LOG_HEADER_BYTES, end));
    if (type === RECORD.full || type === RECORD.last) records.push(Buffer.concat(parts));
    offset = end;
  }
  return records;
}

/** Number and size of each live table according to the manifest; null if an edit cannot be read. */
function liveTables(records: readonly Buffer[]): Map<number, number> | null {
  const live = new Map<number, number>();
  try {
    for (const record of records) {
      const cursor = new Cursor(record, 0, record.byteLength);
      while (!cursor.done) {
        const tag = cursor.varint();
        if (tag === 1) cursor.skip(cursor.varint());
        else if (tag === 2 || tag === 3 || tag === 4 || tag === 9) cursor.varint();
        else if (tag === 5) {
          cursor.varint();
          cursor.skip(cursor.varint());
        } else if (tag === 6) {
          cursor.varint();
          live.delete(cursor.varint());
        } else if (tag === 7) {
          cursor.varint();
          live.set(cursor.varint(), cursor.varint());
          cursor.skip(cursor.varint());
          cursor.skip(cursor.varint());
        } else return null;
      }
    }
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
  return live;
}

/** Reads at <= offset < end. Throws a RangeError beyond. */
class Cursor {
  readonly #bytes: Buffer;
  readonly #end: number;
  #offset: number;

  constructor(bytes: Buffer, offset: number, end: number) {
    if (end > bytes.byteLength || offset > end || offset < 0)
      throw new RangeError('a length points beyond the end');
    this.#bytes = bytes;
    this.#offset = offset;
    this.#end = end;
  }

  get done(): boolean {
    return this.#offset >= this.#end;
  }

  /** Up to 2^53: file numbers, sizes and sequences stay far below. */
  varint(): number {
    let value = 0;
    for (let scale = 1; ; scale *= 128) {
      if (this.done) throw new RangeError('a number goes beyond the end');
      const byte = this.#bytes[this.#offset++] as number;
      value += (byte & 127) * scale;
      if (byte < 128) return value;
    }
  }

  /** Returns the offset of the skipped bytes. */
  skip(bytes: number): number {
    const from = this.#offset;
    this.#offset += bytes;
    if (this.#offset > this.#end) throw new RangeError('a length points beyond the end');
    return from;
  }

  handle(): Handle {
    return { offset: this.varint(), size: this.varint() };
  }
}

function unmask(masked: number): number {
  const rotated = (masked - 0xa282ead8) >>> 0;
  return ((rotated >>> 17) | (rotated << 15)) >>> 0;
}

/** CRC-32C (Castagnoli), which zlib lacks. PERF: eight bytes a step, about 1 GB/s. */
const TABLES = createTables();

function createTables(): Int32Array {
  const tables = new Int32Array(8 * 256);
  for (let byte = 0; byte < 256; byte += 1) {
    let crc = byte;
    for (let bit = 0; bit < 8; bit += 1)
      crc = (crc & 1) === 1 ? (crc >>> 1) ^ 0x82f63b78 : crc >>> 1;
    tables[byte] = crc;
  }
  for (let offset = 256; offset < tables.length; offset += 1) {
    const crc = tables[offset - 256] as number;
    tables[offset] = (crc >>> 8) ^ (tables[crc & 255] as number);
  }
  return tables;
}

export function crc32c(bytes: Uint8Array, from: number, to: number): number {
  const t = TABLES;
  let crc = -1;
  let offset = from;
  for (; offset + 8 <= to; offset += 8) {
    const low =
      crc ^
      ((bytes[offset] as number) |
        ((bytes[offset + 1] as number) << 8) |
        ((bytes[offset + 2] as number) << 16) |
        ((bytes[offset + 3] as number) << 24));
    crc =
      (t[1792 + (low & 255)] as number) ^
      (t[1536 + ((low >>> 8) & 255)] as number) ^
      (t[1280 + ((low >>> 16) & 255)] as number) ^
      (t[1024 + (low >>> 24)] as number) ^
      (t[768 + (bytes[offset + 4] as number)] as number) ^
      (t[512 + (bytes[offset + 5] as number)] as number) ^
      (t[256 + (bytes[offset + 6] as number)] as number) ^
      (t[bytes[offset + 7] as number] as number);
  }
  for (; offset < to; offset += 1)
    crc = (crc >>> 8) ^ (t[(crc ^ (bytes[offset] as number)) & 255] as number);
  return (crc ^ -1) >>> 0;
}

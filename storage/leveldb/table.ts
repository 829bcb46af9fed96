/** LevelDB's table files (its doc/table_format.md). A checksum covers the compressed block. */
import { uncompress } from 'snappyjs';
import { crc32c, Cursor, type Handle, type KeyVersion, parseInternalKey, unmask } from './bytes.js';

export const TRAILER_BYTES = 5;
const FOOTER_BYTES = 48;
const TABLE_MAGIC = Buffer.from('57fb808b247547db', 'hex');

/**
 * A table: data blocks, filter block, metaindex block, index block, footer. Each block: content,
 * type(1), masked CRC-32C of both(4).
 */
export function findBlockDamage(file: Buffer): string | null {
  const footer = file.byteLength - FOOTER_BYTES;
  if (footer < 0 || !file.subarray(footer + 40).equals(TABLE_MAGIC))
    return 'it has no valid footer';
  try {
    const { metaindex, index } = readFooter(file);
    const blocks: Handle[] = [];
    for (const block of [index, metaindex]) {
      if (!isBlockIntact(file, block))
        return `the block at byte ${block.offset} does not match its checksum`;
      const content = blockContent(file, block);
      if (content === null) return `the block at byte ${block.offset} does not decompress`;
      // Both blocks consist of handles to other blocks.
      forEachEntry(content, (value) => blocks.push(toHandle(value)));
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

/** Throws a RangeError. */
export function readFooter(file: Buffer): { readonly metaindex: Handle; readonly index: Handle } {
  const handles = new Cursor(file, file.length - FOOTER_BYTES, file.length - TABLE_MAGIC.length);
  return { metaindex: handles.handle(), index: handles.handle() };
}

export const toHandle = (value: Buffer): Handle => new Cursor(value, 0, value.length).handle();

/** Finds the intact block at `offset` without the index, by the first checksum that fits. */
export function findBlock(file: Buffer, offset: number): Handle | null {
  for (let end = offset, crc = 0; end + TRAILER_BYTES <= file.length; end++) {
    crc = crc32c(file, end, end + 1, crc);
    if (file.readUInt8(end) <= SNAPPY && unmask(file.readUInt32LE(end + 1)) === crc)
      return { offset, size: end - offset };
  }
  return null;
}

function isBlockIntact(file: Buffer, { offset, size }: Handle): boolean {
  const end = offset + size + 1;
  return end + 4 <= file.byteLength && unmask(file.readUInt32LE(end)) === crc32c(file, offset, end);
}

const UNCOMPRESSED = 0;
const SNAPPY = 1;
/** Snappy needs three bytes to repeat 64. A larger length is damaged, and is not allocated. */
const MAX_COMPRESSION = 22;

/**
 * The content of a block with a valid checksum; null if it is neither uncompressed nor Snappy, so
 * was damaged before LevelDB computed the checksum.
 */
function blockContent(file: Buffer, { offset, size }: Handle): Buffer | null {
  const block = file.subarray(offset, offset + size);
  if (file[offset + size] === UNCOMPRESSED) return block;
  try {
    return uncompress(block, size * MAX_COMPRESSION);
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
function forEachEntry(
  block: Buffer,
  visit: (value: Buffer, sharedBytes: number, keySuffix: Buffer) => void,
): void {
  const end = block.byteLength - 4 - 4 * block.readUInt32LE(block.byteLength - 4);
  const cursor = new Cursor(block, 0, end);
  while (!cursor.done) {
    const sharedBytes = cursor.varint();
    const keyBytes = cursor.varint();
    const valueBytes = cursor.varint();
    const keySuffix = cursor.take(keyBytes);
    visit(cursor.take(valueBytes), sharedBytes, keySuffix);
  }
}

/** The keys and values of a block with a valid checksum. Throws a RangeError. */
export function readBlock(file: Buffer, handle: Handle): [key: Buffer, value: Buffer][] {
  const content = blockContent(file, handle);
  if (content === null) throw new RangeError('a block does not decompress');
  const entries: [Buffer, Buffer][] = [];
  let key = Buffer.alloc(0);
  forEachEntry(content, (value, sharedBytes, keySuffix) => {
    key = Buffer.concat([key.subarray(0, sharedBytes), keySuffix]);
    entries.push([key, value]);
  });
  return entries;
}

/** What a damaged block seems to hold. Any of it may be wrong. */
export function guessVersions(file: Buffer, { offset, size }: Handle): KeyVersion[] {
  const versions: KeyVersion[] = [];
  // The damage may include the type of the block, and the number of its restart points.
  const content = blockContent(file, { offset, size }) ?? file.subarray(offset, offset + size);
  let key = Buffer.alloc(0);
  try {
    forEachEntry(Buffer.concat([content, Buffer.alloc(4)]), (value, sharedBytes, keySuffix) => {
      key = Buffer.concat([key.subarray(0, sharedBytes), keySuffix]);
      versions.push(parseInternalKey(key, value));
    });
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
  }
  return versions;
}

/** The newest version of the lowest key of an intact table. */
export function readFirstVersion(file: Buffer): KeyVersion {
  const readFirst = (handle: Handle) => readBlock(file, handle)[0] as [Buffer, Buffer];
  const [, handle] = readFirst(readFooter(file).index);
  return parseInternalKey(...readFirst(toHandle(handle)));
}

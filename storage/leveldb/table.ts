/**
 * Reads LevelDB's table files (doc/table_format.md in LevelDB). A block's checksum covers the block
 * in its compressed form.
 */
import { uncompress } from 'snappyjs';
import { Cursor, crc32c, type Handle, type KeyVersion, parseInternalKey, unmask } from './bytes.ts';

/** A block is followed by its type of compression (1 byte) and its checksum (4 bytes). */
export const TRAILER_BYTES = 5;
const UNCOMPRESSED = 0;
const SNAPPY = 1;
const FOOTER_BYTES = 48;
const TABLE_MAGIC = Buffer.from('57fb808b247547db', 'hex');

/**
 * Describes the first damage in a table, or returns null. A table consists of data blocks, a filter
 * block, a metaindex block, an index block and a footer. Each block consists of its content,
 * type(1), and a masked CRC-32C of both(4).
 */
export function findBlockDamage(file: Buffer): string | null {
  const footerOffset = file.byteLength - FOOTER_BYTES;
  if (footerOffset < 0 || !file.subarray(-TABLE_MAGIC.length).equals(TABLE_MAGIC))
    return 'it has no valid footer';

  try {
    const { metaindex, index } = readFooter(file);
    const blocks: Handle[] = [];
    for (const block of [index, metaindex]) {
      if (!isBlockIntact(file, block))
        return `the block at byte ${block.offset} does not match its checksum`;
      const content = blockContent(file, block);
      if (content === null) return `the block at byte ${block.offset} does not decompress`;
      // The metaindex block and the index block both consist of handles to other blocks.
      forEachEntry(content, (value) => blocks.push(toHandle(value)));
    }

    for (const block of blocks) {
      if (!isBlockIntact(file, block))
        return `the block at byte ${block.offset} does not match its checksum`;
    }

    // The blocks must fill the file up to its footer, or some bytes would have no checksum.
    const covered = [...blocks, metaindex, index].sort((a, b) => a.offset - b.offset);
    let end = 0;
    for (const block of covered) {
      if (block.offset !== end) return `no block covers byte ${end}`;
      end = block.offset + block.size + TRAILER_BYTES;
    }
    return end === footerOffset ? null : `no block covers byte ${end}`;
  } catch (error) {
    if (error instanceof RangeError) return error.message;
    throw error;
  }
}

/** Reads the handles in a table's footer. Throws a RangeError if they cannot be read. */
export function readFooter(file: Buffer): { readonly metaindex: Handle; readonly index: Handle } {
  const handles = new Cursor(file, file.length - FOOTER_BYTES, file.length - TABLE_MAGIC.length);
  return { metaindex: handles.handle(), index: handles.handle() };
}

/** Decodes a *handle*, which is the offset and size of a block. */
export const toHandle = (value: Buffer): Handle => new Cursor(value, 0, value.length).handle();

/**
 * Finds the intact block at `offset` without using the index. The block is taken to end at the
 * first place where a matching checksum follows.
 */
export function findBlock(file: Buffer, offset: number): Handle | null {
  for (let end = offset, crc = 0; end + TRAILER_BYTES <= file.length; end++) {
    crc = crc32c(file, end, end + 1, crc);
    const isKnownType = file.readUInt8(end) <= SNAPPY;
    if (isKnownType && unmask(file.readUInt32LE(end + 1)) === crc)
      return { offset, size: end - offset };
  }
  return null;
}

function isBlockIntact(file: Buffer, { offset, size }: Handle): boolean {
  const end = offset + size + 1;
  return end + 4 <= file.byteLength && unmask(file.readUInt32LE(end)) === crc32c(file, offset, end);
}

/**
 * Snappy needs three bytes to repeat 64 bytes, which limits how much it can compress. If a block
 * claims a larger length, the block is damaged, and no memory is allocated for it.
 */
const MAX_COMPRESSION = 22;

/**
 * Returns the content of a block that has a valid checksum. Returns null if the content is neither
 * uncompressed nor valid Snappy, which means that it was damaged before LevelDB computed the
 * checksum.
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
 * Visits the entries of a block. An entry stores how many bytes its key shares with the previous
 * key, the lengths of the rest of its key and of its value, and then those two. The block ends with
 * *restart points* for binary search and their count, 4 bytes each, which are skipped here.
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

/** Returns the versions that a damaged block seems to hold. Any of them may be wrong. */
export function guessVersions(file: Buffer, { offset, size }: Handle): KeyVersion[] {
  const versions: KeyVersion[] = [];
  // The damage may include the type of the block, and the number of its restart points.
  const content = blockContent(file, { offset, size }) ?? file.subarray(offset, offset + size);
  let key = Buffer.alloc(0);
  try {
    // Append a count of 0 restart points, so that all of the content is read as entries.
    forEachEntry(Buffer.concat([content, Buffer.alloc(4)]), (value, sharedBytes, keySuffix) => {
      key = Buffer.concat([key.subarray(0, sharedBytes), keySuffix]);
      versions.push(parseInternalKey(key, value));
    });
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
  }
  return versions;
}

/** Returns the newest version of the lowest key in a table. The table must be intact. */
export function readFirstVersion(file: Buffer): KeyVersion {
  const readFirst = (handle: Handle) => readBlock(file, handle)[0] as [Buffer, Buffer];
  const [, handle] = readFirst(readFooter(file).index);
  return parseInternalKey(...readFirst(toHandle(handle)));
}

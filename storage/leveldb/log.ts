/**
 * Reads LevelDB's log format (doc/log_format.md in LevelDB), which is used by write-ahead files and
 * by the manifest. A record consists of fragments, and a fragment never crosses the boundary of a
 * block. Each fragment is checksum(4) length(2) type(1) data.
 */
import {
  Cursor,
  correctBit,
  crc32c,
  type KeyVersion,
  mask,
  parseInternalKey,
  unmask,
} from './bytes.ts';

const BLOCK_BYTES = 32768;
const HEADER_BYTES = 7;
const LENGTH_OFFSET = 4;
const TYPE_OFFSET = 6;
const SECTOR_BYTES = 512;
const TYPE = { full: 1, first: 2, middle: 3, last: 4 } as const;

export interface LogFile {
  /** The records before the first fault. */
  readonly records: Buffer[];
  /** The rest of the file from the first fault on, or null if the file is intact. */
  readonly tail: LogTail | null;
  readonly corrections: Correction[];
}

/** A fragment with its header, as it was before one of its bits flipped. */
export interface Correction {
  readonly offset: number;
  readonly bytes: Buffer;
}

export interface LogTail {
  readonly offset: number;
  /** The first fault: the file ends early, has a sector of zeros, or has other wrong bytes. */
  readonly fault: 'short' | 'unwritten' | 'garbled';
  /** The whole records after the fault. */
  readonly records: Buffer[];
}

/** Reads all whole records. With `corrects`, a fragment with one flipped bit counts as intact. */
export function readLog(file: Buffer, { corrects = false } = {}): LogFile {
  const assembler = new RecordAssembler(file);
  const corrections: Correction[] = [];
  // After an unreadable fragment, the next fragment is searched for byte by byte.
  let isSearching = false;

  for (let offset = 0; offset < file.length;) {
    // Skip the padding at the end of a block.
    if (getSpace(offset) < 0) {
      offset++;
      continue;
    }

    let fragment = readFragment(file, offset);
    if (fragment === null && corrects && !isSearching) {
      fragment = correctFragment(file, offset);
      if (fragment !== null) corrections.push({ offset, bytes: withHeader(fragment) });
    }

    isSearching = fragment === null;
    if (fragment === null) {
      assembler.addFault(offset);
      offset++;
    } else {
      const data = fragment.subarray(1);
      assembler.addFragment(offset, fragment[0], data);
      offset += HEADER_BYTES + data.length;
    }
  }

  return { ...assembler.finish(), corrections };
}

/** Joins fragments into records. From the first fault on, the records belong to the tail. */
class RecordAssembler {
  readonly #file: Buffer;
  readonly #records: Buffer[] = [];
  #tail: LogTail | null = null;
  /** The data of the record that has begun. */
  #parts: Buffer[] = [];
  #lastRecordEnd = 0;

  constructor(file: Buffer) {
    this.#file = file;
  }

  addFragment(offset: number, type: number | undefined, data: Buffer): void {
    const begins = type === TYPE.full || type === TYPE.first;
    const hasLostBeginning = !begins && this.#parts.length === 0;
    if (hasLostBeginning) {
      this.addFault(offset);
      return;
    }
    const interruptsRecord = begins && this.#parts.length > 0;
    if (interruptsRecord) this.addFault(offset);

    this.#parts.push(data);
    const ends = type === TYPE.full || type === TYPE.last;
    if (!ends) return;

    const record = begins ? data : Buffer.concat(this.#parts);
    if (this.#tail === null) this.#records.push(record);
    else this.#tail.records.push(record);
    this.#parts = [];
    this.#lastRecordEnd = offset + HEADER_BYTES + data.length;
  }

  /** A fault loses the record that has begun. */
  addFault(offset: number): void {
    this.#tail ??= this.#createTail(classifyFault(this.#file, offset));
    this.#parts = [];
  }

  finish(): Pick<LogFile, 'records' | 'tail'> {
    if (this.#parts.length > 0) this.#tail ??= this.#createTail('short');
    return { records: this.#records, tail: this.#tail };
  }

  #createTail(fault: LogTail['fault']): LogTail {
    return { offset: this.#lastRecordEnd, fault, records: [] };
  }
}

/**
 * Returns how many bytes of data fit into a fragment at this offset. The result is negative in the
 * padding at the end of a block.
 */
const getSpace = (offset: number): number => BLOCK_BYTES - (offset % BLOCK_BYTES) - HEADER_BYTES;

/** Checks a fragment's type against its length. If its record continues, it must fill the block. */
function isPlausible(file: Buffer, offset: number, length: number): boolean {
  const type = file[offset + TYPE_OFFSET];
  if (type === TYPE.first || type === TYPE.middle) return length === getSpace(offset);
  return (type === TYPE.full || type === TYPE.last) && length <= getSpace(offset);
}

/**
 * Returns the type and data of a fragment, or null if the fragment is not intact. The bits in
 * `lengthMask` are flipped in the fragment's length before it is read.
 */
function readFragment(file: Buffer, offset: number, lengthMask = 0): Buffer | null {
  if (offset + HEADER_BYTES > file.length) return null;
  const length = file.readUInt16LE(offset + LENGTH_OFFSET) ^ lengthMask;
  const end = offset + HEADER_BYTES + length;
  if (end > file.length || !isPlausible(file, offset, length)) return null;
  const isIntact = unmask(file.readUInt32LE(offset)) === crc32c(file, offset + TYPE_OFFSET, end);
  return isIntact ? file.subarray(offset + TYPE_OFFSET, end) : null;
}

function correctFragment(file: Buffer, offset: number): Buffer | null {
  if (offset + HEADER_BYTES > file.length) return null;
  // The checksum does not cover the length, so try flipping each bit of the length.
  for (let bit = 0; bit < 16; bit++) {
    const fragment = readFragment(file, offset, 1 << bit);
    if (fragment !== null) return fragment;
  }

  const end = offset + HEADER_BYTES + file.readUInt16LE(offset + LENGTH_OFFSET);
  return correctBit(file.subarray(offset + TYPE_OFFSET, end), file.readUInt32LE(offset));
}

/**
 * Adds the checksum and the length. The type, which ends the header, is the fragment's first byte.
 */
function withHeader(fragment: Buffer): Buffer {
  const header = Buffer.alloc(HEADER_BYTES - 1);
  header.writeUInt32LE(mask(crc32c(fragment, 0, fragment.length)));
  header.writeUInt16LE(fragment.length - 1, LENGTH_OFFSET);
  return Buffer.concat([header, fragment]);
}

function classifyFault(file: Buffer, offset: number): LogTail['fault'] {
  if (offset + HEADER_BYTES > file.length) return 'short';
  // A flipped bit is no sign of a torn write, even in data that consists of zeros.
  if (correctFragment(file, offset) !== null) return 'garbled';

  const length = file.readUInt16LE(offset + LENGTH_OFFSET);
  const end = offset + HEADER_BYTES + (isPlausible(file, offset, length) ? length : 0);
  if (end > file.length) return 'short';

  const isZero = (from: number, to: number) => file.subarray(from, to).every((byte) => byte === 0);
  for (let sector = offset - (offset % SECTOR_BYTES); sector < end; sector += SECTOR_BYTES) {
    if (isZero(Math.max(sector, offset), sector + SECTOR_BYTES)) return 'unwritten';
  }
  // A write that stopped within a sector leaves zeros from there to the end of the file.
  return isZero(end - 1, file.length) ? 'unwritten' : 'garbled';
}

/**
 * Parses a record of a write-ahead file: sequence(8) count(4), then type(1) key [value] for each
 * change. Returns an empty list if the record is something else.
 */
export function parseBatch(record: Buffer): KeyVersion[] {
  const versions: KeyVersion[] = [];
  try {
    const cursor = new Cursor(record, 12, record.length);
    for (let sequence = record.readUIntLE(0, 6); !cursor.done; sequence++) {
      const isPut = cursor.varint() === 1;
      versions.push({ key: cursor.take(), sequence, value: isPut ? cursor.take() : null });
    }
    return versions.length === record.readUInt32LE(8) ? versions : [];
  } catch (error) {
    if (error instanceof RangeError) return [];
    throw error;
  }
}

export interface Manifest {
  /** The live tables, by file name. */
  readonly tables: Map<string, TableInfo>;
  /** The number of the oldest write-ahead file whose content is not in a table yet. */
  logNumber: number;
}

export interface TableInfo {
  readonly bytes: number;
  readonly smallest: KeyVersion;
  readonly largest: KeyVersion;
}

const TAG = {
  comparator: 1,
  log: 2,
  nextFile: 3,
  lastSequence: 4,
  compactPointer: 5,
  deletedFile: 6,
  newFile: 7,
  previousLog: 9,
} as const;

export const toFileName = (number: number, extension: 'ldb' | 'log'): string =>
  `${String(number).padStart(6, '0')}.${extension}`;

/** The names of the write-ahead files from number `from` on, oldest first. */
export const selectLogs = (names: readonly string[], from: number): string[] =>
  names
    .filter((name) => /^\d+\.log$/.test(name) && Number.parseInt(name, 10) >= from)
    .sort((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10));

/** Applies the edits of a manifest. Returns null if any edit cannot be read. */
export function parseManifest(records: readonly Buffer[]): Manifest | null {
  const manifest: Manifest = { tables: new Map(), logNumber: 0 };
  try {
    for (const record of records) {
      const cursor = new Cursor(record, 0, record.byteLength);
      while (!cursor.done) {
        const isKnown = applyField(manifest, cursor);
        if (!isKnown) return null;
      }
    }
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
  return manifest;
}

/** Applies the next field of an edit. Returns false if its tag is unknown. */
function applyField(manifest: Manifest, cursor: Cursor): boolean {
  const tag = cursor.varint();
  // Depending on the tag, this number is a length, a counter or a level.
  const number = cursor.varint();

  switch (tag) {
    case TAG.comparator:
      cursor.take(number);
      return true;
    case TAG.log:
      manifest.logNumber = number;
      return true;
    case TAG.compactPointer:
      cursor.take();
      return true;
    case TAG.deletedFile:
      manifest.tables.delete(toFileName(cursor.varint(), 'ldb'));
      return true;
    case TAG.newFile:
      manifest.tables.set(toFileName(cursor.varint(), 'ldb'), {
        bytes: cursor.varint(),
        smallest: parseInternalKey(cursor.take()),
        largest: parseInternalKey(cursor.take()),
      });
      return true;
    case TAG.nextFile:
    case TAG.lastSequence:
    case TAG.previousLog:
      return true;
    default:
      return false;
  }
}

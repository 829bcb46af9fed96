import * as fs from 'node:fs';
import * as fsp from 'node:fs/promises';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { SyncedFile } from '../system/sync.ts';
import type { Device } from './device.ts';
import { type DataDirectory, POSITION } from './directory.ts';
import { writeFileDurably } from './files.ts';
import { SLOT_BYTES } from './position.ts';
import { damaged, HARD_STATE_UNKNOWN, unrepairable } from './record.ts';

const BLOCK_BYTES = 4096;
const MAGIC = Buffer.from('QUORATE1');
/** The header is magic(8) length(4) identity checksum(4). */
const LENGTH_OFFSET = 8;
const IDENTITY_OFFSET = 12;
const CHECKSUM_BYTES = 4;
const MAX_IDENTITY_BYTES = BLOCK_BYTES - IDENTITY_OFFSET - CHECKSUM_BYTES;
/** The file has four blocks: the header, two slots and the note. */
const BLOCKS = 4;
/** A file without the note is not damaged. Its header is read, and its format is then refused. */
const OLD_FORMAT_BLOCKS = 3;
const NOTE_BLOCK = 3;
const BOOT_ID = '/proc/sys/kernel/random/boot_id';

/**
 * The file `position`, which records how far the database has got, so that lost batches can be
 * noticed (position.ts). It has a header with the identity, and three places for that record: two
 * synced *slots* and an unsynced *note*. Each takes 4 KiB. The public fields show the file as it
 * was when it was opened.
 */
export class PositionFile {
  readonly identityBytes: Uint8Array;
  readonly slots: readonly [Uint8Array, Uint8Array];
  readonly note: Uint8Array;
  readonly #syncedFile: SyncedFile;
  /** A second descriptor of the same file, whose writes are not synced. */
  readonly #bufferedFile: number;

  private constructor(path: string, content: Buffer, identityBytes: Uint8Array) {
    this.#syncedFile = new SyncedFile(path);
    this.#bufferedFile = fs.openSync(path, fs.constants.O_RDWR);
    this.identityBytes = identityBytes;
    this.slots = [readBlock(content, 1), readBlock(content, 2)];
    this.note = readBlock(content, NOTE_BLOCK);
  }

  /** Creates the file durably, with empty slots. */
  static async create(directory: DataDirectory, identityBytes: Uint8Array): Promise<PositionFile> {
    const content = Buffer.alloc(BLOCKS * BLOCK_BYTES);
    MAGIC.copy(content);
    content.writeUInt32BE(identityBytes.byteLength, LENGTH_OFFSET);
    content.set(identityBytes, IDENTITY_OFFSET);
    const end = IDENTITY_OFFSET + identityBytes.byteLength;
    content.writeUInt32BE(crc32(content.subarray(0, end)), end);
    if (identityBytes.byteLength > MAX_IDENTITY_BYTES)
      throw new RangeError(
        `the cluster id is too long: the identity takes ${identityBytes.byteLength} bytes`,
      );

    await writeFileDurably(join(directory.path, POSITION), content);
    return PositionFile.open(directory);
  }

  static async open(directory: DataDirectory): Promise<PositionFile> {
    const path = join(directory.path, POSITION);
    const content = await fsp.readFile(path);
    const identityBytes = parseHeader(content);
    if (identityBytes === null) {
      throw unrepairable(
        damaged(`The header of the position file ${path} does not match its checksum`),
        HARD_STATE_UNKNOWN,
      );
    }

    return new PositionFile(path, content, identityBytes);
  }

  async writeSlot(slotIndex: 0 | 1, bytes: Uint8Array): Promise<void> {
    checkWritten(
      await this.#syncedFile.write(bytes, (slotIndex + 1) * BLOCK_BYTES),
      bytes.byteLength,
    );
  }

  /**
   * PERF: this writes synchronously, because a write to the page cache takes a tenth of the time of
   * a trip to the thread pool.
   */
  async writeNote(bytes: Uint8Array): Promise<void> {
    checkWritten(
      fs.writeSync(this.#bufferedFile, bytes, 0, bytes.byteLength, NOTE_BLOCK * BLOCK_BYTES),
      bytes.byteLength,
    );
  }

  close(): void {
    this.#syncedFile.close();
    fs.closeSync(this.#bufferedFile);
  }
}

/**
 * Splits a position file into its parts. `identityBytes` is null if the file's header is damaged.
 */
export function parsePositionFile(
  content: Buffer,
): Pick<Device, 'identityBytes' | 'slots' | 'note'> {
  return {
    identityBytes: parseHeader(content),
    slots: [readBlock(content, 1), readBlock(content, 2)],
    note: readBlock(content, NOTE_BLOCK),
  };
}

function parseHeader(content: Buffer): Buffer | null {
  const isComplete =
    content.byteLength === BLOCKS * BLOCK_BYTES ||
    content.byteLength === OLD_FORMAT_BLOCKS * BLOCK_BYTES;
  if (!isComplete || !content.subarray(0, MAGIC.length).equals(MAGIC)) return null;

  const length = content.readUInt32BE(LENGTH_OFFSET);
  if (length > MAX_IDENTITY_BYTES) return null;

  const end = IDENTITY_OFFSET + length;
  const isIntact = content.readUInt32BE(end) === crc32(content.subarray(0, end));
  return isIntact ? Buffer.from(content.subarray(IDENTITY_OFFSET, end)) : null;
}

/** Identifies the current boot of the machine, or is 0 on systems other than Linux. */
export function readBootId(): number {
  try {
    return crc32(fs.readFileSync(BOOT_ID));
  } catch {
    return 0;
  }
}

function checkWritten(written: number, expected: number): void {
  if (written !== expected)
    throw new Error(`only ${written} of ${expected} bytes were written to the position file`);
}

const readBlock = (content: Buffer, block: number): Uint8Array =>
  Buffer.from(content.subarray(block * BLOCK_BYTES, block * BLOCK_BYTES + SLOT_BYTES));

/*
 * Reads what is left of a damaged database. It does not use LevelDB, because LevelDB would change
 * the files.
 *
 * The *manifest* lists the *tables*. A table consists of checksummed *blocks* of sorted keys, and
 * an index with a *handle* (offset and size) for each block. The newest batches are in the
 * write-ahead files. A key can have *versions* in several files, and the highest sequence number
 * wins. Whatever is unreadable is skipped, and reported in `findings` and `lostRanges`.
 */

import * as fs from 'node:fs';
import { join } from 'node:path';
import { isRecordIntact } from '../record.ts';
import { correctBit, type Handle, type KeyVersion, parseInternalKey } from './bytes.ts';
import { parseLinkName } from './links.ts';
import {
  type Manifest,
  parseBatch,
  parseManifest,
  readLog,
  selectLogs,
  type TableInfo,
  toFileName,
} from './log.ts';
import {
  findBlock,
  findBlockDamage,
  guessVersions,
  readBlock,
  readFooter,
  TRAILER_BYTES,
  toHandle,
} from './table.ts';

/** Versions of the keys from `from` to `to`, inclusive, may be lost. */
export interface LostRange {
  readonly from: Buffer;
  readonly to: Buffer;
}

const ALL_KEYS: LostRange = { from: Buffer.of(), to: Buffer.of(255) };
const PAGE_BYTES = 4096;
const MAX_CACHED_BLOCKS = 16;

export class DamagedDatabase {
  /** A sentence for each damaged part that was read so far. */
  readonly findings: string[] = [];
  readonly lostRanges: LostRange[] = [];
  /** Whether the last write-ahead file that was read ends in bytes that cannot be read. */
  hasLostEnd = false;
  readonly #path: string;
  readonly #names: string[];
  /**
   * If there is no manifest, all files are read, and the sequence numbers show which versions are
   * the newest.
   */
  readonly #manifest: Manifest | null;
  readonly #blockCache = new Map<Handle, KeyVersion[]>();
  /**
   * The intact records that were found in damaged blocks. Their sequence numbers may be wrong,
   * because no checksum confirms them.
   */
  readonly #rescued: KeyVersion[] = [];
  #highestSequence = 0;

  constructor(path: string) {
    this.#path = path;
    this.#names = fs.existsSync(path) ? fs.readdirSync(path) : [];

    const name = this.#read('CURRENT').toString('latin1').trimEnd();
    const { records, tail } = readLog(this.#read(name));
    const manifest = tail === null ? parseManifest(records) : null;
    const isCurrent =
      manifest !== null && this.#names.includes(toFileName(manifest.logNumber, 'log'));
    this.#manifest = isCurrent ? manifest : null;
    if (!isCurrent)
      this.findings.push(
        'the manifest is unreadable or does not match the files, so all files were read',
      );
  }

  /**
   * Visits the versions in the tables, in no particular order. The visitor can call `reread` to get
   * a value from the disk again.
   */
  readTables(visit: (version: KeyVersion, reread: () => Buffer) => void): void {
    const tables = this.#manifest?.tables;
    const present = this.#names.filter((name) => name.endsWith('.ldb'));
    const listed = [...(tables?.keys() ?? present)];
    // The manifest may have lost the edit that replaced a missing table.
    const unlisted = listed.every((name) => present.includes(name)) ? [] : present;

    for (const name of new Set([...listed, ...unlisted])) {
      for (const [handle, versions] of this.#readTable(name, tables?.get(name))) {
        for (const [index, version] of versions.entries()) {
          this.#highestSequence = Math.max(this.#highestSequence, version.sequence);
          visit(version, this.#createReader(name, handle, index));
        }
      }
    }

    for (const version of this.#rescued) visit(version, () => version.value as Buffer);
    this.#checkCompactedTables(listed);
  }

  /**
   * A compaction may have dropped records of a damaged table, which only the link to the old
   * table shows. The old records are not visited, because they may have been deleted since.
   */
  #checkCompactedTables(listed: readonly string[]): void {
    for (const name of this.#names) {
      const table = parseLinkName(name);
      if (table === null || listed.includes(table)) continue;
      const file = this.#read(name);
      const damage = findBlockDamage(file);
      if (damage === null) continue;

      const blocks = Array.from(readBlocks(file), (block) =>
        'versions' in block ? block.versions : [],
      );
      this.findings.push(`${table}, which LevelDB has compacted: ${damage}`);
      this.lostRanges.push({
        from: blocks[0]?.[0]?.key ?? ALL_KEYS.from,
        to: blocks.at(-1)?.at(-1)?.key ?? ALL_KEYS.to,
      });
    }
  }

  /**
   * Yields the complete batches in the write-ahead files, oldest first. Call this after
   * `readTables`.
   */
  *readBatches(): Generator<KeyVersion[]> {
    for (const name of selectLogs(this.#names, this.#manifest?.logNumber ?? 0)) {
      const { records, tail, corrections } = readLog(this.#read(name), { corrects: true });
      if (corrections.length > 0)
        this.findings.push(`${name}: flipped bits were corrected (${corrections.length})`);
      if (tail !== null)
        this.findings.push(
          `${name}: bytes after ${tail.offset} are unreadable; ${tail.records.length} later batches were found`,
        );
      this.hasLostEnd = tail?.records.length === 0;

      for (const record of [...records, ...(tail?.records ?? [])]) {
        const batch = parseBatch(record);
        const sequence = batch.at(-1)?.sequence ?? 0;
        // Skip older batches, which come from an obsolete file or from the remains of a deleted
        // file.
        if (sequence <= this.#highestSequence) continue;
        this.#highestSequence = sequence;
        yield batch;
      }
    }
  }

  /**
   * Yields the readable blocks of a table, and records the key ranges of the other blocks as lost.
   */
  *#readTable(name: string, info: TableInfo | undefined): Generator<[Handle, KeyVersion[]]> {
    const file = this.#read(name);
    const damage = this.#names.includes(name) ? findBlockDamage(file) : 'it is missing';
    const lostBefore = this.lostRanges.length;
    // The lowest key that would be lost if the next block were unreadable.
    let from = info?.smallest.key ?? ALL_KEYS.from;
    const lastKey = info?.largest.key ?? ALL_KEYS.to;

    for (const block of readBlocks(file)) {
      if (block.kind === 'unreadableRest') {
        this.lostRanges.push({ from, to: lastKey });
        break;
      }
      if (block.kind === 'damaged') {
        this.lostRanges.push({ from, to: block.maxKey });
        this.#rescueRecords(file, block.handle);
        continue;
      }

      // `decodeBlock` rejects a block without versions.
      const last = block.versions.at(-1) as KeyVersion;
      yield [block.handle, block.versions];
      const isLastBlock = last.sequence === info?.largest.sequence && last.key.equals(lastKey);
      if (isLastBlock) break;

      // The versions of the last key that come later in the table are older, so losing them does no
      // harm.
      from = Buffer.concat([last.key, Buffer.of(0)]);
    }

    const isWhole = this.lostRanges.length === lostBefore;
    const outcome = isWhole ? ', but all its records were recovered' : '';
    if (damage !== null) this.findings.push(`${name}: ${damage}${outcome}`);
  }

  /**
   * Small records share a block with the large record that follows them. Damage is more likely to
   * hit the large record, so the small records of a damaged block may still be intact.
   */
  #rescueRecords(file: Buffer, block: Handle): void {
    for (const { key, sequence, value } of guessVersions(file, block)) {
      if (value !== null && isRecordIntact(key, value))
        this.#rescued.push({ key, sequence, value: Buffer.from(value) });
    }
  }

  /** This is a separate method, so that the returned closure does not keep the table in memory. */
  #createReader(name: string, handle: Handle, index: number): () => Buffer {
    return () => {
      const { offset, size } = handle;
      const versions =
        this.#blockCache.get(handle) ??
        toVersions(this.#read(name, offset, size + TRAILER_BYTES), { offset: 0, size });
      if (this.#blockCache.size === MAX_CACHED_BLOCKS) this.#blockCache.clear();
      this.#blockCache.set(handle, versions);
      return versions[index]?.value as Buffer;
    };
  }

  /**
   * Reads a file. A missing file is treated as empty, and a page that the disk cannot read is
   * returned as zeros.
   */
  #read(name: string, offset = 0, length?: number): Buffer {
    if (!this.#names.includes(name)) return Buffer.of();
    const file = fs.openSync(join(this.#path, name), 'r');
    try {
      const bytes = Buffer.alloc(length ?? fs.fstatSync(file).size);
      for (let at = 0; at < bytes.length;) {
        try {
          const bytesRead = fs.readSync(file, bytes, at, bytes.length - at, offset + at);
          if (bytesRead === 0) break;
          at += bytesRead;
        } catch (error) {
          if ((error as NodeJS.ErrnoException).code !== 'EIO') throw error;
          at += PAGE_BYTES - ((offset + at) % PAGE_BYTES);
        }
      }
      return bytes;
    } finally {
      fs.closeSync(file);
    }
  }
}

type Block =
  | { readonly kind: 'readable'; readonly handle: Handle; readonly versions: KeyVersion[] }
  | { readonly kind: 'damaged'; readonly handle: Handle; readonly maxKey: Buffer }
  | { readonly kind: 'unreadableRest' };

/** Yields the data blocks of a table in key order. */
function* readBlocks(file: Buffer): Generator<Block> {
  const index = orNull(() =>
    decodeBlock(file, readFooter(file).index).map(([key, value]) => ({
      maxKey: parseInternalKey(key).key,
      handle: toHandle(value),
    })),
  );
  if (index === null) {
    yield* readBlocksWithoutIndex(file);
    return;
  }

  for (const { handle, maxKey } of index) {
    const versions = orNull(() => toVersions(file, handle));
    if (versions === null) yield { kind: 'damaged', handle, maxKey };
    else yield { kind: 'readable', handle, versions };
  }
}

/** Each block begins where the previous block ends, so nothing is found after a damaged block. */
function* readBlocksWithoutIndex(file: Buffer): Generator<Block> {
  let offset = 0;
  for (;;) {
    const handle = findBlock(file, offset);
    if (handle === null) break;
    const versions = orNull(() => toVersions(file, handle));
    if (versions === null) break;

    yield { kind: 'readable', handle, versions };
    offset = handle.offset + handle.size + TRAILER_BYTES;
  }
  yield { kind: 'unreadableRest' };
}

/**
 * Decodes a block, correcting a single flipped bit if necessary. Throws a RangeError for any other
 * damage, and for an empty block.
 */
function decodeBlock(file: Buffer, { offset, size }: Handle): [Buffer, Buffer][] {
  // The checksum follows the block's content and one byte for its type, and covers both.
  const end = offset + size + 1;
  const block = correctBit(file.subarray(offset, end), file.readUInt32LE(end));
  const entries = block === null ? [] : readBlock(block, { offset: 0, size });
  if (entries.length === 0) throw new RangeError('a block cannot be read');
  return entries;
}

const toVersions = (file: Buffer, handle: Handle): KeyVersion[] =>
  decodeBlock(file, handle).map(([key, value]) => parseInternalKey(key, value));

function orNull<Result>(read: () => Result): Result | null {
  try {
    return read();
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
}

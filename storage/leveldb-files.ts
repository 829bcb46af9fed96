/*
 * Verifies LevelDB's files before LevelDB opens them. LevelDB 1.20, as it is built here, never
 * checks the checksums of its tables. After a flipped bit, it returns wrong values, silently loses
 * keys, or aborts the process. In a write-ahead file, it skips the damaged parts and then deletes
 * the file.
 *
 * The file CURRENT names the *manifest*, which lists the *tables* of sorted records. Newer batches
 * are in the *write-ahead files*. A table must be wholly intact. The other files may end in an
 * unreadable *tail*, provided that a crash can explain it. To decide that, we follow the *heads*:
 * each batch of the log or the live state writes a head with the next sequence number (head.ts).
 */

import * as fsp from 'node:fs/promises';
import { join } from 'node:path';
import { decodeHead, type Head } from './head.ts';
import { HEAD_KEY } from './keys.ts';
import type { KeyVersion } from './leveldb/bytes.ts';
import {
  type Correction,
  type LogTail,
  type Manifest,
  parseBatch,
  parseManifest,
  readLog,
  selectLogs,
  type TableInfo,
  toFileName,
} from './leveldb/log.ts';
import { findBlockDamage, readFirstVersion } from './leveldb/table.ts';
import { isRecordIntact } from './record.ts';

/** The end of a file, which a crash may have left unfinished (docs/decisions/cluster.md#disks). */
export interface TornTail {
  readonly file: string;
  readonly offset: number;
  /** Whether the tail could also be a batch that was synced, and was damaged later. */
  readonly isInDoubt: boolean;
  /** The head that remains if the tail is dropped. Null if the tail cannot hold the last batch. */
  readonly head: Head | null;
  /** The corrections that would make the tail whole again. Empty if that is impossible. */
  readonly corrections: readonly Correction[];
}

/**
 * Inspects LevelDB's files without changing them. Returns a description of the first damage that it
 * finds, or else the tails to drop. `acknowledged` is the sequence number of the newest head that
 * is known to be acknowledged. If `defer` returns true for a table, that table is not read.
 */
export async function inspectFiles(
  path: string,
  acknowledged: number,
  defer: (name: string, table: TableInfo) => boolean = () => false,
): Promise<string | TornTail[]> {
  const file = (await fsp.readFile(join(path, 'CURRENT'), 'latin1')).trimEnd();
  if (!/^MANIFEST-\d+$/.test(file))
    return `CURRENT names no manifest, but ${JSON.stringify(file.slice(0, 40))}`;
  const { records, tail } = readLog(await fsp.readFile(join(path, file)));
  const manifest = parseManifest(records);
  if (manifest === null) return `${file} cannot be read, although its checksums are valid`;

  const names = await fsp.readdir(path);
  // LevelDB deletes the files that an edit replaces only after it has synced the edit.
  const needed = [...manifest.tables.keys(), toFileName(manifest.logNumber, 'log')];
  if (tail !== null) {
    const mayBeUnsynced = tail.records.length === 0 && needed.every((name) => names.includes(name));
    if (!mayBeUnsynced) return `${file} does not match its checksums`;
  }

  const tableDamage = await inspectTables(path, names, manifest, defer);
  if (tableDamage !== null) return tableDamage;

  const logFiles = selectLogs(names, manifest.logNumber);
  const damageOrTails = await inspectLogs(path, logFiles, manifest, acknowledged);
  if (typeof damageOrTails === 'string' || tail === null) return damageOrTails;
  return [
    ...damageOrTails,
    { file, offset: tail.offset, isInDoubt: false, head: null, corrections: [] },
  ];
}

async function inspectTables(
  path: string,
  names: readonly string[],
  { tables }: Manifest,
  defer: (name: string, table: TableInfo) => boolean,
): Promise<string | null> {
  const buffer = allocatePages(tables.values());
  for (const [name, table] of tables) {
    if (!names.includes(name)) return `table file ${name} is missing`;
    if (defer(name, table)) continue;

    const content = buffer.subarray(0, table.bytes);
    const size = await readInto(join(path, name), content);
    const damage = findTableDamage(name, table.bytes, content, size);
    if (damage !== null) return damage;
  }
  return null;
}

/** Describes the first damage in a table, or returns null. `size` is the size of its file. */
export function findTableDamage(
  name: string,
  expectedSize: number,
  content: Buffer,
  size: number,
): string | null {
  if (size !== expectedSize)
    return `table file ${name} has ${size} bytes instead of ${expectedSize}`;
  const description = findBlockDamage(content);
  return description === null ? null : `table file ${name}: ${description}`;
}

/**
 * Returns a buffer that can hold any of the tables. PERF: one buffer serves all tables, because
 * fresh memory costs more time than the read.
 *
 * When glibc frees a block of up to 32 MiB, it raises its thresholds for returning memory to
 * the system, for the rest of the life of the process (mallopt(3)). So we allocate a larger block,
 * which does not have that effect. The pages of the block that are never touched cost nothing.
 */
export function allocatePages(tables: Iterable<TableInfo>): Buffer {
  const largest = [...tables].reduce((most, { bytes }) => Math.max(most, bytes), 0);
  return Buffer.allocUnsafeSlow(largest === 0 ? 0 : Math.max(largest, 33 << 20));
}

/** Fills `target` from the beginning of a file. Returns the size of the file. */
export async function readInto(path: string, target: Buffer): Promise<number> {
  const file = await fsp.open(path);
  try {
    for (let offset = 0; offset < target.length;) {
      const { bytesRead } = await file.read(target, offset, target.length - offset, offset);
      if (bytesRead === 0) return offset;
      offset += bytesRead;
    }
    return (await file.stat()).size;
  } finally {
    await file.close();
  }
}

/**
 * Like `inspectFiles`, for the write-ahead files. Two counters occur here: the `sequence` of a
 * key's version is LevelDB's own, and the `sequence` of a head counts our batches.
 */
async function inspectLogs(
  path: string,
  files: readonly string[],
  manifest: Manifest,
  acknowledged: number,
): Promise<string | TornTail[]> {
  const logs = await Promise.all(
    files.map(async (file) => ({ file, ...readLog(await fsp.readFile(join(path, file))) })),
  );

  const tails: TornTail[] = [];
  for (const [index, { file, tail }] of logs.entries()) {
    if (tail === null) continue;
    const damage = `write-ahead file ${file} is damaged after byte ${tail.offset}, in a batch that was synced`;
    const before = logs.slice(0, index + 1).flatMap(({ records }) => records);
    const headVersion = findHeads(before).at(-1) ?? (await readTableHead(path, manifest));
    if (headVersion === undefined) return damage;
    const head = toHead(headVersion);

    // Space that was never written can still show the records of a deleted file. Those records are
    // older, so they are ignored.
    const following = tail.records.filter(
      (record) => (parseBatch(record)[0]?.sequence ?? 0) > headVersion.sequence,
    );
    // Every batch is synced unless it has only deletions, and LevelDB appends nothing during a
    // sync. So the pending batch may be intact behind a torn batch, but nothing can follow the
    // pending batch.
    if (following.slice(0, -1).some(hasPut)) return damage;

    const laterRecords = logs.slice(index + 1).flatMap(({ records }) => records);
    const laterHeads = findHeads(laterRecords).map(toHead);
    const verdict = judgeTail(tail, { head, following, laterHeads }, acknowledged);
    if (verdict === 'damaged') return damage;
    if (verdict === 'olderDatabase') continue;

    const mayHoldLastBatch = laterHeads.length === 0;
    tails.push({
      file,
      offset: tail.offset,
      isInDoubt: mayHoldLastBatch && tail.fault === 'garbled',
      head: mayHoldLastBatch ? head : null,
      corrections: findCorrections(await fsp.readFile(join(path, file))),
    });
  }
  return tails;
}

/** What can be read around the fault in a write-ahead file. */
interface Surroundings {
  /** The last head before the fault. */
  readonly head: Head;
  /** The intact batches after the fault, in the same file. */
  readonly following: readonly Buffer[];
  /** The heads in later files. */
  readonly laterHeads: readonly Head[];
}

function judgeTail(
  { fault }: LogTail,
  { head, following, laterHeads }: Surroundings,
  acknowledged: number,
): 'torn' | 'olderDatabase' | 'damaged' {
  const nextHeads = [...findHeads(following).map(toHead), ...laterHeads.slice(0, 1)];
  const hasGap = nextHeads.some(({ sequence }) => sequence !== head.sequence + 1);
  if (hasGap) return 'damaged';

  if (!isTailNeeded(head, laterHeads, acknowledged)) return 'torn';

  // A file that merely ends early amounts to an older database, which recover.ts detects and
  // repairs at a lower cost.
  return fault === 'short' && following.length === 0 ? 'olderDatabase' : 'damaged';
}

/** Whether the tail after `head` held an acknowledged batch, or data that a later head needs. */
function isTailNeeded(head: Head, laterHeads: readonly Head[], acknowledged: number): boolean {
  if (laterHeads.length === 0) return head.sequence < acknowledged;

  // LevelDB does not sync a file when it begins the next file. The chain of heads continues there,
  // so the tail held either deletions or a part of a snapshot. It is needed if that snapshot became
  // live, which changes the head's generation.
  return laterHeads.some(({ generation }) => generation !== head.generation);
}

/**
 * Finds the corrections for flipped bits. LevelDB's checksums locate the bits, and the checksums of
 * our own records confirm the result.
 */
function findCorrections(file: Buffer): readonly Correction[] {
  const { records, tail, corrections } = readLog(file, { corrects: true });
  const isIntact = (batch: readonly KeyVersion[]): boolean =>
    batch.length > 0 &&
    batch.every(({ key, value }) => value === null || isRecordIntact(key, value));
  return tail === null && records.map(parseBatch).every(isIntact) ? corrections : [];
}

const isHead = ({ key }: KeyVersion): boolean => key.equals(HEAD_KEY);
const toHead = ({ value }: KeyVersion): Head => decodeHead(value as Buffer);
const hasPut = (record: Buffer): boolean => parseBatch(record).some(({ value }) => value !== null);
const findHeads = (records: readonly Buffer[]): KeyVersion[] =>
  records.flatMap((record) => parseBatch(record).filter(isHead));

/**
 * Reads the newest head in the tables. The head has the lowest key, so the manifest shows which
 * table holds the newest head.
 */
async function readTableHead(path: string, { tables }: Manifest): Promise<KeyVersion | undefined> {
  const [newest] = [...tables]
    .filter(([, { smallest }]) => isHead(smallest))
    .sort(([, a], [, b]) => b.smallest.sequence - a.smallest.sequence);
  return newest && readFirstVersion(await fsp.readFile(join(path, newest[0])));
}

/*
 * Collects what `quorate recover --salvage-to` can save from a damaged data directory when no other
 * manager has the data. LevelDB keeps older records in sorted *tables*, and the newest batches in
 * write-ahead files. Both are read directly (leveldb/damaged.ts), and only records with a valid
 * checksum are kept. The *heads* among them (head.ts) tell where the log ended, and which copy of
 * the state, or *generation*, was live.
 */

import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Entry, SnapshotMeta } from '../raft/entry.ts';
import { DATABASE, POSITION } from './directory.ts';
import { decodeHead, type Head } from './head.ts';
import {
  describeKey,
  generationEnd,
  HEAD_KEY,
  IDENTITY_KEY,
  LOG,
  logKey,
  parseGeneration,
  parseLogIndex,
  parseStateKey,
  STATE,
  stateKey,
} from './keys.ts';
import type { KeyVersion } from './leveldb/bytes.ts';
import { DamagedDatabase, type LostRange } from './leveldb/damaged.ts';
import { newestPosition } from './position.ts';
import { parsePositionFile } from './position-file.ts';
import { decodeLogRecord, decodeRecord, encodeRecord, isRecordIntact, toEntry } from './record.ts';
import { decodeIdentity } from './recover.ts';
import { ChunkSource } from './snapshots.ts';
import type { StateChange, StorageIdentity } from './storage.ts';

/**
 * The readable parts of a damaged data directory. Values in tables stay on disk until they are
 * read.
 */
export interface Remains {
  readonly identity: StorageIdentity | null;
  /** The state records in LevelDB's tables, and the newest head in those tables. */
  readonly records: Map<string, () => Uint8Array>;
  readonly head: Head | null;
  /**
   * The batches that were written after the tables. Where batches are lost, their sequence numbers
   * have gaps.
   */
  readonly batches: readonly { readonly head: Head; readonly changes: readonly StateChange[] }[];
  /** The log entries, by index. This includes compacted entries that are still on disk. */
  readonly entries: ReadonlyMap<number, () => Entry>;
  /**
   * The end of the log before the damage. If `hasUnknownEnd` is true, the log may have been longer.
   */
  readonly lastIndex: number;
  readonly hasUnknownEnd: boolean;
  /** The highest Raft term that was found. */
  readonly term: number;
  /**
   * Returns whether the tables have lost records with gte <= key < lt. Older values may appear in
   * place of the lost records.
   */
  hasLostRecords(range?: { readonly gte: string; readonly lt: string }): boolean;
  /** A sentence for each damaged part. */
  readonly findings: readonly string[];
}

interface TableRecord {
  readonly sequence: number;
  /** Reads the record's value. This is null if the record is a deletion. */
  readonly read: (() => Buffer) | null;
}

/**
 * Reads what is left of a data directory, without changing it. Throws `formatVersion`, or the error
 * of the file system.
 */
export function readRemains(directory: string): Remains {
  const database = new DamagedDatabase(join(directory, DATABASE));
  const { findings, lostRanges } = database;
  const { tables, laterBatches } = readVersions(database);

  const encodedHead = tables.get(toText(HEAD_KEY))?.read?.();
  const tableHead = encodedHead === undefined ? null : decodeHead(encodedHead);
  const lastHead = laterBatches.flatMap((batch) => findHead(batch) ?? []).at(-1) ?? tableHead;
  const generation = lastHead?.generation ?? findGeneration(tables);
  const contents = new Contents(generation);
  contents.addTables(tables);
  contents.addBatches(laterBatches);
  const { records, batches, entries, highestIndex } = contents;

  // The position file beside the database records the last batch a second time (position.ts).
  const positionPath = join(directory, POSITION);
  const positionFile = parsePositionFile(
    existsSync(positionPath) ? readFileSync(positionPath) : Buffer.of(),
  );
  const identityBytes = contents.identityBytes ?? positionFile.identityBytes;
  const newest = newestPosition(positionFile);
  if (newest === null || positionFile.identityBytes === null)
    findings.push('the position file is unreadable');
  const isHeadCurrent = lastHead !== null && lastHead.sequence >= (newest?.next.sequence ?? 0);
  // Only a clean stop leaves a position that no batch can follow.
  const wasClosed = newest !== null && newest.reach.sequence === newest.next.sequence;
  const mayLackBatches = !wasClosed && (database.hasLostEnd || !isHeadCurrent);
  const wasUnderRepair = lastHead?.hardState.repair != null;

  return {
    identity: identityBytes && decodeIdentity(identityBytes),
    records,
    head: tableHead,
    batches,
    entries,
    lastIndex: isHeadCurrent ? lastHead.lastIndex : (newest?.lastIndex ?? highestIndex),
    hasUnknownEnd: mayLackBatches || wasUnderRepair,
    term: Math.max(lastHead?.hardState.term ?? 1, newest?.term ?? 1),
    hasLostRecords(range) {
      const gte = stateKey(generation, range?.gte ?? '');
      const lt = range === undefined ? generationEnd(generation) : stateKey(generation, range.lt);
      return lostRanges.some(({ from, to }) => from.compare(lt) < 0 && to.compare(gte) >= 0);
    },
    findings: [...findings, ...mergeRanges(lostRanges).map(describeRange)],
  };
}

/**
 * Reads the newest intact version of each key in the tables, and the batches written after them.
 */
function readVersions(database: DamagedDatabase) {
  const isUsable = ({ key, value }: KeyVersion): boolean => {
    // Deletions of log entries are ignored, because compacted entries can restore lost state.
    if (value === null) return key[0] !== LOG;
    if (isRecordIntact(key, value)) return true;
    database.lostRanges.push({ from: key, to: key });
    return false;
  };

  const tables = new Map<string, TableRecord>();
  database.readTables((version, reread) => {
    const { key, sequence, value } = version;
    const known = tables.get(toText(key));
    const isNewer = known === undefined || sequence > known.sequence;
    if (isNewer && isUsable(version))
      tables.set(toText(key), { sequence, read: value === null ? null : reread });
  });

  const laterBatches = Array.from(database.readBatches(), (batch) => batch.filter(isUsable));
  return { tables, laterBatches };
}

/** Sorts the database's keys into the live state, the log and the identity. */
class Contents {
  readonly records = new Map<string, () => Uint8Array>();
  readonly batches: Remains['batches'][number][] = [];
  readonly entries = new Map<number, () => Entry>();
  highestIndex = 0;
  identityBytes: Uint8Array | null = null;
  readonly #liveGeneration: number;

  constructor(liveGeneration: number) {
    this.#liveGeneration = liveGeneration;
  }

  addTables(tables: ReadonlyMap<string, TableRecord>): void {
    for (const [text, { read }] of tables) {
      if (read === null) continue;
      const key = Buffer.from(text, 'latin1');
      if (this.#isLiveState(key))
        this.records.set(parseStateKey(key), () => decodeRecord(key, read()));
      else this.#addEntryOrIdentity(key, read);
    }
  }

  addBatches(batches: readonly (readonly KeyVersion[])[]): void {
    let changes: StateChange[] = [];
    for (const batch of batches) {
      for (const { key, value } of batch) {
        if (this.#isLiveState(key))
          changes.push({ key: parseStateKey(key), value: value && decodeRecord(key, value) });
        else if (value !== null) this.#addEntryOrIdentity(key, () => value);
      }

      // The records of a snapshot come in batches without a head, and count with the next head.
      const head = findHead(batch);
      if (head === null) continue;
      this.batches.push({ head, changes });
      changes = [];
    }
  }

  #isLiveState(key: Buffer): boolean {
    return key[0] === STATE && parseGeneration(key) === this.#liveGeneration;
  }

  #addEntryOrIdentity(key: Buffer, read: () => Buffer): void {
    if (key.equals(IDENTITY_KEY)) this.identityBytes = decodeRecord(key, read());
    if (key[0] !== LOG) return;

    const index = parseLogIndex(key);
    this.entries.set(index, () => toEntry(decodeLogRecord(logKey(index), read())));
    this.highestIndex = Math.max(this.highestIndex, index);
  }
}

/** Turns a key into a string for use in a Map. Latin-1 preserves every byte. */
const toText = (key: Uint8Array): string => Buffer.from(key).toString('latin1');

function findHead(batch: readonly KeyVersion[]): Head | null {
  const value = batch.findLast(({ key }) => key.equals(HEAD_KEY))?.value;
  return value == null ? null : decodeHead(value);
}

/** The newest generation that has records. */
function findGeneration(tables: ReadonlyMap<string, TableRecord>): number {
  let generation = 1;
  for (const [text, { read }] of tables) {
    if (read !== null && text.charCodeAt(0) === STATE)
      generation = Math.max(generation, parseGeneration(Buffer.from(text, 'latin1')));
  }
  return generation;
}

/** Merges the lost ranges of adjacent blocks. Such ranges begin at the same key. */
const mergeRanges = (ranges: readonly LostRange[]): LostRange[] =>
  ranges.filter(({ from }, index) => ranges[index + 1]?.from !== from);

function describeRange({ from, to }: LostRange): string {
  if (from === to) return `the ${describeKey(from)} is unreadable`;
  // A range that begins just after a readable key has that key plus a zero byte as its start.
  const first = from.at(-1) === 0 ? from.subarray(0, -1) : from;
  return `some records between the ${describeKey(first)} and the ${describeKey(to)} are unreadable`;
}

/** The records as the chunks of a snapshot. */
export function toChunks(
  records: Remains['records'],
  clusterId: string,
  meta: SnapshotMeta,
): AsyncIterable<Uint8Array> {
  // ChunkSource expects keys as they are on disk. It strips the generation, so any number will do.
  const keys = Array.from(records.keys(), (name) => stateKey(1, name)).sort(Buffer.compare);
  const range = { gte: stateKey(1, ''), lt: generationEnd(1) };
  return new ChunkSource({ clusterId, meta, id: 'salvage' }, range, async function* () {
    for (const key of keys) {
      const read = records.get(parseStateKey(key)) as () => Uint8Array;
      const record = [key, encodeRecord(key, read())] as const;
      yield [record];
    }
  }).chunks(0);
}

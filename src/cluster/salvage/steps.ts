/*
 * Checks whether the history of a task's steps has survived disk damage. A history consists of a
 * header in the task, and of many records (model/steps/stored-history.ts). Any of those may be
 * missing, or may have fallen back to an older value.
 *
 * The records are a numbered list of *entries*, and the *rows* of some tables, such as signals. A
 * *wait* is an entry for which the handler must wait, such as a sleep. It is open until it ends.
 */

import { isWait } from '../../model/steps/history.ts';
import type {
  EntryRecord,
  HistoryHeader,
  HistoryTable,
  HistoryTables,
  OpenWait,
} from '../../model/steps/stored-history.ts';
import { countPositions } from '../../model/steps/stream.ts';
import { measureSegments } from '../../model/steps/stream-size.ts';
import type { Task } from '../../model/task.ts';
import { toOpenWait } from '../commands/steps/waits.ts';
import { countRows, entryKey, positionKey, rowKey, TABLES } from '../state/steps/records.ts';
import type { Records } from './records.ts';

export interface StoredHistory {
  readonly keys: readonly string[];
  /** Empty for a task that runs no more. */
  readonly waits: readonly OpenWait[];
}

/**
 * Returns null unless the records of the task's history are all there, and agree with its header
 * and with each other. A handler would otherwise repeat steps, or take a signal twice.
 */
export function readHistory(records: Records, { id, status }: Task): StoredHistory | null {
  const header = status.history;
  if (header === null) return { keys: [], waits: [] };

  const { keys, entries, rows } = readRecords(records, header);
  const isIntact =
    keys.every((key) => records.readers.has(key)) &&
    hasCurrentHeader(records, header) &&
    hasCurrentEnds(entries) &&
    hasCurrentSignals(header, rows) &&
    hasCurrentStream(header, rows);
  if (!isIntact) return null;

  const waits = entries.flatMap((record, index) =>
    isWait(record.entry.kind) && record.end === undefined ? toOpenWait(id, index, record) : [],
  );

  // When a task ends, the waits that are still open are listed in the table `parked`.
  const canRun = status.finishedAt === null && status.closing === null;
  const expectedParked = canRun ? [] : waits.map(({ index }) => index);
  const storedParked = rows.parked[0] ?? [];
  if (expectedParked.join() !== storedParked.join()) return null;

  return { keys, waits: canRun ? waits : [] };
}

/** Reads all records that the header counts. The values are valid only if all `keys` exist. */
function readRecords(records: Records, header: HistoryHeader) {
  const keys: string[] = [];
  const read = <Value>(key: string): Value => {
    keys.push(key);
    return records.getEntity(key) as Value;
  };
  const entries = Array.from({ length: header.length }, (_, index) =>
    read<EntryRecord>(entryKey(header, index)),
  );
  const readRows = (table: HistoryTable) =>
    Array.from({ length: countRows(header, table) }, (_, position) => {
      const name = read<string | undefined>(positionKey(header, table, position)) ?? '';
      return read(rowKey(header, table, name));
    });
  const rows = Object.fromEntries(TABLES.map((table) => [table, readRows(table)])) as Rows;

  return { keys, entries, rows };
}

/** The header is outdated if there is an entry or a row beyond those that the header counts. */
function hasCurrentHeader(records: Records, header: HistoryHeader): boolean {
  const nextKeys = [
    entryKey(header, header.length),
    ...TABLES.map((table) => positionKey(header, table, countRows(header, table))),
  ];
  return !nextKeys.some((key) => records.readers.has(key));
}

type Rows = { readonly [Table in HistoryTable]: HistoryTables[Table][] };

/**
 * Whether the record of each wait is up to date. That record is rewritten when the wait ends or is
 * reopened, so it must agree with the later `end` and `reopen` entries.
 */
function hasCurrentEnds(entries: readonly EntryRecord[]): boolean {
  const ends = new Map<number | undefined, number>();
  for (const [index, { entry }] of entries.entries()) {
    // The `ref` of an `end` is the index of its wait. The `ref` of a `reopen` is that of an `end`.
    const { kind, ref } = entry;
    if (kind === 'end') ends.set(ref, index);
    if (kind === 'reopen') ends.delete(entries[ref as number]?.entry.ref);
  }
  return entries.every(({ end }, index) => end === ends.get(index));
}

function hasCurrentSignals({ unusedSignals }: HistoryHeader, { inbox, signal }: Rows): boolean {
  const sent = inbox.reduce((sum, row) => sum + row.sent, 0);
  const taken = inbox.reduce((sum, row) => sum + row.taken, 0);
  // A signal keeps its payload until a wait takes the signal.
  const withPayload = signal.filter(({ payload }) => payload !== undefined).length;
  return sent === signal.length && sent - taken === unusedSignals && withPayload === unusedSignals;
}

/**
 * A part of a stream is written again whenever it grows. If only an older version of a part is
 * readable, readers would get an answer from which some words are missing.
 */
function hasCurrentStream({ stream }: HistoryHeader, { streamPart, streamedTry }: Rows): boolean {
  if (stream === undefined) return true;

  const segments = streamPart.flat();
  const last = segments.at(-1);
  const length = last === undefined ? 0 : last.start + countPositions(last);
  const expectedBytes = streamedTry.reduce(
    (sum, { bytes, kept }) => sum + bytes + (kept?.bytes ?? 0),
    stream.obsoleteBytes,
  );

  return length === stream.length && measureSegments(segments) === expectedBytes;
}

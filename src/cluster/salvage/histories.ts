import { isWait } from '../../model/history.js';
import type { Task } from '../../model/model.js';
import type {
  EntryRecord,
  HistoryHeader,
  HistoryTable,
  HistoryTables,
  OpenWait,
} from '../../model/stored-history.js';
import { countPositions } from '../../model/stream.js';
import { measureSegments } from '../../model/stream-size.js';
import { toOpenWait } from '../commands/history/waits.js';
import { countRows, entryKey, positionKey, rowKey, TABLES } from '../state/history/records.js';
import type { Records } from './records.js';

export interface StoredHistory {
  readonly keys: readonly string[];
  /** Empty for a task that runs no more. */
  readonly waits: readonly OpenWait[];
}

/**
 * Returns null unless the records of the task's history are all there, and agree with its head and
 * with each other. A handler would otherwise repeat steps, or take a signal twice.
 */
export function readHistory(records: Records, { id, status }: Task): StoredHistory | null {
  const head = status.history;
  if (head === null) return { keys: [], waits: [] };

  const keys: string[] = [];
  const read = <Value>(key: string): Value => {
    keys.push(key);
    return records.getEntity(key) as Value;
  };
  const entries = Array.from({ length: head.length }, (_, index) =>
    read<EntryRecord>(entryKey(head, index)),
  );
  const readRows = (table: HistoryTable) =>
    Array.from({ length: countRows(head, table) }, (_, position) =>
      read(rowKey(head, table, read<string | undefined>(positionKey(head, table, position)) ?? '')),
    );
  const rows = Object.fromEntries(TABLES.map((table) => [table, readRows(table)])) as Rows;

  const later = [
    entryKey(head, head.length),
    ...TABLES.map((table) => positionKey(head, table, countRows(head, table))),
  ];
  const exists = (key: string): boolean => records.readers.has(key);
  if (
    !keys.every(exists) ||
    later.some(exists) ||
    !hasCurrentEnds(entries) ||
    !hasCurrentSignals(head, rows) ||
    !hasCurrentStream(head, rows)
  )
    return null;

  const waits = entries.flatMap((record, index) =>
    isWait(record.entry.kind) && record.end === undefined ? toOpenWait(id, index, record) : [],
  );
  const canRun = status.finishedAt === null && status.closing === null;
  const parked = canRun ? [] : waits.map(({ index }) => index);
  return parked.join() === (rows.parked[0] ?? []).join()
    ? { keys, waits: canRun ? waits : [] }
    : null;
}

type Rows = { readonly [Table in HistoryTable]: HistoryTables[Table][] };

/**
 * Whether the record of each wait is up to date. That record is rewritten when the wait ends or is
 * reopened, so it must agree with the later `end` and `reopen` entries.
 */
function hasCurrentEnds(entries: readonly EntryRecord[]): boolean {
  const ends = new Map<number | undefined, number>();
  for (const [
    index,
    {
      entry: { kind, ref },
    },
  ] of entries.entries()) {
    if (kind === 'end') ends.set(ref, index);
    if (kind === 'reopen') ends.delete(entries[ref as number]?.entry.ref);
  }
  return entries.every(({ end }, index) => end === ends.get(index));
}

const hasCurrentSignals = ({ unusedSignals }: HistoryHeader, { inbox, signal }: Rows): boolean =>
  inbox.reduce((sum, { sent }) => sum + sent, 0) === signal.length &&
  inbox.reduce((sum, { sent, taken }) => sum + sent - taken, 0) === unusedSignals &&
  signal.filter(({ payload }) => payload !== undefined).length === unusedSignals;

/**
 * A part of a stream is written again whenever it grows. If only an older version of a part is
 * readable, readers would get an answer from which some words are missing.
 */
function hasCurrentStream({ stream }: HistoryHeader, { streamPart, streamedTry }: Rows): boolean {
  if (stream === undefined) return true;

  const segments = streamPart.flat();
  const last = segments.at(-1);
  const length = last === undefined ? 0 : last.start + countPositions(last);
  const expectedBytes = streamedTry.reduce((sum, { bytes }) => sum + bytes, stream.obsoleteBytes);

  return length === stream.length && measureSegments(segments) === expectedBytes;
}

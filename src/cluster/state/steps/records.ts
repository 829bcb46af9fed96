/*
 * Reads and writes the records of a handler's history (model/steps/stored-history.ts), which are
 * kept only on disk. The history with the id ID has these keys:
 *
 *   i/ID/INDEX            an entry
 *   i/ID/TABLE:NAME       a row of a table, such as a checkpoint or a signal
 *   i/ID/TABLE/POSITION   the name of that row
 *
 * No record is deleted while a task has the history, so the result of a read does not depend on
 * when the replica last wrote to disk.
 */

import {
  type EntryRecord,
  type HistoryHeader,
  type HistoryTable,
  type HistoryTables,
  NEW_HISTORY,
} from '../../../model/steps/stored-history.ts';
import { decodeRecord, encodeRecord, payloadKey } from '../../codec/records.ts';
import type { ApplyContext, TaskEntry } from '../state.ts';
import { changeTask } from '../tasks/change.ts';
import { throwMissingRecord } from '../tasks/payloads.ts';

type Source = Pick<ApplyContext, 'state' | 'lookup'>;
type Ref = Pick<HistoryHeader, 'id'>;

export const entryKey = ({ id }: Ref, index: number): string => `${payloadKey(id)}/${index}`;
/** This record holds the name of a table's row, so that the rows can be listed without a scan. */
export const positionKey = ({ id }: Ref, table: HistoryTable, position: number): string =>
  `${payloadKey(id)}/${table}/${position}`;
/**
 * Keys must be ASCII, so the name is encoded. It is first turned into JSON, because UTF-8 would
 * give the same bytes for names that differ only in an unpaired surrogate.
 */
const formatRowKey = ({ id }: Ref, table: HistoryTable, name: string): string =>
  `${payloadKey(id)}/${table}:${Buffer.from(JSON.stringify(name)).toString('base64url')}`;

/**
 * PERF: a stream uses the same two rows for many writes in a row. Building and hashing their keys
 * took a quarter of `apply`, so the last key of each table is remembered by the id of its history.
 */
const lastRowKeys: { [Table in HistoryTable]?: Map<number, { name: string; key: string }> } = {
  streamPart: new Map(),
  streamedTry: new Map(),
};
const MAX_LAST_ROW_KEYS = 4096;

export function rowKey(header: Ref, table: HistoryTable, name: string): string {
  const lastKeys = lastRowKeys[table];
  const last = lastKeys?.get(header.id);
  if (last?.name === name) return last.key;

  const key = formatRowKey(header, table, name);
  if (lastKeys?.size === MAX_LAST_ROW_KEYS) lastKeys.clear();
  lastKeys?.set(header.id, { name, key });
  return key;
}

function find<Value>({ state, lookup }: Source, key: string): Value | undefined {
  const decoded = state.payloads.getDecoded(key);
  if (decoded !== undefined) return decoded.value as Value;

  const record = state.payloads.get(key, lookup);
  return record && decodeRecord<Value>(record, key);
}

function read<Value>(source: Source, key: string): Value {
  const value = find<Value>(source, key);
  return value === undefined ? throwMissingRecord(key) : value;
}

/** Reads an entry. The index must be below the history's length. */
export const readEntry = (source: Source, header: Ref, index: number): EntryRecord =>
  read(source, entryKey(header, index));

export const countRows = ({ counts }: Pick<HistoryHeader, 'counts'>, table: HistoryTable): number =>
  counts[table] ?? 0;

export const findRow = <Table extends HistoryTable>(
  source: Source,
  header: HistoryHeader | null,
  table: Table,
  name: string,
): HistoryTables[Table] | undefined =>
  header === null || countRows(header, table) === 0
    ? undefined
    : find(source, rowKey(header, table, name));

/** Rows are in the order of their creation: 0 <= position < header.counts[table]. */
export const readRow = <Table extends HistoryTable>(
  source: Source,
  header: Ref,
  table: Table,
  position: number,
): HistoryTables[Table] =>
  read(source, rowKey(header, table, readRowName(source, header, table, position)));

export const readRowName = (
  source: Source,
  header: Ref,
  table: HistoryTable,
  position: number,
): string => read(source, positionKey(header, table, position));

/** The header of the task's history, which is empty if it has none. */
export const headerOf = ({ status }: Pick<TaskEntry, 'status'>): HistoryHeader =>
  status.history ?? NEW_HISTORY;

/** Changes the header, and creates the history if the task has none. */
export function changeHeader(
  context: ApplyContext,
  task: TaskEntry,
  changes: Partial<HistoryHeader>,
): void {
  const before = task.status.history ?? createHeader(context);
  changeTask(context, task, { history: { ...before, ...changes } });
}

function createHeader({ state, index }: ApplyContext): HistoryHeader {
  state.payloadSeq++;
  return { ...NEW_HISTORY, id: state.payloadSeq, since: index };
}

export function putEntry({ state }: Source, header: Ref, index: number, record: EntryRecord): void {
  state.payloads.put(entryKey(header, index), encodeRecord(record));
}

/** Adds a row, or replaces the one with this name. */
export function putRow<Table extends HistoryTable>(
  context: ApplyContext,
  task: TaskEntry,
  table: Table,
  name: string,
  row: HistoryTables[Table],
): void {
  const isNew = findRow(context, task.status.history, table, name) === undefined;
  if (isNew) addRowName(context, task, table, name);
  context.state.payloads.put(rowKey(headerOf(task), table, name), encodeRecord(row));
}

/** Gives a new row its position in the table. The caller must store the row itself. */
export function addRowName(
  context: ApplyContext,
  task: TaskEntry,
  table: HistoryTable,
  name: string,
): void {
  const { counts } = headerOf(task);
  const position = countRows({ counts }, table);
  changeHeader(context, task, { counts: { ...counts, [table]: position + 1 } });
  context.state.payloads.put(positionKey(headerOf(task), table, position), encodeRecord(name));
}

/** All tables. A new header has no counts for the two tables of streams, so they are added here. */
export const TABLES = [
  ...Object.keys(NEW_HISTORY.counts),
  'streamPart',
  'streamedTry',
] as HistoryTable[];
/** Limits the work of one batch. If more is left, the leader proposes another `tick`. */
const MAX_DELETED_PER_BATCH = 2000;

interface ShrinkingHeader extends Ref {
  length: number;
  readonly counts: {
    -readonly [Table in keyof HistoryHeader['counts']]: HistoryHeader['counts'][Table];
  };
}

/**
 * Deletes up to `max` entries and rows from the end of a history, and updates `header` to count
 * what is left. Returns the unused part of `max`.
 */
function deleteLastRecords(source: Source, header: ShrinkingHeader, max: number): number {
  const { payloads } = source.state;
  let budget = max;
  for (; budget > 0 && header.length > 0; budget--) {
    header.length--;
    payloads.delete(entryKey(header, header.length));
  }

  for (const table of TABLES) {
    for (; budget > 0 && countRows(header, table) > 0; budget--) {
      const position = countRows(header, table) - 1;
      header.counts[table] = position;
      const key = positionKey(header, table, position);
      payloads.delete(rowKey(header, table, read(source, key)));
      payloads.delete(key);
    }
  }
  return budget;
}

/** Deletes some records of the histories that were dropped. */
export function deleteDroppedHistories(source: Source): void {
  const { histories } = source.state;
  let budget = MAX_DELETED_PER_BATCH;
  while (budget > 0 && histories.dropped.first !== undefined) {
    const header = { ...histories.dropped.first, counts: { ...histories.dropped.first.counts } };
    histories.dropped.remove();

    budget = deleteLastRecords(source, header, budget);

    const mayHaveRecordsLeft = budget === 0;
    if (mayHaveRecordsLeft) histories.drop(header);
    else histories.dirtyDropped.set(header.id, null);
  }
}

/* Shows the history of a task to users: its steps, waits, checkpoint values and unused signals. */

import { toWallTime } from '../../../model/dates.ts';
import { isWait, type VIEW_KINDS } from '../../../model/steps/history.ts';
import type { HistoryHeader } from '../../../model/steps/stored-history.ts';
import type { Task } from '../../../model/task.ts';
import type { SerializedValue } from '../../../model/tasks/payload.ts';
import { plainBytes } from '../../../model/tasks/payload-size.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { headerOf, readEntry, readRow } from '../../state/steps/records.ts';
import type { Reader } from '../workflows/workflows.ts';

/** A CheckpointView (src/protocol) in cluster time, without its empty fields. */
interface Row {
  readonly kind: (typeof VIEW_KINDS)[number];
  readonly name: string;
  readonly at: ClusterTime;
  readonly endedAt?: ClusterTime | undefined;
  readonly until?: ClusterTime | undefined;
  readonly workflowId?: string | undefined;
  readonly tries?: number | undefined;
  readonly elapsedMs?: number | undefined;
  readonly wasAborted?: boolean | undefined;
  readonly error?: string | undefined;
  readonly payload?: SerializedValue | undefined;
}

/** The limits of one page, beside its number of rows. */
const MAX_VISITED = 4000;
const MAX_BYTES = 4 << 20;
const MAX_OPEN = 100;

/**
 * The CheckpointViews (src/protocol) of a task: its entries, then its checkpoint values, then its
 * unused signals. A page has the last `limit` rows before a position in each of the three lists.
 * `next` is the position for the page before it, or null.
 */
export function checkpointViews(reader: Reader, task: Task, limit: number, before: number[]) {
  const header = headerOf(task);
  const lists = [
    { size: header.length, read: entryRow },
    { size: header.counts.value, read: valueRow },
    { size: header.unusedSignals > 0 ? header.counts.signal : 0, read: signalRow },
  ].map(({ size, read }, list) => ({ read, position: Math.min(size, before[list] ?? size) }));

  const rows: Row[] = [];
  let visited = 0;
  let bytes = 0;
  const hasRoom = () => rows.length < limit && bytes < MAX_BYTES && visited < MAX_VISITED;
  for (const list of lists.toReversed()) {
    while (list.position > 0 && hasRoom()) {
      list.position--;
      const row = list.read(reader, header, list.position);
      if (row !== null) rows.push(row);
      visited++;
      bytes += plainBytes(row?.payload);
    }
  }

  const open = reader.state.histories.listWaits(task.id).slice(-MAX_OPEN);
  return {
    checkpoints: rows.reverse().map((row) => toView(reader, row)),
    open: open.map(({ index }) => toView(reader, entryRow(reader, header, index) as Row)),
    steps: header.steps,
    next: lists.some(({ position }) => position > 0) ? lists.map(({ position }) => position) : null,
  };
}

/** A wait and its end are one row. Returns null for the entries that only a replay needs. */
function entryRow(reader: Reader, header: HistoryHeader, index: number): Row | null {
  const { entry, at, until, workflowId, end, isWithdrawn } = readEntry(reader, header, index);
  // A manual retry has discarded this step's value.
  if (isWithdrawn) return null;

  const { kind, name, tries, elapsedMs, error, payload, wasAborted } = entry;
  if (kind === 'step')
    return { kind, name, at, endedAt: at, tries, elapsedMs, payload, wasAborted };
  if (kind === 'failure' || kind === 'cancel')
    return { kind, name, at, endedAt: at, tries, elapsedMs, error };
  if (!isWait(kind)) return null;

  const row = { kind, name, at, until, workflowId, tries, elapsedMs, error };
  if (end === undefined) return row;
  const { entry: last, at: endedAt } = readEntry(reader, header, end);
  return { ...row, endedAt, error: error ?? last.error, payload: last.payload };
}

function valueRow(reader: Reader, header: HistoryHeader, position: number): Row {
  const { name, at, payload } = readRow(reader, header, 'value', position);
  return { kind: 'value', name, at, endedAt: at, payload };
}

/** Returns null for a signal that a wait has taken, which has no payload any more. */
function signalRow(reader: Reader, header: HistoryHeader, position: number): Row | null {
  const signal = readRow(reader, header, 'signal', position);
  return signal.payload === undefined ? null : { kind: 'signal', ...signal };
}

function toView({ state }: Reader, row: Row) {
  const { kind, name, workflowId = null, tries = null, elapsedMs = 0, error = null, payload } = row;
  const toDate = (at?: ClusterTime) =>
    at === undefined ? null : toWallTime(state.clockSegments, at);
  return {
    kind,
    name,
    createdAt: toDate(row.at) as number,
    until: toDate(row.until),
    endedAt: toDate(row.endedAt),
    workflowId,
    tries,
    elapsedMs,
    error,
    // The value is still encoded, in `payload`.
    value: null,
    ...(row.wasAborted && { wasAborted: true }),
    ...(payload !== undefined && { payload }),
  };
}

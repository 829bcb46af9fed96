/*
 * Appends to the stream of a task. src/model/steps/stream.ts explains positions, segments and
 * parts.
 *
 * The steps of a handler emit chunks. Consecutive chunks of one step are a *segment*, and several
 * segments are stored in one row, a *part*. When a step is tried again, its worker sends a *reset*.
 * The chunks of the old try are then *obsolete*, and later writes delete them little by little. The
 * row `streamedTry` says where a step's latest try begins, and how large it is.
 */
import { MAX_EXPANDED_BYTES, MAX_STEPS } from '../../../model/steps/history.ts';
import { HISTORY_RECORD_BYTES } from '../../../model/steps/stored-history.ts';
import {
  countPositions,
  isReset,
  MAX_STREAM_PARTS,
  type PositionRange,
  type Segment,
  type StoredSegment,
  type StreamedTry,
  type StreamHeader,
} from '../../../model/steps/stream.ts';
import { measureChunks, measureSegments } from '../../../model/steps/stream-size.ts';
import {
  createLiveTest,
  getStreamEnd,
  PART_READ_BYTES,
  readMeasuredPart,
  readPart,
  streamOf,
} from '../../queries/steps/stream.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import {
  addRowName,
  changeHeader,
  countRows,
  findRow,
  headerOf,
  putRow,
  rowKey,
} from '../../state/steps/records.ts';

/** The last part is stored again as it grows, so a new part begins when it has this size. */
const FULL_PART_BYTES = 2048;
/** Even the smallest write looks through this much of the stream for obsolete segments. */
const MIN_SWEEP_BYTES = 32 << 10;

/**
 * The most that these segments add to the size of a history. The result is negative if a reset
 * frees more than the segments need, and null if the stream has reached one of its own limits.
 */
export function measureStreamGrowth(
  context: ApplyContext,
  task: TaskEntry,
  segments: readonly Segment[],
): number | null {
  const header = headerOf(task);
  const isFull =
    countRows(header, 'streamPart') >= MAX_STREAM_PARTS ||
    countRows(header, 'streamedTry') > MAX_STEPS ||
    streamOf(header).obsoleteBytes > MAX_EXPANDED_BYTES;
  if (isFull) return null;

  let bytes = measureSegments(segments);
  if (!segments.some(isReset)) return bytes;

  for (const name of new Set(segments.filter(isReset).map((reset) => reset.name)))
    bytes -= findRow(context, header, 'streamedTry', name)?.bytes ?? 0;
  return bytes;
}

export function storeSegments(
  context: ApplyContext,
  task: TaskEntry,
  segments: readonly Segment[],
): void {
  for (const segment of segments) {
    const latestTry = findRow(context, headerOf(task), 'streamedTry', segment.name);
    if (isReset(segment)) {
      // Workers do not know which steps have emitted in earlier runs, so many resets are unnecessary.
      if (latestTry === undefined) continue;
      if (latestTry.kept === undefined) {
        markObsolete(context, task, latestTry);
        appendSegment(context, task, segment);
      } else if (latestTry.bytes > 0) {
        rewind(context, task, segment.name, latestTry);
      }
    } else {
      appendSegment(context, task, segment, latestTry);
      if (latestTry === undefined) addRowName(context, task, 'streamedTry', segment.name);
    }
  }

  // A new try deletes the chunks of the old try faster than it adds its own chunks.
  if (streamOf(headerOf(task)).obsoleteBytes > 0)
    deleteObsolete(context, task, MIN_SWEEP_BYTES + 2 * measureSegments(segments));
  context.events.push({ type: 'streamed', taskId: task.id });
}

/** Protects the chunks that the step has emitted so far from all later resets. */
export function keepChunks(context: ApplyContext, task: TaskEntry, step: string): void {
  const header = headerOf(task);
  const latestTry = findRow(context, header, 'streamedTry', step);
  if (latestTry === undefined || latestTry.bytes === 0) return;

  const { part, position } = getStreamEnd(header);
  const hasObsolete = streamOf(header).obsoleteBytes > 0;
  // Once the withdrawn segments are deleted, the gaps between the ranges need not be remembered.
  const ranges: readonly PositionRange[] = hasObsolete
    ? withRange(latestTry.kept?.ranges ?? [], [latestTry.start, position])
    : [[0, position]];

  const kept = { ranges, bytes: (latestTry.kept?.bytes ?? 0) + latestTry.bytes };
  putTry(context, task, step, { start: position, firstPart: part, bytes: 0, kept });
}

function withRange(ranges: readonly PositionRange[], [from, to]: PositionRange): PositionRange[] {
  const last = ranges.at(-1);
  return last?.[1] === from ? ranges.with(-1, [last[0], to]) : [...ranges, [from, to]];
}

/** Withdraws the chunks that the step has emitted since it last kept its chunks. */
function rewind(context: ApplyContext, task: TaskEntry, name: string, oldTry: StreamedTry): void {
  const header = headerOf(task);
  const { part, position } = getStreamEnd(header);
  markObsolete(context, task, oldTry);

  // Like a reset, the rewind gets a segment, so that the stream never ends with deleted positions.
  const newTry = { ...oldTry, start: position, firstPart: part, bytes: 0 };
  appendSegment(context, task, { name, chunks: [], isRewind: true }, newTry);
  keepChunks(context, task, name);
  changeStream(context, task, { rewinds: (streamOf(header).rewinds ?? 0) + 1 });
}

function putTry(context: ApplyContext, task: TaskEntry, step: string, value: StreamedTry): void {
  const key = rowKey(headerOf(task), 'streamedTry', step);
  context.state.payloads.putDecoded(key, { value, bytes: HISTORY_RECORD_BYTES });
}

type NewSegment = Omit<StoredSegment, 'start'>;

/** Without `continuedTry`, the segment is the beginning of a try. */
function appendSegment(
  context: ApplyContext,
  task: TaskEntry,
  segment: NewSegment,
  continuedTry?: StreamedTry,
): void {
  const { payloads } = context.state;
  const header = headerOf(task);
  const end = getStreamEnd(header);
  const lastPart = readMeasuredPart(context, header, end.part);
  const isFull = lastPart.bytes >= FULL_PART_BYTES;
  const index = isFull ? end.part + 1 : end.part;
  const isNewPart = index === countRows(header, 'streamPart');
  if (isNewPart) addRowName(context, task, 'streamPart', String(index));

  const { start = end.position, firstPart = index, bytes = 0, kept } = continuedTry ?? {};
  const before = isFull ? { value: [], bytes: 0 } : lastPart;
  const { after, growthBytes } = withSegment(before.value, segment, end.position, start);
  const partKey = rowKey(header, 'streamPart', String(index));
  payloads.putDecoded(partKey, { value: after, bytes: before.bytes + growthBytes });

  const latestTry = { start, firstPart, bytes: bytes + growthBytes, ...(kept && { kept }) };
  putTry(context, task, segment.name, latestTry);

  changeStream(context, task, { length: end.position + countPositions(segment) }, growthBytes);
}

/**
 * Chunks that continue the part's last segment join that segment, which saves its overhead. A segment
 * from before `tryStart` is kept, and must not get chunks that a reset may withdraw.
 */
function withSegment(
  part: readonly StoredSegment[],
  segment: NewSegment,
  start: number,
  tryStart: number,
): { after: StoredSegment[]; growthBytes: number } {
  const { name, chunks, isRewind } = segment;
  const last = part.at(-1);
  const continuesLast =
    last?.name === name && last.start >= tryStart && !isReset(last) && !isReset(segment);
  if (!continuesLast) {
    const added = { name, chunks, start, ...(isRewind && { isRewind }) };
    return { after: [...part, added], growthBytes: measureSegments([segment]) };
  }

  const joined = { name, chunks: last.chunks.concat(chunks), start: last.start };
  return { after: part.with(-1, joined), growthBytes: measureChunks(chunks) };
}

/** The old try stops counting towards the task's limit at once, so that the new try has room. */
function markObsolete(context: ApplyContext, task: TaskEntry, oldTry: StreamedTry): void {
  const stream = streamOf(headerOf(task));
  const firstObsoletePart =
    stream.obsoleteBytes === 0
      ? oldTry.firstPart
      : Math.min(stream.firstObsoletePart, oldTry.firstPart);
  const obsoleteBytes = stream.obsoleteBytes + oldTry.bytes;

  changeStream(context, task, { obsoleteBytes, firstObsoletePart }, -oldTry.bytes);
}

/** An old try can have thousands of parts, so each write looks through only `maxBytes` of them. */
function deleteObsolete(context: ApplyContext, task: TaskEntry, maxBytes: number): void {
  const header = headerOf(task);
  let { obsoleteBytes, firstObsoletePart: index } = streamOf(header);

  const isLive = createLiveTest(context, header);
  for (let readBytes = 0; obsoleteBytes > 0 && readBytes < maxBytes; index++) {
    const part = readPart(context, header, index);
    const kept = part.filter(isLive);
    if (kept.length < part.length) putRow(context, task, 'streamPart', String(index), kept);

    const partBytes = measureSegments(part);
    obsoleteBytes -= partBytes - measureSegments(kept);
    readBytes += PART_READ_BYTES + partBytes;
  }

  changeStream(context, task, { obsoleteBytes, firstObsoletePart: index });
}

function changeStream(
  context: ApplyContext,
  task: TaskEntry,
  changes: Partial<StreamHeader>,
  growthBytes = 0,
): void {
  const header = headerOf(task);
  changeHeader(context, task, {
    bytes: header.bytes + growthBytes,
    expandedBytes: header.expandedBytes + growthBytes,
    stream: { ...streamOf(header), ...changes },
  });
}

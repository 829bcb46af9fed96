/*
 * Reads the stream of a task. src/model/steps/stream.ts explains positions, segments and parts.
 *
 * A stream consists of the chunks that the task's steps have emitted, each at a numbered
 * *position*. Consecutive chunks of one step form a *segment*, and several segments are stored in
 * one *part*. When a step is retried, the chunks of its earlier tries become *obsolete*, and
 * readers skip them.
 */
import type { HistoryHeader } from '../../../model/steps/stored-history.ts';
import {
  countPositions,
  EMPTY_STREAM,
  type Segment,
  type StoredSegment,
  type StreamedTry,
} from '../../../model/steps/stream.ts';
import { measureSegments } from '../../../model/steps/stream-size.ts';
import { countRows, findRow, rowKey } from '../../state/steps/records.ts';
import type { Decoded } from '../../state/tasks/payloads.ts';
import type { Reader } from '../workflows/workflows.ts';

/** What reading a part counts towards a limit of work, even if the part is empty. */
export const PART_READ_BYTES = 256;

/** How far a reader has come: its next position, and the first part that can hold that position. */
export interface StreamOffset {
  readonly part: number;
  readonly position: number;
}

export const streamOf = (header: HistoryHeader) => header.stream ?? EMPTY_STREAM;

/** The offset of a reader that has read everything. It stays in the last part, which can grow. */
export const getStreamEnd = (header: HistoryHeader): StreamOffset => ({
  part: Math.max(0, countRows(header, 'streamPart') - 1),
  position: streamOf(header).length,
});

export const readPart = (reader: Reader, header: HistoryHeader, index: number) =>
  findRow(reader, header, 'streamPart', String(index)) ?? [];

type MeasuredPart = Decoded<readonly StoredSegment[]>;

/** A part with its exact size. PERF: a part that is still growing is neither parsed nor measured. */
export function readMeasuredPart(
  reader: Reader,
  header: HistoryHeader,
  index: number,
): MeasuredPart {
  const growing = reader.state.payloads.getDecoded(rowKey(header, 'streamPart', String(index)));
  if (growing !== undefined) return growing as MeasuredPart;

  const value = readPart(reader, header, index);
  return { value, bytes: measureSegments(value) };
}

/** Returns a function that tells whether a segment is kept, or belongs to its step's latest try. */
export function createLiveTest(reader: Reader, header: HistoryHeader) {
  const tries = new Map<string, StreamedTry | undefined>();

  return ({ name, start }: StoredSegment): boolean => {
    if (streamOf(header).obsoleteBytes === 0) return true;

    const latestTry = tries.getOrInsertComputed(name, () =>
      findRow(reader, header, 'streamedTry', name),
    );
    if (latestTry === undefined || start >= latestTry.start) return true;
    return latestTry.kept?.ranges.some(([from, to]) => from <= start && start < to) === true;
  };
}

/**
 * Reads from an offset to the end of the stream, or to the end of the part that reaches `maxBytes`.
 */
export function readSegments(
  reader: Reader,
  header: HistoryHeader,
  from: StreamOffset,
  maxBytes: number,
): { segments: Segment[]; next: StreamOffset; hasMore: boolean } {
  const end = getStreamEnd(header);
  const isLive = createLiveTest(reader, header);
  const segments: Segment[] = [];
  let bytes = 0;

  for (let index = from.part; index <= end.part; index++) {
    if (bytes >= maxBytes) return { segments, next: { ...from, part: index }, hasMore: true };

    const part = readMeasuredPart(reader, header, index);
    bytes += PART_READ_BYTES + part.bytes;
    for (const segment of part.value) {
      const alreadyRead = Math.max(0, from.position - segment.start);
      if (alreadyRead < countPositions(segment) && !segment.isRewind && isLive(segment))
        segments.push({ name: segment.name, chunks: segment.chunks.slice(alreadyRead) });
    }
  }

  return { segments, next: end, hasMore: false };
}

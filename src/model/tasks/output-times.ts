/**
 * The times at which the lines of an attempt's output arrived at its worker.
 *
 * A program prints "one\ntwo\n" at the time 5000, and "three\n" 20 ms later. The worker leaves the
 * bytes as they are, and notes two marks beside them: `{ offset: 0, time: 5000 }` and
 * `{ offset: 8, time: 5020 }`. A mark is valid for all bytes up to the next mark. The worker puts a
 * mark only at the beginning of a line, so a line has the time of its first byte.
 *
 * In results and in pages of a log, each mark is stored as its distance from the mark before, in
 * bytes and in milliseconds: `[0, 5000, 8, 20]`. The times come from the node's clock, so the
 * distance in milliseconds is negative if that clock was set back.
 */
import type { WallTime } from '../time.ts';

export interface TimeMark {
  readonly offset: number;
  readonly time: WallTime;
}

/** The most marks in a result or a page. That is enough for 64 KiB of lines with 8 bytes each. */
export const MAX_TIME_MARKS = 8192;

/** Returns an object to spread into a result or a page, or null if there are no marks. */
export function encodeTimes(marks: readonly TimeMark[]): { outputTimes: number[] } | null {
  if (marks.length === 0) return null;

  const outputTimes: number[] = [];
  let before: TimeMark = { offset: 0, time: 0 };
  for (const mark of thinMarks(marks)) {
    outputTimes.push(mark.offset - before.offset, mark.time - before.time);
    before = mark;
  }
  return { outputTimes };
}

export function decodeTimes(outputTimes: readonly number[] = []): TimeMark[] {
  const marks: TimeMark[] = [];
  let offset = 0;
  let time = 0;
  for (let index = 0; index + 1 < outputTimes.length; index += 2) {
    offset += outputTimes[index] as number;
    time += outputTimes[index + 1] as number;
    marks.push({ offset, time });
  }
  return marks;
}

/** If there are too many marks, lines that arrived shortly after each other will share one time. */
export function thinMarks(marks: readonly TimeMark[]): readonly TimeMark[] {
  let kept = marks;
  for (let gapMs = 2; kept.length > MAX_TIME_MARKS; gapMs *= 2) kept = dropCloseMarks(marks, gapMs);
  return kept;
}

function dropCloseMarks(marks: readonly TimeMark[], minGapMs: number): TimeMark[] {
  const kept: TimeMark[] = [];
  let lastTime = Number.NEGATIVE_INFINITY;
  for (const mark of marks) {
    if (Math.abs(mark.time - lastTime) < minGapMs) continue;
    kept.push(mark);
    lastTime = mark.time;
  }
  return kept;
}

/** The marks for the bytes between two offsets. Their new offsets count from `from`. */
export function sliceMarks(marks: readonly TimeMark[], from: number, to: number): TimeMark[] {
  if (from >= to) return [];

  const between: TimeMark[] = [];
  for (const [index, { offset, time }] of marks.entries()) {
    if (offset >= to) break;
    const endOffset = marks[index + 1]?.offset ?? to;
    if (endOffset > from) between.push({ offset: Math.max(0, offset - from), time });
  }
  return between;
}

/**
 * The offset of the first line that arrived at `since` or later, or `end` if all lines are older.
 * Returns null if none of these lines is older, so that output before them may be wanted as well.
 */
export function findSince(marks: readonly TimeMark[], since: WallTime, end: number): number | null {
  const [first] = marks;
  if (first === undefined || first.time >= since) return null;
  return marks.find(({ time }) => time >= since)?.offset ?? end;
}

/** Some bytes that were written to one stream at one time. `time` is null if none was recorded. */
export interface OutputPiece<Bytes> {
  readonly stream: 'stdout' | 'stderr';
  readonly bytes: Bytes;
  readonly time: WallTime | null;
}

/**
 * Cuts the bytes wherever the stream or the time changes. `segments` has the lengths of the
 * alternating parts of stdout and stderr, and is empty if all bytes are from stdout.
 */
export function splitOutput<Bytes extends Uint8Array>(
  bytes: Bytes,
  segments: readonly number[],
  marks: readonly TimeMark[],
): OutputPiece<Bytes>[] {
  const pieces: OutputPiece<Bytes>[] = [];
  let from = 0;
  let nextMark = 0;

  const lengths = segments.length === 0 ? [bytes.length] : segments;
  for (const [index, length] of lengths.entries()) {
    const stream = index % 2 === 0 ? 'stdout' : 'stderr';
    const end = from + length;
    while (from < end) {
      nextMark = indexOfMarkAfter(marks, from, nextMark);
      const to = Math.min(end, marks[nextMark]?.offset ?? end);
      const time = marks[nextMark - 1]?.time ?? null;
      pieces.push({ stream, bytes: bytes.subarray(from, to) as Bytes, time });
      from = to;
    }
  }
  return pieces;
}

/** Searches from `startIndex` on. Returns `marks.length` if no mark lies after the offset. */
function indexOfMarkAfter(marks: readonly TimeMark[], offset: number, startIndex: number): number {
  let index = startIndex;
  while (index < marks.length && (marks[index] as TimeMark).offset <= offset) index++;
  return index;
}

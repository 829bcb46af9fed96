/**
 * Keeps the end of an attempt's output in memory. stdout and stderr share one sequence of bytes,
 * and a *position* counts from the first byte that the attempt wrote. Two lists describe the bytes:
 *
 * - *Segments* are the lengths of alternating runs of stdout and stderr. For example, [0, 5, 3]
 *   stands for no stdout, then five bytes of stderr, and then three bytes of stdout.
 * - *Marks* say at which time the line at a position arrived.
 */
import { sliceSegments } from '../../client/tasks/output.ts';
import {
  findSince,
  MAX_TIME_MARKS,
  sliceMarks,
  type TimeMark,
  thinMarks,
} from '../../model/tasks/output-times.ts';
import type { WallTime } from '../../model/time.ts';
import type { OutputStream } from './exec/launcher.ts';

/** The number of stdout and stderr segments kept. Older output is dropped. */
export const MAX_SEGMENTS = 4096;

const INITIAL_BYTES = 1024;
/** An upper bound for the memory of one segment's length. */
const SEGMENT_BYTES = 8;
/** An upper bound for the memory of one time mark. */
const MARK_BYTES = 64;
/** In UTF-8, a character has a lead byte, followed by up to three bytes of the form 10xxxxxx. */
const MAX_CONTINUATION_BYTES = 3;

/** A part of what a program wrote, in the order in which it was read. */
export interface OutputChunk {
  /** The position of the first byte in the whole output. */
  readonly from: number;
  readonly bytes: Buffer;
  /** Byte lengths of the alternating stdout and stderr segments of `bytes`. The first can be 0. */
  readonly segments: readonly number[];
  /** When the lines of `bytes` arrived. */
  readonly marks: readonly TimeMark[];
}

/** A ring buffer with the last `capacity` bytes of output. It grows on demand. */
export class OutputRing {
  #capacity: number;
  #ring: Buffer | null = null;
  #written = 0;
  /** The lengths of the segments, as in `OutputChunk`, from the oldest one that is kept. */
  #segments: number[] = [0];
  /** The number of bytes before the first of `#segments`. */
  #droppedBytes = 0;
  /** When the lines arrived. The offsets of these marks are positions in the whole output. */
  #marks: TimeMark[] = [];

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  /** The number of bytes that were written. */
  get total(): number {
    return this.#written;
  }

  /** The position of the oldest byte that is kept. */
  get begin(): number {
    return Math.max(this.#droppedBytes, this.#written - this.#capacity);
  }

  /** The memory of the buffer, the segments and the times. */
  get heldBytes(): number {
    return (
      (this.#ring?.length ?? 0) +
      SEGMENT_BYTES * this.#segments.length +
      MARK_BYTES * this.#marks.length
    );
  }

  /** The time of the newest line, or null if there is none. */
  get lastTime(): WallTime | null {
    return this.#marks.at(-1)?.time ?? null;
  }

  write(stream: OutputStream, chunk: Uint8Array, time: WallTime | null = null): void {
    if (chunk.length === 0) return;
    if (time !== null && time !== this.lastTime) this.#marks.push({ offset: this.#written, time });

    this.#appendBytes(chunk);
    this.#extendSegments(stream, chunk.length);

    if (this.#segments.length > 2 * MAX_SEGMENTS) this.#dropOldestSegments();
    if (this.#marks.length > 2 * MAX_TIME_MARKS) this.#dropOldestMarks();
  }

  #appendBytes(chunk: Uint8Array): void {
    this.#ring = this.#grow(Math.min(this.#capacity, this.#written + chunk.length));
    this.#written += chunk.length;
    const tail =
      chunk.length > this.#capacity ? chunk.subarray(chunk.length - this.#capacity) : chunk;
    // The byte at position N is stored at N modulo the capacity.
    const offset = (this.#written - tail.length) % this.#capacity;
    const bytesBeforeWrap = Math.min(tail.length, this.#capacity - offset);
    this.#ring.set(tail.subarray(0, bytesBeforeWrap), offset);
    if (bytesBeforeWrap < tail.length) this.#ring.set(tail.subarray(bytesBeforeWrap), 0);
  }

  #extendSegments(stream: OutputStream, length: number): void {
    const lastStream = this.#segments.length % 2 === 0 ? 'stderr' : 'stdout';
    if (stream !== lastStream) this.#segments.push(0);
    (this.#segments[this.#segments.length - 1] as number) += length;
  }

  /** The position of the first line that arrived at `since` or later, or null if it is unknown. */
  findSince(since: WallTime): number | null {
    const position = findSince(this.#marks, since, this.#written);
    // A position before the kept bytes may rest on marks that were thinned out.
    return position !== null && position >= this.begin ? position : null;
  }

  #dropOldestMarks(): void {
    const { begin } = this;
    const first = this.#marks.findLastIndex(({ offset }) => offset <= begin);
    this.#marks = thinMarks(this.#marks.slice(Math.max(0, first))) as TimeMark[];
  }

  /** Makes an empty ring begin at this position, because the earlier bytes are kept elsewhere. */
  skipTo(position: number): void {
    this.#written = position;
    this.#droppedBytes = position;
  }

  /**
   * PERF: the buffer grows on demand, because most programs write little. Growing does not move any
   * byte to another index, because the ring wraps around only at its full capacity.
   */
  #grow(bytes: number): Buffer {
    const ring = this.#ring;
    if (ring !== null && ring.length >= bytes) return ring;
    const larger = Buffer.allocUnsafe(Math.min(this.#capacity, Math.max(INITIAL_BYTES, 2 * bytes)));
    ring?.copy(larger);
    return larger;
  }

  /** Returns all retained output, starting at a UTF-8 character boundary. */
  output(): OutputChunk {
    if (this.#segments.length > MAX_SEGMENTS) this.#dropOldestSegments();
    const whole = this.slice(this.begin, this.#written);
    if (whole.from === 0) return whole;

    let cut = 0;
    while (cut < MAX_CONTINUATION_BYTES && isContinuationByte(whole.bytes[cut])) cut++;
    return cut === 0 ? whole : this.slice(whole.from + cut, this.#written);
  }

  /** Returns a copy of the bytes at these positions: begin <= from <= to <= total. */
  slice(from: number, to: number): OutputChunk {
    const ring = this.#ring;
    const capacity = this.#capacity;
    if (ring === null || from === to)
      return { from, bytes: Buffer.alloc(0), segments: [], marks: [] };

    const start = from % capacity;
    const end = ((to - 1) % capacity) + 1;
    const bytes =
      start < end
        ? Buffer.from(ring.subarray(start, end))
        : Buffer.concat([ring.subarray(start), ring.subarray(0, end)]);

    return {
      from,
      bytes,
      segments: sliceSegments(this.#segments, from - this.#droppedBytes, to - this.#droppedBytes),
      marks: sliceMarks(this.#marks, from, to),
    };
  }

  /** Whether the ring can take `length` more bytes and still hold the whole output. */
  canHold(length: number): boolean {
    return this.#written + length <= this.#capacity && this.#segments.length < 2 * MAX_SEGMENTS;
  }

  /** Frees unused memory. Nothing can be written after this. */
  shrink(): void {
    if (this.#ring === null) return;

    // An array that has grown has spare capacity.
    this.#segments = this.#segments.slice();
    this.#dropOldestMarks();
    const { from, bytes } = this.slice(this.begin, this.#written);
    if (bytes.length === this.#capacity) return;

    // Rotate the bytes, so that position N is again at N modulo the new capacity.
    this.#capacity = Math.max(1, bytes.length);
    const offset = from % this.#capacity;
    // Not `Buffer.concat`: a small result would keep a whole block of Node's buffer pool alive.
    this.#ring = Buffer.alloc(bytes.length);
    this.#ring.set(bytes.subarray(this.#capacity - offset));
    this.#ring.set(bytes.subarray(0, this.#capacity - offset), offset);
  }

  /** Drops an even number of the oldest segments, so that the first segment is still stdout's. */
  #dropOldestSegments(): void {
    const surplus = this.#segments.length - MAX_SEGMENTS;
    for (const length of this.#segments.splice(0, surplus + (surplus % 2)))
      this.#droppedBytes += length;
  }
}

/** Cuts off an incomplete character (UTF-8) at the end. The next chunk has all of it. */
export function trimPartialCharacter(chunk: OutputChunk): OutputChunk {
  const { from, bytes, segments, marks } = chunk;
  let lead = bytes.length - 1;
  const earliestLead = Math.max(0, lead - MAX_CONTINUATION_BYTES);
  while (lead > earliestLead && isContinuationByte(bytes[lead])) lead--;

  const presentBytes = bytes.length - lead;
  const lastSegment = segments.at(-1) ?? 0;
  const isComplete = presentBytes >= getCharacterLength(bytes[lead] ?? 0);
  const wouldBeEmpty = lead <= 0;
  const spansStreams = lastSegment < presentBytes;
  if (isComplete || wouldBeEmpty || spansStreams) return chunk;

  return {
    from,
    bytes: bytes.subarray(0, lead),
    segments: [...segments.slice(0, -1), lastSegment - presentBytes],
    marks: sliceMarks(marks, 0, lead),
  };
}

const isContinuationByte = (byte: number | undefined): boolean =>
  byte !== undefined && (byte & 0xc0) === 0x80;

function getCharacterLength(leadByte: number): number {
  if (leadByte >= 0xf0) return 4;
  if (leadByte >= 0xe0) return 3;
  return leadByte >= 0xc0 ? 2 : 1;
}

import { type EncodedOutput, encodeOutput, sliceSegments } from '../../client/output.js';
import type { AttemptResult } from '../../model/model.js';
import {
  findSince,
  MAX_TIME_MARKS,
  sliceMarks,
  splitOutput,
  type TimeMark,
  thinMarks,
} from '../../model/output-times.js';
import type { WallTime } from '../../model/time.js';
import type { LogResponse } from '../../protocol/schemas/logs.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import type { Clock, Timer } from '../../shared/clock.js';
import type { OutputStream } from './exec/launcher.js';

/** How much output stays with the result: the last bytes of stdout and stderr together. */
export const OUTPUT_BYTES = 64 << 10;
/** The number of stdout and stderr segments kept. Older output is dropped. */
export const MAX_SEGMENTS = 4096;

const INITIAL_BYTES = 1024;
/** Upper bounds for the memory of an output's own objects, of its store, and of a segment's length. */
const OBJECT_BYTES = 768;
const STORE_BYTES = 1536;
const SEGMENT_BYTES = 8;
/** An upper bound for the memory of one time mark. */
const MARK_BYTES = 64;
const LINE_FEED = 0x0a;
/** Short output stays in memory for this long, so that quick attempts do not touch the disk. */
const PERSIST_DELAY_MS = 500;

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
  /** The lengths of the parts, as in `OutputChunk`, from the oldest one that is kept. */
  #segments: number[] = [0];
  /** The number of bytes before the first part in `segments`. */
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

    this.#ring = this.#grow(Math.min(this.#capacity, this.#written + chunk.length));
    this.#written += chunk.length;
    const tail =
      chunk.length > this.#capacity ? chunk.subarray(chunk.length - this.#capacity) : chunk;
    // The byte at position N is stored at N modulo the capacity.
    const offset = (this.#written - tail.length) % this.#capacity;
    const first = Math.min(tail.length, this.#capacity - offset);
    this.#ring.set(tail.subarray(0, first), offset);
    if (first < tail.length) this.#ring.set(tail.subarray(first), 0);

    const odd = this.#segments.length % 2 === 0;
    if (odd !== (stream === 'stderr')) this.#segments.push(0);
    (this.#segments[this.#segments.length - 1] as number) += chunk.length;

    if (this.#segments.length > 2 * MAX_SEGMENTS) this.#dropOldestSegments();
    if (this.#marks.length > 2 * MAX_TIME_MARKS) this.#dropOldestMarks();
  }

  /** See `findSince` in model/output-times.ts. */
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
    this.#written = this.#droppedBytes = position;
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
    // At most three continuation bytes (10xxxxxx) belong to a character whose start is gone.
    while (cut < 3 && cut < whole.bytes.length && ((whole.bytes[cut] as number) & 0xc0) === 0x80)
      cut++;
    return cut === 0 ? whole : this.slice(whole.from + cut, this.#written);
  }

  /** Returns a copy of the bytes at these positions: begin <= from <= to <= total. */
  slice(from: number, to: number): OutputChunk {
    const ring = this.#ring;
    const capacity = this.#capacity;
    if (ring === null || from === to)
      return { from, bytes: Buffer.alloc(0), segments: [], marks: [] };

    const [start, end] = [from % capacity, ((to - 1) % capacity) + 1];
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

type OutputFields = EncodedOutput & Pick<AttemptResult, 'outputOffset' | 'outputTruncated'>;

/** Stores the output of an attempt, beyond what fits in memory. It may drop the oldest bytes. */
export interface OutputStore {
  /** The position after the last byte. */
  readonly total: number;
  /** Copies the chunk, all of whose lines have this time. Never throws. */
  append(stream: OutputStream, chunk: Uint8Array, time: WallTime | null): void;
  /** See `findSince` in model/output-times.ts. Never rejects. */
  findSince(since: WallTime): Promise<number | null>;
  /** Reads at most `PAGE_BYTES` from this position, or from the next one that it has. */
  read(from: number): Promise<OutputChunk>;
  end(): void;
}
export interface OutputStoreFactory {
  readonly clock: Clock;
  /** Replaces what an earlier process of the worker has stored for the attempt. */
  open(assignment: Assignment): OutputStore;
  /** Continues the log that an earlier process has stored, or returns null if there is none. */
  reopen(assignment: Assignment): ReopenedStore | null;
}
export interface ReopenedStore {
  readonly store: OutputStore;
  /** The time of its last write. */
  readonly writtenAt: WallTime;
}

/** The last part of a log that an earlier process of the worker has stored. */
export interface StoredEnd {
  readonly parts: readonly {
    readonly stream: OutputStream;
    readonly bytes: Buffer;
    readonly time: WallTime | null;
  }[];
  /** Whether the parts begin with the first byte of the output. */
  readonly isWhole: boolean;
  /** The time of the last write. */
  readonly writtenAt: WallTime;
}

/** Receives the output of an attempt as it arrives, after its secrets were masked. */
export interface OutputCopy {
  /** `position` is that of the chunk in the whole output. The chunk is valid only during the call. */
  write(stream: OutputStream, chunk: Uint8Array, time: WallTime, position: number): void;
  end(): void;
}

/** Rewrites a stream. `end` returns the bytes that `write` has held back. */
interface StreamFilter {
  write(chunk: Uint8Array): Uint8Array;
  end(): Uint8Array;
}

/** The largest chunk of a log that one read returns. */
export const PAGE_BYTES = 64 << 10;

/**
 * The output of one attempt. Its executor writes each chunk here (ExecutorHooks.output), and takes
 * the last part for the result. Meanwhile the output can be read from any position. A reader that
 * is too slow misses a part, but never slows down the attempt.
 */
export class AttemptOutput {
  #ring = new OutputRing(OUTPUT_BYTES);
  #assignment: Assignment | null;
  readonly #logStore: OutputStoreFactory | null;
  #store: OutputStore | null = null;
  #persistTimer: Timer | undefined;
  /** PERF: created with the first reader that waits. */
  #readers: Set<() => void> | null = null;
  #finished = false;
  #masked: Readonly<Record<OutputStream, StreamFilter>> | null = null;
  #mask: { stream(): StreamFilter } | null = null;
  /** For each stream, the bytes that the next writes will repeat. */
  #repeated: Map<OutputStream, Uint8Array> | null = null;
  readonly #clock: Clock | null;
  #copy: OutputCopy | null = null;
  /** Whether the last line of each stream still lacks its line feed. */
  #isInStdoutLine = false;
  #isInStderrLine = false;

  /**
   * Without a log store only the last part of the output is kept. Without a clock, no times are
   * recorded.
   */
  constructor(
    assignment: Assignment | null = null,
    logStore: OutputStoreFactory | null = null,
    clock: Clock | null = null,
  ) {
    this.#clock = clock;
    this.#assignment = assignment;
    this.#logStore = logStore;
  }

  /** The number of bytes that were written. */
  get total(): number {
    return this.#ring.total;
  }

  /** All the memory that this object keeps alive after `end`. */
  get heldBytes(): number {
    return OBJECT_BYTES + this.#ring.heldBytes + (this.#store === null ? 0 : STORE_BYTES);
  }

  /** How many bytes of the output are in memory. */
  get keptBytes(): number {
    return this.#ring.total - this.#ring.begin;
  }

  /**
   * Continues the log that an earlier process of the worker has stored. Resolves with the end of
   * that log, or with null if there is none or this process has written already. Never rejects.
   */
  async resumeStored(): Promise<StoredEnd | null> {
    if (this.#assignment === null || this.total > 0) return null;
    const reopened = this.#logStore?.reopen(this.#assignment) ?? null;
    if (reopened === null) return null;

    const { store, writtenAt } = reopened;
    const { total } = store;
    this.#store = store;
    this.#ring.skipTo(total);

    const parts = await readEnd(store);
    const from = parts.reduce((position, { bytes }) => position - bytes.length, total);
    if (this.total === total && !this.#finished) {
      // The attempt's result has the end of the output, no matter which process has stored it.
      this.#ring = new OutputRing(OUTPUT_BYTES);
      this.#ring.skipTo(from);
      for (const { stream, bytes, time } of parts) {
        this.#ring.write(stream, bytes, time);
        this.#noteLineEnd(stream, bytes);
      }
    }

    return { parts, isWhole: from === 0, writtenAt };
  }

  /** Forgets the output so far, because the caller will write all of it again. */
  discard(): void {
    if (this.#finished) return;
    this.#ring = new OutputRing(OUTPUT_BYTES);
    this.#store = null;
    this.#isInStdoutLine = this.#isInStderrLine = false;
    this.#openStore();
  }

  /** The next writes to this stream begin with these bytes, which the output has already. */
  skipRepeated(stream: OutputStream, bytes: Uint8Array): void {
    this.#repeated ??= new Map();
    this.#repeated.set(stream, bytes);
  }

  /**
   * Drops the bytes that `skipRepeated` has announced. This happens after masking, so that a secret
   * is still masked if the repeated bytes end in the middle of it.
   */
  #dropRepeated(stream: OutputStream, chunk: Uint8Array): Uint8Array {
    const repeated = this.#repeated?.get(stream);
    if (repeated === undefined) return chunk;

    let length = 0;
    while (length < chunk.length && chunk[length] === repeated[length]) length++;
    if (length === chunk.length) this.#repeated?.set(stream, repeated.subarray(length));
    else this.#repeated?.delete(stream);
    return chunk.subarray(length);
  }

  /** Returns a whole line as it would be stored. */
  toMasked(line: Buffer): Buffer {
    const filter = this.#mask?.stream();
    return filter === undefined ? line : Buffer.concat([filter.write(line), filter.end()]);
  }

  /** From now on, secrets in the output are replaced. */
  mask(mask: { readonly isEmpty: boolean; stream(): StreamFilter }): void {
    if (mask.isEmpty) return;
    this.#mask = mask;
    this.#masked = { stdout: mask.stream(), stderr: mask.stream() };
  }

  /** From now on, the output is also given to `copy`. */
  copyTo(copy: OutputCopy): void {
    this.#copy = copy;
  }

  /** Copies the chunk. `writtenAt` is for output that is read late, from the log of an engine. */
  write(stream: OutputStream, chunk: Uint8Array, writtenAt?: WallTime): void {
    const masked = this.#masked === null ? chunk : this.#masked[stream].write(chunk);
    this.#append(stream, this.#dropRepeated(stream, masked), writtenAt);
  }

  /** Writes the bytes that were held back as a possible prefix of a secret. */
  #flush(): void {
    if (this.#masked !== null)
      for (const stream of ['stdout', 'stderr'] as const)
        this.#append(stream, this.#masked[stream].end());
  }

  #append(stream: OutputStream, chunk: Uint8Array, writtenAt?: WallTime): void {
    if (chunk.length === 0 || this.#finished) return;

    if (this.#store === null) {
      if ((this.#assignment?.logRetention ?? 0) > 0 || !this.#ring.canHold(chunk.length))
        this.#openStore();
      else
        this.#persistTimer ??= this.#logStore?.clock.after(PERSIST_DELAY_MS, () => this.persist());
    }

    const time = this.#clock === null ? null : Math.floor(writtenAt ?? this.#clock.wallMs());
    if (time !== null) this.#copy?.write(stream, chunk, time, this.total);

    const isInLine = stream === 'stdout' ? this.#isInStdoutLine : this.#isInStderrLine;
    const { lastTime } = this.#ring;
    if (isInLine && time !== lastTime) {
      // The new time begins with the next line, so that `since` never cuts a line in two.
      const lineEnd = chunk.indexOf(LINE_FEED) + 1 || chunk.length;
      this.#keep(stream, chunk.subarray(0, lineEnd), lastTime);
      this.#keep(stream, chunk.subarray(lineEnd), time);
    } else this.#keep(stream, chunk, time);

    this.#noteLineEnd(stream, chunk);
    this.#wake();
  }

  #noteLineEnd(stream: OutputStream, chunk: Uint8Array): void {
    const isOpen = chunk[chunk.length - 1] !== LINE_FEED;
    if (stream === 'stdout') this.#isInStdoutLine = isOpen;
    else this.#isInStderrLine = isOpen;
  }

  #keep(stream: OutputStream, chunk: Uint8Array, time: WallTime | null): void {
    this.#store?.append(stream, chunk, time);
    this.#ring.write(stream, chunk, time);
  }

  /** Stores the output so far and from now on, so that it survives this process. */
  persist(): void {
    if (this.total > 0 && !this.#finished) this.#openStore();
  }

  #openStore(): void {
    if (this.#store !== null || this.#logStore === null || this.#assignment === null) return;
    const soFar = this.#ring.slice(this.#ring.begin, this.#ring.total);
    this.#store = withOutputSoFar(this.#logStore.open(this.#assignment), soFar);
  }

  /** The output for the result of the attempt. */
  result(): OutputFields {
    this.#flush();
    const { from, bytes, segments, marks } = this.#ring.output();
    return {
      ...encodeOutput(bytes, segments, marks),
      outputOffset: from,
      outputTruncated: from > 0,
    };
  }

  /** The attempt has finished. Later writes are ignored. */
  end(persist = false): void {
    this.#flush();
    if (persist) this.persist();
    this.#persistTimer?.cancel();

    this.#finished = true;
    this.#ring.shrink();
    this.#store?.end();
    this.#copy?.end();
    this.#wake();

    // The output outlives its attempt, and must not keep the input and secrets in memory. The timer
    // is dropped too, because it holds the asynchronous context of the handler that started it.
    this.#assignment = this.#mask = this.#masked = this.#readers = this.#copy = null;
    this.#persistTimer = undefined;
  }

  /**
   * Reads from a position (from the end if negative), but not before the first line that arrived at
   * `since` or later. Waits up to `waitMs` for new output.
   */
  async read(
    from: number,
    waitMs: number,
    clock: Clock,
    since?: WallTime,
  ): Promise<NonNullable<LogResponse>> {
    if (waitMs > 0 && Math.max(from, 0) >= this.total && !this.#finished)
      await this.#waitForOutput(waitMs, clock);

    const sinceOffset = since === undefined ? null : await this.#findSince(since);
    // Persist the output, so that what a reader has seen survives a restart of the worker.
    this.persist();
    return toLogResponse(
      await this.#readChunk(Math.max(sinceOffset ?? 0, from < 0 ? this.total + from : from)),
      (to) => this.#finished && to >= this.total,
      sinceOffset,
    );
  }

  async #findSince(since: WallTime): Promise<number | null> {
    return this.#ring.findSince(since) ?? this.#store?.findSince(since) ?? null;
  }

  async #readChunk(from: number): Promise<OutputChunk> {
    const ring = this.#ring;
    const store = this.#store;
    if (from < ring.begin && store !== null && from < store.total) {
      const chunk = await store.read(from).catch(() => null);
      if (chunk !== null && chunk.from < ring.begin && chunk.bytes.length > 0) return chunk;
    }
    return from < ring.begin
      ? ring.output()
      : ring.slice(Math.min(from, ring.total), Math.min(from + PAGE_BYTES, ring.total));
  }

  #waitForOutput(waitMs: number, clock: Clock): Promise<void> {
    this.#readers ??= new Set();
    const readers = this.#readers;
    return new Promise((resolve) => {
      const done = (): void => {
        timer.cancel();
        readers.delete(done);
        resolve();
      };
      const timer = clock.after(waitMs, done);
      readers.add(done);
    });
  }

  #wake(): void {
    if (this.#readers !== null) for (const done of [...this.#readers]) done();
  }
}

/** Reads up to the last OUTPUT_BYTES of a store. Returns nothing if its very end cannot be read. */
async function readEnd(store: OutputStore): Promise<StoredEnd['parts']> {
  const { total } = store;
  let parts: StoredEnd['parts'] = [];
  for (let position = Math.max(0, total - OUTPUT_BYTES); position < total; ) {
    const chunk = await store.read(position).catch(() => null);
    if (chunk === null || chunk.bytes.length === 0) return [];
    const added = [...splitOutput(chunk.bytes, chunk.segments, chunk.marks)].map(
      ({ stream, bytes, time }) => ({ stream, bytes: Buffer.from(bytes), time }),
    );
    parts = chunk.from === position ? [...parts, ...added] : added;
    position = chunk.from + chunk.bytes.length;
  }
  return parts;
}

/** Copies the output so far into a new store. */
function withOutputSoFar(store: OutputStore, soFar: OutputChunk): OutputStore {
  for (const { stream, bytes, time } of splitOutput(soFar.bytes, soFar.segments, soFar.marks))
    store.append(stream, bytes, time);
  return store;
}

/** `isComplete` returns whether the output is complete and ends at this position. */
export function toLogResponse(
  chunk: OutputChunk,
  isComplete: (to: number) => boolean,
  sinceOffset: number | null,
): NonNullable<LogResponse> {
  const end = chunk.from + chunk.bytes.length;
  const whole = isComplete(end) ? chunk : trimPartialCharacter(chunk);
  const to = whole.from + whole.bytes.length;
  return {
    ...encodeOutput(whole.bytes, whole.segments, whole.marks),
    ...(sinceOffset !== null && { sinceOffset }),
    from: whole.from,
    to,
    finished: isComplete(to),
  };
}

/** Cuts off an incomplete character (UTF-8) at the end. The next chunk has all of it. */
function trimPartialCharacter(chunk: OutputChunk): OutputChunk {
  const { from, bytes, segments, marks } = chunk;
  let lead = bytes.length - 1;
  while (lead > bytes.length - 4 && lead > 0 && ((bytes[lead] as number) & 0xc0) === 0x80) lead--;
  const first = bytes[lead] ?? 0;
  const length = first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : first >= 0xc0 ? 2 : 1;

  const surplus = bytes.length - lead;
  const last = segments.at(-1) ?? 0;
  if (lead <= 0 || surplus >= length || last < surplus) return chunk;

  return {
    from,
    bytes: bytes.subarray(0, lead),
    segments: [...segments.slice(0, -1), last - surplus],
    marks: sliceMarks(marks, 0, lead),
  };
}

/**
 * The output of an attempt. Each chunk has its secrets masked, and then goes into a ring buffer in
 * memory (output-ring.ts), from which the attempt's result is taken. The output also goes to a
 * *store* on disk once it outgrows the ring, has a reader, or is more than a moment old. So a quick
 * attempt never touches the disk, unless its task asks for its log to be retained.
 */
import { type EncodedOutput, encodeOutput, toRawOutput } from '../../client/tasks/output.ts';
import type { AttemptResult } from '../../model/task.ts';
import { type OutputPiece, splitOutput } from '../../model/tasks/output-times.ts';
import type { WallTime } from '../../model/time.ts';
import { PAGE_BYTES } from '../../protocol/log-frames.ts';
import type { LogResponse } from '../../protocol/schemas/logs.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { type Clock, pause, type Timer } from '../../shared/clock.ts';
import type { OutputStream } from './exec/launcher.ts';
import { type OutputChunk, OutputRing, trimPartialCharacter } from './output-ring.ts';

/** How much output stays with the result: the last bytes of stdout and stderr together. */
export const OUTPUT_BYTES = 64 << 10;

/** Upper bounds for the memory of an output's own objects, and of its store. */
const OBJECT_BYTES = 768;
const STORE_BYTES = 1536;
const LINE_FEED = 0x0a;
/** Short output stays in memory for this long, so that quick attempts do not touch the disk. */
const PERSIST_DELAY_MS = 500;

type OutputFields = EncodedOutput &
  Pick<AttemptResult, 'outputOffset' | 'outputTruncated' | 'stdoutMasked' | 'outputHasGap'>;

/** Stores the output of an attempt, beyond what fits in memory. It may drop the oldest bytes. */
export interface OutputStore {
  /** The position after the last byte. */
  readonly total: number;
  /** Copies the chunk, all of whose lines have this time. Never throws. */
  append(stream: OutputStream, chunk: Uint8Array, time: WallTime | null): void;
  /** The position of the first line from `since` on, or null if it is unknown. Never rejects. */
  findSince(since: WallTime): Promise<number | null>;
  /** Reads at most `maxBytes` (or PAGE_BYTES) from this position, or from the next one that it has. */
  read(from: number, maxBytes?: number): Promise<OutputChunk>;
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

/** Receives the output of an attempt as it arrives, after its secrets were masked. */
export interface OutputCopy {
  /** The chunk is valid only during the call. */
  write(stream: OutputStream, chunk: Uint8Array, time: WallTime): void;
  end(): void;
}

/** Rewrites a stream. `end` returns the bytes that `write` has held back. */
interface StreamFilter {
  readonly hasMasked: boolean;
  write(chunk: Uint8Array): Uint8Array;
  end(): Uint8Array;
}

/**
 * The output of one attempt. Its executor writes each chunk here (ExecutorHooks.output), and takes
 * the last part for the result. Meanwhile the output can be read from any position. A reader that
 * is too slow misses a part, but never slows down the attempt.
 */
export class AttemptOutput {
  #ring = new OutputRing(OUTPUT_BYTES);
  #assignment: Assignment | null;
  readonly #storeFactory: OutputStoreFactory | null;
  #store: OutputStore | null = null;
  #persistTimer: Timer | undefined;
  /** PERF: created with the first reader that waits. */
  #readers: Set<() => void> | null = null;
  #finished = false;
  /** One filter of `#mask` for each stream. Both fields are null if there is nothing to mask. */
  #filters: Readonly<Record<OutputStream, StreamFilter>> | null = null;
  #mask: { stream(): StreamFilter } | null = null;
  /** Whether the output begins with bytes that an earlier process of the worker has masked. */
  #isResumed = false;
  #hasGap = false;
  /** For each stream, the bytes that the next writes will repeat. */
  #repeated: Map<OutputStream, Uint8Array> | null = null;
  readonly #clock: Clock | null;
  #copy: OutputCopy | null = null;
  /** Whether the last line of each stream still lacks its line feed. */
  #isInStdoutLine = false;
  #isInStderrLine = false;

  /**
   * Without a store factory only the last part of the output is kept. Without a clock, no times are
   * recorded.
   */
  constructor(
    assignment: Assignment | null = null,
    storeFactory: OutputStoreFactory | null = null,
    clock: Clock | null = null,
  ) {
    this.#clock = clock;
    this.#assignment = assignment;
    this.#storeFactory = storeFactory;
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
   * Continues the log that an earlier process of the worker has stored. Resolves with that log,
   * or with null if there is none or this process has written already. Never rejects.
   */
  async resumeStored(): Promise<ReopenedStore | null> {
    if (this.#assignment === null || this.total > 0) return null;
    const reopened = this.#storeFactory?.reopen(this.#assignment) ?? null;
    if (reopened === null) return null;

    const { store } = reopened;
    const { total } = store;
    this.#store = store;
    this.#ring.skipTo(total);
    this.#isResumed = total > 0;

    const parts = await readEnd(store);
    const from = total - parts.reduce((sum, { bytes }) => sum + bytes.length, 0);
    const isUnchangedMeanwhile = this.total === total && !this.#finished;
    if (isUnchangedMeanwhile) {
      // The attempt's result has the end of the output, no matter which process has stored it.
      this.#ring = new OutputRing(OUTPUT_BYTES);
      this.#ring.skipTo(from);
      for (const { stream, bytes, time } of parts) {
        this.#ring.write(stream, bytes, time);
        this.#noteLineEnd(stream, bytes);
      }
    }

    return reopened;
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
    this.#filters = { stdout: mask.stream(), stderr: mask.stream() };
  }

  /** A part of what the program wrote may be missing or repeated. */
  noteGap(): void {
    this.#hasGap = true;
  }

  /** From now on, the output is also given to `copy`. */
  copyTo(copy: OutputCopy): void {
    this.#copy = copy;
  }

  /** Copies the chunk. `writtenAt` is for output that is read late, from the log of an engine. */
  write(stream: OutputStream, chunk: Uint8Array, writtenAt?: WallTime): void {
    const masked = this.#filters === null ? chunk : this.#filters[stream].write(chunk);
    this.#append(stream, this.#dropRepeated(stream, masked), writtenAt);
  }

  /** Writes the bytes that were held back as a possible prefix of a secret. */
  #flush(): void {
    if (this.#filters !== null) {
      for (const stream of ['stdout', 'stderr'] as const)
        this.#append(stream, this.#filters[stream].end());
    }
  }

  #append(stream: OutputStream, chunk: Uint8Array, writtenAt?: WallTime): void {
    if (chunk.length === 0 || this.#finished) return;

    if (this.#store === null) this.#openStoreNowOrLater(chunk.length);

    const time = this.#clock === null ? null : Math.floor(writtenAt ?? this.#clock.wallMs());
    if (time !== null) this.#copy?.write(stream, chunk, time);

    const isInLine = stream === 'stdout' ? this.#isInStdoutLine : this.#isInStderrLine;
    const { lastTime } = this.#ring;
    if (isInLine && time !== lastTime) {
      // The new time begins with the next line, so that `since` never cuts a line in two.
      const lineFeedIndex = chunk.indexOf(LINE_FEED);
      const lineEnd = lineFeedIndex < 0 ? chunk.length : lineFeedIndex + 1;
      this.#keep(stream, chunk.subarray(0, lineEnd), lastTime);
      this.#keep(stream, chunk.subarray(lineEnd), time);
    } else {
      this.#keep(stream, chunk, time);
    }

    this.#noteLineEnd(stream, chunk);
    this.#wakeReaders();
  }

  #openStoreNowOrLater(incomingBytes: number): void {
    const isRetained = (this.#assignment?.logRetention ?? 0) > 0;
    if (isRetained || !this.#ring.canHold(incomingBytes)) {
      this.#openStore();
      return;
    }
    this.#persistTimer ??= this.#storeFactory?.clock.after(PERSIST_DELAY_MS, () => this.persist());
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
    if (this.#store !== null || this.#storeFactory === null || this.#assignment === null) return;
    const soFar = this.#ring.slice(this.#ring.begin, this.#ring.total);
    const store = this.#storeFactory.open(this.#assignment);
    for (const { stream, bytes, time } of splitOutput(soFar.bytes, soFar.segments, soFar.marks))
      store.append(stream, bytes, time);
    this.#store = store;
  }

  /** The output for the result of the attempt. */
  result(): OutputFields {
    this.#flush();
    const { from, bytes, segments, marks } = this.#ring.output();
    return {
      ...encodeOutput(bytes, segments, marks),
      outputOffset: from,
      outputTruncated: from > 0,
      // Nothing records whether an earlier process has replaced a secret, so assume that it has.
      stdoutMasked: this.#filters !== null && (this.#filters.stdout.hasMasked || this.#isResumed),
      outputHasGap: this.#hasGap,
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
    this.#wakeReaders();

    // The output outlives its attempt, and must not keep the input and secrets in memory. The timer
    // is dropped too, because it holds the asynchronous context of the handler that started it.
    this.#assignment = null;
    this.#mask = null;
    this.#filters = null;
    this.#readers = null;
    this.#copy = null;
    this.#persistTimer = undefined;
  }

  /**
   * Reads from a position (from the end if negative), but not before the first line that arrived at
   * `since` or later. Waits up to `waitMs` for new output. `maxBytes` asks for a large page.
   */
  async read(
    from: number,
    waitMs: number,
    clock: Clock,
    since?: WallTime,
    maxBytes?: number,
  ): Promise<NonNullable<LogResponse>> {
    const isAtEnd = Math.max(from, 0) >= this.total;
    if (waitMs > 0 && isAtEnd && !this.#finished) await this.#waitForOutput(waitMs, clock);

    const sinceOffset = since === undefined ? null : await this.#findSince(since);
    // Persist the output, so that what a reader has seen survives a restart of the worker.
    this.persist();

    const position = from < 0 ? this.total + from : from;
    const chunk = await this.#readChunk(Math.max(sinceOffset ?? 0, position), maxBytes);
    return toLogResponse(chunk, (to) => this.#finished && to >= this.total, sinceOffset);
  }

  async #findSince(since: WallTime): Promise<number | null> {
    return this.#ring.findSince(since) ?? this.#store?.findSince(since) ?? null;
  }

  async #readChunk(from: number, maxBytes: number | undefined): Promise<OutputChunk> {
    const ring = this.#ring;
    const store = this.#store;
    const isOnlyInStore = from < ring.begin && store !== null && from < store.total;
    if (isOnlyInStore) {
      const chunk = await store.read(from, maxBytes).catch(() => null);
      const hasOlderBytes = chunk !== null && chunk.from < ring.begin && chunk.bytes.length > 0;
      if (hasOlderBytes) return chunk;
    }
    return from < ring.begin
      ? ring.output()
      : ring.slice(Math.min(from, ring.total), Math.min(from + PAGE_BYTES, ring.total));
  }

  #waitForOutput(waitMs: number, clock: Clock): Promise<void> {
    this.#readers ??= new Set();
    return pause(clock, waitMs, undefined, this.#readers);
  }

  #wakeReaders(): void {
    if (this.#readers !== null) {
      for (const done of [...this.#readers]) done();
    }
  }
}

/** Reads up to the last OUTPUT_BYTES of a store. Returns nothing if its very end cannot be read. */
async function readEnd(store: OutputStore): Promise<OutputPiece<Buffer>[]> {
  const { total } = store;
  let parts: OutputPiece<Buffer>[] = [];
  for (let position = Math.max(0, total - OUTPUT_BYTES); position < total;) {
    const chunk = await store.read(position).catch(() => null);
    if (chunk === null || chunk.bytes.length === 0) return [];
    const added = [...splitOutput(chunk.bytes, chunk.segments, chunk.marks)].map(
      ({ stream, bytes, time }) => ({ stream, bytes: Buffer.from(bytes), time }),
    );
    const followsGap = chunk.from !== position;
    parts = followsGap ? added : [...parts, ...added];
    position = chunk.from + chunk.bytes.length;
  }
  return parts;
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
  // Only a request with `maxBytes` can lead to such a large chunk.
  const encode = whole.bytes.length > PAGE_BYTES ? toRawOutput : encodeOutput;
  return {
    ...encode(whole.bytes, whole.segments, whole.marks),
    ...(sinceOffset !== null && { sinceOffset }),
    from: whole.from,
    to,
    finished: isComplete(to),
  };
}

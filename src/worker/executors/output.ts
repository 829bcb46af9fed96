import { turnsBetween, type Written, writtenOf } from '../../client/output.js';
import type { Clock } from '../../clock.js';
import type { AttemptResult } from '../../model/model.js';
import type { LogAnswer } from '../../protocol/log-schemas.js';
import type { Assignment } from '../../protocol/worker-schemas.js';
import type { Mask, MaskedStream } from '../task/mask.js';
import type { OutputStream } from './exec/launcher.js';

/** How much output stays with the result: the last bytes of stdout and stderr together. */
export const OUTPUT_BYTES = 64 << 10;
/**
 * How many switches between the streams are kept. A program that switches more often loses its
 * oldest output earlier.
 */
export const CHANGES_MAX = 4096;

const FIRST_BYTES = 1024;

/** A part of what a program wrote, in the order in which it was read. */
export interface Output {
  /** The position of the first byte in the whole output. */
  readonly from: number;
  readonly bytes: Buffer;
  /**
   * The lengths in bytes of alternating parts: stdout, stderr, stdout... The first can be 0. Their
   * sum is the length of `bytes`.
   */
  readonly turns: readonly number[];
}

/**
 * A ring buffer with the last `capacity` bytes of the output. Most programs write little, so it
 * grows on demand.
 */
export class OutputRing {
  #capacity: number;
  #ring: Buffer | null = null;
  #written = 0;
  /** The lengths of the parts, as in `Output`, from the oldest one that is kept. */
  #turns: number[] = [0];
  /** The number of bytes before the first part in `turns`. */
  #forgotten = 0;

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  /** The number of bytes that were written. */
  get total(): number {
    return this.#written;
  }

  /** The position of the oldest byte that is kept. */
  get begin(): number {
    return Math.max(this.#forgotten, this.#written - this.#capacity);
  }

  write(stream: OutputStream, chunk: Uint8Array): void {
    if (chunk.length === 0) return;
    this.#ring = this.#grown(Math.min(this.#capacity, this.#written + chunk.length));
    this.#written += chunk.length;
    const tail =
      chunk.length > this.#capacity ? chunk.subarray(chunk.length - this.#capacity) : chunk;
    // The byte at position N is stored at N modulo the capacity.
    const at = (this.#written - tail.length) % this.#capacity;
    const first = Math.min(tail.length, this.#capacity - at);
    this.#ring.set(tail.subarray(0, first), at);
    if (first < tail.length) this.#ring.set(tail.subarray(first), 0);
    const odd = this.#turns.length % 2 === 0;
    if (odd !== (stream === 'stderr')) this.#turns.push(0);
    (this.#turns[this.#turns.length - 1] as number) += chunk.length;
    if (this.#turns.length > 2 * CHANGES_MAX) this.#forget();
  }

  /**
   * PERF: most programs write a line or two. Nothing has wrapped around before the ring is full, so
   * each byte keeps its index.
   */
  #grown(bytes: number): Buffer {
    const ring = this.#ring;
    if (ring !== null && ring.length >= bytes) return ring;
    const larger = Buffer.allocUnsafe(Math.min(this.#capacity, Math.max(FIRST_BYTES, 2 * bytes)));
    ring?.copy(larger);
    return larger;
  }

  /**
   * Returns all output that is kept. If the beginning was cut within a character (UTF-8), it starts
   * with the next character.
   */
  output(): Output {
    if (this.#turns.length > CHANGES_MAX) this.#forget();
    const whole = this.slice(this.begin, this.#written);
    if (whole.from === 0) return whole;
    let cut = 0;
    // At most three continuation bytes (10xxxxxx) belong to a character whose start is gone.
    while (cut < 3 && cut < whole.bytes.length && ((whole.bytes[cut] as number) & 0xc0) === 0x80)
      cut++;
    return cut === 0 ? whole : this.slice(whole.from + cut, this.#written);
  }

  /** Returns a copy of the bytes at these positions: begin <= from <= to <= total. */
  slice(from: number, to: number): Output {
    const ring = this.#ring;
    const capacity = this.#capacity;
    if (ring === null || from === to) return { from, bytes: Buffer.alloc(0), turns: [] };
    const [start, end] = [from % capacity, ((to - 1) % capacity) + 1];
    const bytes =
      start < end
        ? Buffer.from(ring.subarray(start, end))
        : Buffer.concat([ring.subarray(start), ring.subarray(0, end)]);
    return {
      from,
      bytes,
      turns: turnsBetween(this.#turns, from - this.#forgotten, to - this.#forgotten),
    };
  }

  /** Whether the ring can take `length` more bytes and still hold the whole output. */
  holds(length: number): boolean {
    return this.#written + length <= this.#capacity && this.#turns.length < 2 * CHANGES_MAX;
  }

  /** Frees unused memory. Nothing can be written after this. */
  shrink(): void {
    const { from, bytes } = this.slice(this.begin, this.#written);
    if (this.#ring === null || bytes.length === this.#capacity) return;
    this.#capacity = Math.max(1, bytes.length);
    const at = from % this.#capacity;
    this.#ring = Buffer.concat([
      bytes.subarray(this.#capacity - at),
      bytes.subarray(0, this.#capacity - at),
    ]);
  }

  /** Drops the oldest parts: an even number of them, so that the first one is still of stdout. */
  #forget(): void {
    const surplus = this.#turns.length - CHANGES_MAX;
    for (const length of this.#turns.splice(0, surplus + (surplus % 2))) this.#forgotten += length;
  }
}

type OutputFields = Written & Pick<AttemptResult, 'outputFrom' | 'outputTruncated'>;

/**
 * Stores the output of one attempt from its first byte up to `total`, which is more than memory
 * holds.
 */
export interface OutputStore {
  readonly total: number;
  /**
   * Copies the chunk. When the store is full, this chunk and all later ones are dropped. Never
   * throws.
   */
  append(stream: OutputStream, chunk: Uint8Array): void;
  /** Reads at most `PAGE_BYTES` from this position. Rejects if they have been removed. */
  read(from: number): Promise<Output>;
  end(): void;
}
/** Creates the stores. */
export interface OutputShelf {
  open(assignment: Assignment): OutputStore;
}

/** The largest piece of a log that one read returns. */
export const PAGE_BYTES = 64 << 10;

/**
 * The output of one attempt. Its executor writes each chunk here (ExecutorHooks.output), and takes
 * the last part for the result. Meanwhile the output can be read from any position. A reader that
 * is too slow misses a part, but never slows down the attempt.
 */
export class AttemptOutput {
  readonly #ring = new OutputRing(OUTPUT_BYTES);
  readonly #assignment: Assignment | null;
  readonly #shelf: OutputShelf | null;
  #store: OutputStore | null = null;
  /** PERF: created with the first reader that waits. */
  #readers: Set<() => void> | null = null;
  #over = false;
  #masked: Readonly<Record<OutputStream, MaskedStream>> | null = null;

  /** Without a shelf only the last part of the output is kept. */
  constructor(assignment: Assignment | null = null, shelf: OutputShelf | null = null) {
    this.#assignment = assignment;
    this.#shelf = shelf;
  }

  /** The number of bytes that were written. */
  get total(): number {
    return this.#ring.total;
  }

  /** The number of bytes in memory. */
  get keptBytes(): number {
    return this.#ring.total - this.#ring.begin;
  }

  /** From now on, secrets in the output are replaced. */
  mask(mask: Mask): void {
    if (!mask.isEmpty) this.#masked = { stdout: mask.stream(), stderr: mask.stream() };
  }

  /** Copies the chunk. */
  write(stream: OutputStream, chunk: Uint8Array): void {
    this.#keep(stream, this.#masked === null ? chunk : this.#masked[stream].write(chunk));
  }

  /**
   * Writes the bytes that were held back because they could have been the beginning of a secret.
   */
  #flush(): void {
    if (this.#masked !== null)
      for (const stream of ['stdout', 'stderr'] as const)
        this.#keep(stream, this.#masked[stream].end());
  }

  #keep(stream: OutputStream, chunk: Uint8Array): void {
    if (chunk.length === 0 || this.#over) return;
    const assignment = this.#assignment;
    const shelf = this.#shelf;
    const ring = this.#ring;
    if (
      this.#store === null &&
      shelf !== null &&
      assignment !== null &&
      (assignment.keepLog > 0 || !ring.holds(chunk.length))
    )
      this.#store = withOutputSoFar(shelf.open(assignment), ring.slice(ring.begin, ring.total));
    this.#store?.append(stream, chunk);
    ring.write(stream, chunk);
    this.#wake();
  }

  /** The output for the result of the attempt. */
  result(): OutputFields {
    this.#flush();
    const { from, bytes, turns } = this.#ring.output();
    return { ...writtenOf(bytes, turns), outputFrom: from, outputTruncated: from > 0 };
  }

  /** The attempt has ended. Later writes are ignored. */
  end(): void {
    this.#flush();
    this.#over = true;
    this.#ring.shrink();
    this.#store?.end();
    this.#wake();
  }

  /**
   * Returns the next piece from this position. A negative position counts from the end. Waits up to
   * `waitMs` for output if there is none yet.
   */
  async read(from: number, waitMs: number, clock: Clock): Promise<NonNullable<LogAnswer>> {
    if (waitMs > 0 && Math.max(from, 0) >= this.total && !this.#over)
      await this.#news(waitMs, clock);
    return answerOf(
      await this.#piece(from < 0 ? Math.max(0, this.total + from) : from),
      (to) => this.#over && to >= this.total,
    );
  }

  async #piece(from: number): Promise<Output> {
    const ring = this.#ring;
    const store = this.#store;
    if (from < ring.begin && store !== null && from < store.total) {
      try {
        return await store.read(from);
      } catch {
        // The stored log was removed meanwhile.
      }
    }
    return from < ring.begin
      ? ring.output()
      : ring.slice(Math.min(from, ring.total), Math.min(from + PAGE_BYTES, ring.total));
  }

  #news(waitMs: number, clock: Clock): Promise<void> {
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

/** Copies the output so far into a new store. */
function withOutputSoFar(store: OutputStore, { bytes, turns }: Output): OutputStore {
  let at = 0;
  for (const [turn, length] of turns.entries()) {
    store.append(turn % 2 === 0 ? 'stdout' : 'stderr', bytes.subarray(at, at + length));
    at += length;
  }
  return store;
}

/** `isOver` returns whether the output is complete and ends at this position. */
export function answerOf(piece: Output, isOver: (to: number) => boolean): NonNullable<LogAnswer> {
  const end = piece.from + piece.bytes.length;
  const whole = isOver(end) ? piece : withoutBrokenEnd(piece);
  const to = whole.from + whole.bytes.length;
  return { ...writtenOf(whole.bytes, whole.turns), from: whole.from, to, over: isOver(to) };
}

/** Cuts off an incomplete character (UTF-8) at the end. The next piece has all of it. */
function withoutBrokenEnd(piece: Output): Output {
  const { from, bytes, turns } = piece;
  let lead = bytes.length - 1;
  while (lead > bytes.length - 4 && lead > 0 && ((bytes[lead] as number) & 0xc0) === 0x80) lead--;
  const first = bytes[lead] ?? 0;
  const length = first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : first >= 0xc0 ? 2 : 1;
  const surplus = bytes.length - lead;
  const last = turns.at(-1) ?? 0;
  if (lead <= 0 || surplus >= length || last < surplus) return piece;
  return { from, bytes: bytes.subarray(0, lead), turns: [...turns.slice(0, -1), last - surplus] };
}

/*
 * The output of one attempt on disk. A log consists of *parts*, and each part has three files: the
 * bytes of stdout and stderr in the order of their arrival, the offsets of the *switches* between
 * those two streams, and *marks* that say at which time an offset was written. The last two files
 * have sorted entries of a fixed size, so a reader finds its place by binary search.
 */

import { closeSync, fstatSync, openSync, readSync, rmSync, statSync, writeSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { MAX_TIME_MARKS, sliceMarks, type TimeMark } from '../../model/tasks/output-times.ts';
import type { WallTime } from '../../model/time.ts';
import { countLeadingIndexes } from '../../model/util/binary-search.ts';
import { PAGE_BYTES } from '../../protocol/log-frames.ts';
import type { OutputStream } from '../executors/exec/launcher.ts';
import type { OutputStore } from '../executors/output.ts';
import type { OutputChunk } from '../executors/output-ring.ts';

/** The most switches between the streams in one chunk that is read. */
const MAX_SWITCHES = 4096;
const SWITCH_BYTES = 8;
const MARK_BYTES = 16;
/** The unit in which common file systems give space to a file. */
const BLOCK_BYTES = 4096;

export const roundToBlocks = (bytes: number): number =>
  Math.ceil(bytes / BLOCK_BYTES) * BLOCK_BYTES;

/** The output as it was written, so that people can read the file. */
const dataPath = (path: string): string => `${path}.log`;
/** The offsets (8 bytes, big-endian) at which the output switches streams, starting from stdout. */
const switchesPath = (path: string): string => `${path}.segments`;
/** When its lines arrived: an offset and a time for each mark, as big-endian doubles. */
const marksPath = (path: string): string => `${path}.times`;

/** A stretch of a log, in three files. */
interface LogPart {
  /** The position of its first byte in the whole output. */
  readonly from: number;
  length: number;
  /** The disk space of its files. */
  bytes: number;
}

/** What a log needs from its store (log-store.ts). */
export interface LogSpace {
  /** A new part is begun once the last one is this long. */
  readonly maxPartBytes: number;
  /** Makes room for that many bytes, perhaps by dropping parts of this log, or returns false. */
  reserve(bytes: number): boolean;
  onError(action: 'written' | 'deleted', error: Error): void;
}

/**
 * One attempt's log. It is stored in parts, so that the oldest can be dropped. Writes are
 * synchronous, so a slow disk cannot fill memory.
 */
export class StoredLog implements OutputStore {
  /** The length of the whole output, including what was dropped or found no room. */
  total = 0;
  /** The disk space of all parts. */
  bytes = 0;
  readonly #path: string;
  readonly #space: LogSpace;
  /** Oldest first. */
  readonly #parts: LogPart[] = [];
  /** The files of the last part. If null, the next write begins a new part. */
  #files: { readonly data: number; readonly switches: number; readonly marks: number } | null =
    null;
  /** The stream of the last write to the last part. */
  #stream: OutputStream = 'stdout';
  /** The time of the last mark in the last part. */
  #time: WallTime | null = null;
  #hasFailed = false;

  constructor(path: string, space: LogSpace) {
    this.#path = path;
    this.#space = space;
  }

  /** Adds a part whose files exist, after the parts before it. Returns its disk space. */
  addPart(from: number, length: number): number {
    let bytes = length;
    for (const toPath of [switchesPath, marksPath])
      bytes += statSync(toPath(this.#pathOf({ from })), { throwIfNoEntry: false })?.size ?? 0;
    this.#parts.push({ from, length, bytes });
    this.total = from + length;
    this.bytes += bytes;
    return bytes;
  }

  /** Rounds the size of a finished log up to a whole disk block, and returns the added bytes. */
  roundUp(): number {
    const part = this.#parts.at(-1);
    if (part === undefined) return 0;
    const rest = roundToBlocks(part.bytes) - part.bytes;
    part.bytes += rest;
    this.bytes += rest;
    return rest;
  }

  append(stream: OutputStream, chunk: Uint8Array, time: WallTime | null = null): void {
    if (chunk.length === 0 || this.#hasFailed) return;
    if ((this.#parts.at(-1)?.length ?? 0) >= this.#space.maxPartBytes) this.end();
    // Reserve room for a switch, needed or not. A chunk without room leaves a gap between two
    // parts.
    const bytes = chunk.length + SWITCH_BYTES + (time === this.#time ? 0 : MARK_BYTES);
    if (this.#space.reserve(bytes)) this.#write(stream, chunk, time, bytes);
    else this.end();
    this.total += chunk.length;
  }

  #write(stream: OutputStream, chunk: Uint8Array, time: WallTime | null, bytes: number): void {
    if (this.#files === null) {
      this.#parts.push({ from: this.total, length: 0, bytes: 0 });
      this.#stream = 'stdout';
    }
    const part = this.#parts.at(-1) as LogPart;
    part.bytes += bytes;
    this.bytes += bytes;

    try {
      // Only the user of the worker may read the output of programs.
      this.#files ??= {
        data: openSync(dataPath(this.#pathOf(part)), 'w', 0o600),
        switches: openSync(switchesPath(this.#pathOf(part)), 'w', 0o600),
        marks: openSync(marksPath(this.#pathOf(part)), 'w', 0o600),
      };

      if (time !== null && time !== this.#time) {
        const mark = Buffer.allocUnsafe(MARK_BYTES);
        mark.writeDoubleBE(part.length, 0);
        mark.writeDoubleBE(time, MARK_BYTES / 2);
        writeAll(this.#files.marks, mark);
        this.#time = time;
      }
      if (stream !== this.#stream) {
        const position = Buffer.alloc(SWITCH_BYTES);
        position.writeBigUInt64BE(BigInt(part.length));
        writeAll(this.#files.switches, position);
        this.#stream = stream;
      }

      writeAll(this.#files.data, chunk);
      part.length += chunk.length;
    } catch (error) {
      this.#hasFailed = true;
      this.#space.onError('written', error as Error);
    }
  }

  /** Deletes the oldest part, and returns its disk space; or 0 if there is none. */
  dropOldest(): number {
    const part = this.#parts.shift();
    if (part === undefined) return 0;
    if (this.#parts.length === 0) this.end();
    this.bytes -= part.bytes;

    // Delete the data file last. If this process crashes in between, the next process needs that
    // file in order to find the part.
    try {
      for (const toPath of [marksPath, switchesPath, dataPath])
        rmSync(toPath(this.#pathOf(part)), { force: true });
    } catch (error) {
      this.#space.onError('deleted', error as Error);
    }
    return part.bytes;
  }

  remove(): void {
    while (this.#parts.length > 0) this.dropOldest();
  }

  /**
   * Reads from `position`, or from the next byte that is kept. A negative one counts from the end.
   */
  async read(position: number, maxBytes = PAGE_BYTES): Promise<OutputChunk> {
    const from = position < 0 ? Math.max(0, this.total + position) : position;
    const part = this.#parts.find((candidate) => from < candidate.from + candidate.length);
    if (part === undefined)
      return { from: this.total, bytes: Buffer.alloc(0), segments: [], marks: [] };

    const begin = Math.max(0, from - part.from);
    const end = Math.min(part.length, begin + maxBytes);
    try {
      const chunk = await readPart(this.#pathOf(part), begin, end);
      return { ...chunk, from: part.from + chunk.from };
    } catch (error) {
      if (this.#parts.includes(part)) throw error;
      // The part was dropped meanwhile.
      return this.read(from, maxBytes);
    }
  }

  /**
   * The position of the first line from `since` on, or null if no stored line is older than that.
   */
  async findSince(since: WallTime): Promise<number | null> {
    for (const { from, length } of this.#parts.toReversed()) {
      const offset = withMarks(this.#pathOf({ from }), (file) => {
        const older = countMarks(file, ({ time }) => time < since);
        if (older === 0) return null;
        const [first] = readMarks(file, older, 1);
        return Math.min(length, first?.offset ?? length);
      });
      if (offset !== null) return from + offset;
    }
    return null;
  }

  /** Closes the files of the last part. The log may go on: another write would begin a new part. */
  end(): void {
    const files = this.#files;
    this.#files = null;
    this.#time = null;
    if (files !== null) {
      for (const file of Object.values(files)) closeSync(file);
    }
  }

  #pathOf({ from }: Pick<LogPart, 'from'>): string {
    return from === 0 ? this.#path : `${this.#path}@${from}`;
  }
}

function writeAll(file: number, bytes: Uint8Array): void {
  for (let offset = 0; offset < bytes.length;) offset += writeSync(file, bytes, offset);
}

/** Reads a part from `begin` up to at most `end`. Positions count from the part's beginning. */
async function readPart(path: string, begin: number, end: number): Promise<OutputChunk> {
  const switches = withFile(switchesPath(path), (file) => readSwitches(file, begin));
  const marks = withMarks(path, (file) => readMarksBetween(file, begin, end)) ?? [];

  // The chunk must end where the switches or the marks that were read run out.
  const cut = Math.min(
    switches.next[MAX_SWITCHES - 1] ?? end,
    marks[MAX_TIME_MARKS - 1]?.offset ?? end,
  );
  const bytes = Buffer.alloc(Math.min(end, cut) - begin);
  const data = await open(dataPath(path));
  const { bytesRead } = await data.read(bytes, 0, bytes.length, begin).finally(() => data.close());

  return {
    from: begin,
    bytes: bytes.subarray(0, bytesRead),
    segments: toSegments(begin, begin + bytesRead, switches),
    marks: sliceMarks(marks, begin, begin + bytesRead),
  };
}

/**
 * PERF: the switches and marks are read synchronously. A page needs some dozen tiny reads of them,
 * and a trip through the thread pool takes far longer than such a read.
 */
function withFile<Value>(path: string, use: (file: number) => Value): Value {
  const file = openSync(path, 'r');
  try {
    return use(file);
  } finally {
    closeSync(file);
  }
}

/** Returns null if the part has no times, or if they cannot be read. */
function withMarks<Value>(path: string, use: (file: number) => Value): Value | null {
  try {
    return withFile(marksPath(path), use);
  } catch {
    return null;
  }
}

/** The number of marks at the beginning of the file for which `isBefore` is true. */
function countMarks(file: number, isBefore: (mark: TimeMark) => boolean): number {
  return countLeadingIndexes(countEntries(file, MARK_BYTES), (index) => {
    const [mark] = readMarks(file, index, 1);
    return mark !== undefined && isBefore(mark);
  });
}

const countEntries = (file: number, entryBytes: number): number =>
  Math.floor(fstatSync(file).size / entryBytes);

/** The first MAX_TIME_MARKS of the marks that apply to the bytes between two positions. */
function readMarksBetween(file: number, begin: number, end: number): TimeMark[] {
  const first = Math.max(0, countMarks(file, ({ offset }) => offset <= begin) - 1);
  const count = countMarks(file, ({ offset }) => offset < end) - first;
  return readMarks(file, first, Math.min(count, MAX_TIME_MARKS));
}

function readMarks(file: number, index: number, count: number): TimeMark[] {
  const buffer = Buffer.alloc(count * MARK_BYTES);
  const bytesRead = readSync(file, buffer, 0, buffer.length, index * MARK_BYTES);
  return Array.from({ length: Math.floor(bytesRead / MARK_BYTES) }, (_, at) => ({
    offset: buffer.readDoubleBE(at * MARK_BYTES),
    time: buffer.readDoubleBE(at * MARK_BYTES + MARK_BYTES / 2),
  }));
}

interface Switches {
  /** The number of switches at or before the position. If odd, stderr follows. */
  readonly before: number;
  /** The positions of the next switches. */
  readonly next: readonly number[];
}

function readSwitches(file: number, position: number): Switches {
  const before = countLeadingIndexes(countEntries(file, SWITCH_BYTES), (index) => {
    const [offset = 0] = readPositions(file, index, 1);
    return offset <= position;
  });
  return { before, next: readPositions(file, before, MAX_SWITCHES) };
}

function readPositions(file: number, index: number, count: number): number[] {
  const buffer = Buffer.alloc(count * SWITCH_BYTES);
  const bytesRead = readSync(file, buffer, 0, buffer.length, index * SWITCH_BYTES);
  return Array.from({ length: Math.floor(bytesRead / SWITCH_BYTES) }, (_, offset) =>
    Number(buffer.readBigUInt64BE(offset * SWITCH_BYTES)),
  );
}

/**
 * Returns the lengths of the alternating stretches of stdout and stderr between two positions. The
 * list begins with stdout, so its first length is 0 if the range begins with stderr.
 */
function toSegments(from: number, to: number, { before, next }: Switches): number[] {
  if (from === to) return [];
  const segments = before % 2 === 0 ? [] : [0];
  let offset = from;
  for (const position of next) {
    if (position >= to) break;
    segments.push(position - offset);
    offset = position;
  }
  segments.push(to - offset);
  return segments;
}

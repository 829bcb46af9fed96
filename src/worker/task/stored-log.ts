import { closeSync, openSync, statSync, writeSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import type { WallTime } from '../../model/time.js';
import type { OutputStream } from '../executors/exec/launcher.js';
import { type OutputChunk, type OutputStore, PAGE_BYTES } from '../executors/output.js';

/** The most switches between the streams in one chunk that is read. */
const MAX_SWITCHES = 4096;
const POSITION_BYTES = 8;
/** Marks truncation for people who read the file. API readers see the gap in the positions. */
const CUT_NOTICE = Buffer.from('\n[quorate: output is missing here: no space for this log]\n');

/** The output as it was written, so that people can read the file. */
export const dataPath = (path: string): string => `${path}.log`;
/** The offsets (8 bytes, big-endian) at which the output switches streams, starting from stdout. */
export const segmentsPath = (path: string): string => `${path}.segments`;

/** One attempt's log in two files. Writes are synchronous, so a slow disk cannot fill memory. */
export class StoredLog implements OutputStore {
  total = 0;
  readonly #path: string;
  readonly #mayGrow: (bytes: number) => boolean;
  readonly #onError: (error: Error) => void;
  #files: { readonly data: number; readonly segments: number } | null = null;
  #stream: OutputStream = 'stdout';
  #full = false;

  /** `mayGrow` reserves space, or returns false. `onError` is called once if a write fails. */
  constructor(path: string, mayGrow: (bytes: number) => boolean, onError: (error: Error) => void) {
    this.#path = path;
    this.#mayGrow = mayGrow;
    this.#onError = onError;
  }

  /** Continues existing files, and returns the time of their last write. Throws without them. */
  resume(): WallTime {
    const { size, mtimeMs } = statSync(dataPath(this.#path));
    const switches = statSync(segmentsPath(this.#path)).size / POSITION_BYTES;
    this.total = size;
    this.#stream = size === 0 || switches % 2 === 0 ? 'stdout' : 'stderr';
    return mtimeMs;
  }

  append(stream: OutputStream, chunk: Uint8Array): void {
    if (chunk.length === 0 || this.#full) return;
    if (this.#mayGrow(chunk.length + POSITION_BYTES)) {
      this.#write(stream, chunk);
      if (!this.#full) this.total += chunk.length;
      return;
    }
    this.#full = true;
    if (this.total > 0) this.#write('stderr', CUT_NOTICE);
  }

  #write(stream: OutputStream, chunk: Uint8Array): void {
    try {
      this.#files ??= {
        data: this.#open(dataPath(this.#path)),
        segments: this.#open(segmentsPath(this.#path)),
      };
      if (stream !== this.#stream) {
        const position = Buffer.alloc(POSITION_BYTES);
        position.writeBigUInt64BE(BigInt(this.total));
        writeAll(this.#files.segments, position);
        this.#stream = stream;
      }
      writeAll(this.#files.data, chunk);
    } catch (error) {
      this.#full = true;
      this.#onError(error as Error);
    }
  }

  read(from: number): Promise<OutputChunk> {
    return readStored(this.#path, from, this.total);
  }

  end(): void {
    const files = this.#files;
    this.#files = null;
    this.#full = true;
    if (files !== null) for (const file of [files.data, files.segments]) closeSync(file);
  }

  /** Only the user of the worker may read the output of programs. */
  #open(path: string): number {
    return openSync(path, this.total === 0 ? 'w' : 'a', 0o600);
  }
}

function writeAll(file: number, bytes: Uint8Array): void {
  for (let offset = 0; offset < bytes.length; ) offset += writeSync(file, bytes, offset);
}

/**
 * Reads at most PAGE_BYTES from this position, which counts from the end if it is negative. Works
 * while the log grows, and for logs of earlier processes. `size` is the length of the whole log.
 */
export async function readStored(
  path: string,
  from: number,
  maxSize = Number.POSITIVE_INFINITY,
): Promise<OutputChunk & { readonly size: number }> {
  const data = await open(dataPath(path));
  try {
    const segments = await open(segmentsPath(path));
    try {
      const size = Math.min(maxSize, (await data.stat()).size);
      const begin = from < 0 ? Math.max(0, size + from) : Math.min(from, size);
      const switches = await readSwitches(segments, begin);
      const cut = switches.next[MAX_SWITCHES - 1] ?? Number.POSITIVE_INFINITY;
      const bytes = Buffer.alloc(Math.min(size, begin + PAGE_BYTES, cut) - begin);
      const { bytesRead } = await data.read(bytes, 0, bytes.length, begin);
      return {
        from: begin,
        bytes: bytes.subarray(0, bytesRead),
        segments: toSegments(begin, begin + bytesRead, switches),
        size,
      };
    } finally {
      await segments.close();
    }
  } finally {
    await data.close();
  }
}

interface Switches {
  /** The number of switches at or before the position. If odd, stderr follows. */
  readonly before: number;
  /** The positions of the next switches. */
  readonly next: readonly number[];
}

async function readSwitches(file: FileHandle, position: number): Promise<Switches> {
  let [low, high] = [0, Math.floor((await file.stat()).size / POSITION_BYTES)];
  while (low < high) {
    const middle = (low + high) >> 1;
    const [offset = 0] = await readPositions(file, middle, 1);
    if (offset <= position) low = middle + 1;
    else high = middle;
  }
  return { before: low, next: await readPositions(file, low, MAX_SWITCHES) };
}

async function readPositions(file: FileHandle, index: number, count: number): Promise<number[]> {
  const buffer = Buffer.alloc(count * POSITION_BYTES);
  const { bytesRead } = await file.read(buffer, 0, buffer.length, index * POSITION_BYTES);
  return Array.from({ length: Math.floor(bytesRead / POSITION_BYTES) }, (_, offset) =>
    Number(buffer.readBigUInt64BE(offset * POSITION_BYTES)),
  );
}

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

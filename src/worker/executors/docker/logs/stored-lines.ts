/**
 * Finds out how much of the engine's log an earlier worker process has stored. The two logs may
 * interleave stdout and stderr differently, so each stream is compared by itself. Only a checksum
 * is kept, because a worker can adopt many containers at once.
 */
import { crc32 } from 'node:zlib';
import { splitOutput } from '../../../../model/tasks/output-times.ts';
import type { OutputStream } from '../../exec/launcher.ts';
import type { OutputStore } from '../../output.ts';
import { LINE_FEED } from './frames.ts';

/** One stream of the stored log. */
export class StoredLines {
  /** What follows the last line feed. The engine will log it again, with the rest of its line. */
  unfinished: Uint8Array[] = [];
  /** How many bytes of the engine's log have been compared with the finished lines. */
  loggedBytes = 0;
  readonly #stored = { length: 0, crc: 0 };
  readonly #logged = { length: 0, crc: 0 };

  addStored(bytes: Uint8Array): void {
    const end = bytes.lastIndexOf(LINE_FEED[0] as number) + 1;
    if (end > 0) {
      for (const part of [...this.unfinished, bytes.subarray(0, end)]) extend(this.#stored, part);
      this.unfinished = [];
    }
    this.unfinished.push(Buffer.from(bytes.subarray(end)));
  }

  /** Takes the next line of the engine's log. `mask` hides secrets as the stored log does. */
  addLogged(line: Buffer, mask: (line: Buffer) => Buffer): void {
    if (this.#logged.length >= this.#stored.length) return;
    extend(this.#logged, mask(line));
    this.loggedBytes += line.length;
  }

  /** Whether the engine's log begins with the stored lines. */
  get isMatch(): boolean {
    return this.#logged.length === this.#stored.length && this.#logged.crc === this.#stored.crc;
  }
}

function extend(sum: { length: number; crc: number }, bytes: Uint8Array): void {
  sum.length += bytes.length;
  sum.crc = crc32(bytes, sum.crc);
}

/** Returns null if a part of the stored log has been dropped, or cannot be read. */
export async function readStoredLines(
  store: OutputStore | undefined,
): Promise<Record<OutputStream, StoredLines> | null> {
  const lines = { stdout: new StoredLines(), stderr: new StoredLines() };
  for (let position = 0; store !== undefined && position < store.total;) {
    const chunk = await store.read(position).catch(() => null);
    if (chunk?.from !== position || chunk.bytes.length === 0) return null;
    for (const { stream, bytes } of splitOutput(chunk.bytes, chunk.segments, chunk.marks))
      lines[stream].addStored(bytes);
    position += chunk.bytes.length;
  }
  return lines;
}

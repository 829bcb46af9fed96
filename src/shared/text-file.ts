/**
 * The only way in which a user's file becomes text. UTF-8 is read with or without a byte order mark,
 * and UTF-16 with one. Everything else is refused, because a guessed or replaced character would be
 * stored without anybody noticing.
 */
import { closeSync, openSync, readSync } from 'node:fs';
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js';
import { formatBytes } from '../model/text/bytes.ts';

/** The file descriptor that `readTextFile` takes in place of a path. */
export const STDIN = 0;
/** Keeps a wrong path, such as that of a backup, from filling the memory. */
const DEFAULT_MAX_BYTES = 1 << 20;
const CHUNK_BYTES = 64 << 10;
const MAX_MARK_BYTES = 3;
const PIPE_POLL_MS = 5;

/** Like the other errors of this module, the message leaves it to the caller to name the file. */
export class NotTextError extends Error {
  constructor() {
    super('it is not text in UTF-8, or in UTF-16 with a byte order mark: save it as UTF-8');
  }
}

/** Throws NotTextError, an error for more than `maxBytes`, or the error of the file system. */
export function readTextFile(path: string | typeof STDIN, maxBytes = DEFAULT_MAX_BYTES): string {
  const file = path === STDIN ? STDIN : openSync(path, 'r');
  try {
    const bytes = readAtMost(file, maxBytes);
    return createDecoder(bytes)(bytes, { stream: false });
  } finally {
    if (path !== STDIN) closeSync(file);
  }
}

/** Decodes a file that may be larger than the memory. Throws NotTextError. */
export async function* decodeTextStream(source: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  let decode: Decoder | undefined;
  let unread = Buffer.alloc(0);
  for await (const chunk of source) {
    unread = Buffer.concat([unread, chunk]);
    // A pipe can deliver the byte order mark in pieces.
    if (decode === undefined && unread.length < MAX_MARK_BYTES) continue;

    decode ??= createDecoder(unread);
    yield decode(unread, { stream: true });
    unread = Buffer.alloc(0);
  }

  decode ??= createDecoder(unread);
  yield decode(unread, { stream: false });
}

type Decoder = (bytes: Uint8Array, options: { readonly stream: boolean }) => string;

function createDecoder(firstBytes: Uint8Array): Decoder {
  const decoder = new TextDecoder(getBOMEncoding(firstBytes) ?? 'utf-8', { fatal: true });
  return (bytes, options) => {
    let text: string;
    try {
      text = decoder.decode(bytes, options);
    } catch {
      throw new NotTextError();
    }

    // UTF-16 without a mark is often valid UTF-8, with a NUL after each letter.
    if (text.includes('\0')) throw new NotTextError();
    return text;
  };
}

/** The file is read in chunks, because the size of a pipe or a device is not known in advance. */
function readAtMost(file: number, maxBytes: number): Buffer {
  const chunks: Buffer[] = [];
  const buffer = Buffer.allocUnsafe(CHUNK_BYTES);
  let total = 0;
  for (let length = readChunk(file, buffer); length > 0; length = readChunk(file, buffer)) {
    total += length;
    if (total > maxBytes)
      throw new Error(`it is larger than the limit of ${formatBytes(maxBytes)}`);
    chunks.push(Buffer.from(buffer.subarray(0, length)));
  }
  return Buffer.concat(chunks);
}

/** Once a module has touched `process.stdin`, a read from an empty pipe fails instead of waiting. */
function readChunk(file: number, buffer: Buffer): number {
  for (;;) {
    try {
      return readSync(file, buffer);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PIPE_POLL_MS);
    }
  }
}

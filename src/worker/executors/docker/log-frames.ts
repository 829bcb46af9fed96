import type { OutputStream } from '../exec/launcher.js';

const HEADER_BYTES = 8;
/** Frames have at most 16 KiB. A much longer one means that the stream is corrupt. */
const MAX_FRAME_BYTES = 1 << 20;

/** How far one stream of a container has been read. */
interface StreamPosition {
  /** The time of the last chunk. All chunks of a long line have the same time. */
  timestamp: string;
  /** Whether the last chunk did not end its line. */
  open: boolean;
}

/**
 * Decodes the log of a container. Each frame has a header of eight bytes (1 for stdout or 2 for
 * stderr, three zeros, the length as a big-endian number), then a time, and a line or a chunk of
 * one. When the engine begins a new log file, it repeats lines. These are not newer than the last
 * one, and are skipped.
 */
export class LogFrameDecoder {
  readonly #write: (stream: OutputStream, chunk: Uint8Array) => void;
  readonly #positions: { readonly [stream in OutputStream]: StreamPosition } = {
    stdout: { timestamp: '', open: false },
    stderr: { timestamp: '', open: false },
  };
  /** The beginning of an incomplete frame. */
  #rest: Buffer = Buffer.alloc(0);

  constructor(write: (stream: OutputStream, chunk: Uint8Array) => void) {
    this.#write = write;
  }

  /** Decodes the next bytes, which may end mid-frame. Throws if the format is invalid. */
  read(bytes: Buffer): void {
    const all = this.#rest.length === 0 ? bytes : Buffer.concat([this.#rest, bytes]);
    let offset = 0;
    while (all.length - offset >= HEADER_BYTES) {
      const length = all.readUInt32BE(offset + 4);
      const kind = all[offset];
      if (kind === undefined || kind > 2 || length > MAX_FRAME_BYTES)
        throw new Error('the container engine sent a log in an unknown format');
      if (all.length - offset - HEADER_BYTES < length) break;
      offset += HEADER_BYTES;
      this.#onFrame(kind === 2 ? 'stderr' : 'stdout', all.subarray(offset, offset + length));
      offset += length;
    }
    this.#rest = all.subarray(offset);
  }

  #onFrame(stream: OutputStream, chunk: Buffer): void {
    const space = chunk.indexOf(0x20);
    const timestamp = chunk.toString('latin1', 0, space);
    const last = this.#positions[stream];
    const repeated =
      isEarlier(timestamp, last.timestamp) || (timestamp === last.timestamp && !last.open);
    if (space < 0 || repeated) return;
    const text = chunk.subarray(space + 1);
    last.timestamp = timestamp;
    last.open = text[text.length - 1] !== 0x0a;
    this.#write(stream, text);
  }
}

/** Compares RFC 3339 UTC times without the Z, because Podman omits trailing zeros. */
const isEarlier = (a: string, b: string): boolean => a.replace(/Z$/, '') < b.replace(/Z$/, '');

import type { OutputStream } from '../exec/launcher.js';

const HEADER_BYTES = 8;
/** Frames have at most 16 KiB. A much longer one means that this is no log. */
const FRAME_BYTES_MAX = 1 << 20;

/** How far one stream of a container has been read. */
interface StreamPosition {
  /** The time of the last piece. All pieces of a long line have the same time. */
  stamp: string;
  /** Whether the last piece did not end its line. */
  open: boolean;
}

/**
 * Decodes the log of a container. Each frame has a header of eight bytes (1 for stdout or 2 for
 * stderr, three zeros, the length as a big-endian number), then a time, and a line or a piece of
 * one. When the engine begins a new log file, it repeats lines. These are not newer than the last
 * one, and are skipped.
 */
export class LogFrames {
  readonly #write: (stream: OutputStream, piece: Uint8Array) => void;
  readonly #positions: { readonly [stream in OutputStream]: StreamPosition } = {
    stdout: { stamp: '', open: false },
    stderr: { stamp: '', open: false },
  };
  /** The beginning of an incomplete frame. */
  #rest: Buffer = Buffer.alloc(0);

  constructor(write: (stream: OutputStream, piece: Uint8Array) => void) {
    this.#write = write;
  }

  /**
   * Decodes the next bytes of the log, which can end anywhere. Throws an Error if they are no log.
   */
  read(bytes: Buffer): void {
    const all = this.#rest.length === 0 ? bytes : Buffer.concat([this.#rest, bytes]);
    let at = 0;
    while (all.length - at >= HEADER_BYTES) {
      const length = all.readUInt32BE(at + 4);
      const kind = all[at];
      if (kind === undefined || kind > 2 || length > FRAME_BYTES_MAX)
        throw new Error('the container engine sent a log in an unknown format');
      if (all.length - at - HEADER_BYTES < length) break;
      at += HEADER_BYTES;
      this.#piece(kind === 2 ? 'stderr' : 'stdout', all.subarray(at, at + length));
      at += length;
    }
    this.#rest = all.subarray(at);
  }

  #piece(stream: OutputStream, piece: Buffer): void {
    const space = piece.indexOf(0x20);
    const stamp = piece.toString('latin1', 0, space);
    const last = this.#positions[stream];
    const repeated = isEarlier(stamp, last.stamp) || (stamp === last.stamp && !last.open);
    if (space < 0 || repeated) return;
    const text = piece.subarray(space + 1);
    last.stamp = stamp;
    last.open = text[text.length - 1] !== 0x0a;
    this.#write(stream, text);
  }
}

/**
 * Compares RFC 3339 times in UTC. Podman leaves out zeros at the end of the fraction, so the Z must
 * not be compared.
 */
const isEarlier = (a: string, b: string): boolean => a.replace(/Z$/, '') < b.replace(/Z$/, '');

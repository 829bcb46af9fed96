/** The format in which the engine's API sends the output and the log of a container. */
import type { WallTime } from '../../../../model/time.ts';
import type { OutputStream } from '../../exec/launcher.ts';

const HEADER_BYTES = 8;
/** Frames have at most 32 KiB. A much longer one means that the stream is corrupt. */
const MAX_FRAME_BYTES = 1 << 20;

/** Docker stores a longer line in parts. Version 20 drops the line feed after the last one. */
const LINE_PART_BYTES = 16_384;

export const LINE_FEED = Buffer.from('\n');
const endsWithLineFeed = (bytes: Buffer): boolean => bytes.at(-1) === LINE_FEED[0];

export interface OutputFrame {
  readonly stream: OutputStream;
  readonly bytes: Buffer;
}

/** A line of the engine's log, or a part of one. */
export interface LogLine extends OutputFrame {
  readonly loggedAt: WallTime;
}

/** Notices where Docker may have dropped the line feed of a long line (see LINE_PART_BYTES). */
export class DroppedLineFeeds {
  readonly #isInLongLine = { stdout: false, stderr: false };

  /** Call this for every frame in order. Returns true if a long line ends without a line feed. */
  checkNext({ stream, bytes }: OutputFrame): boolean {
    const lacksLineFeed = !endsWithLineFeed(bytes);
    const isLastPart = this.#isInLongLine[stream] && bytes.length < LINE_PART_BYTES;
    this.#isInLongLine[stream] = lacksLineFeed && bytes.length === LINE_PART_BYTES;
    return isLastPart && lacksLineFeed;
  }
}

/** A frame of the engine's log begins with a time and a space. */
export function parseLogFrame({ stream, bytes }: OutputFrame): LogLine {
  const space = bytes.indexOf(' ');
  const loggedAt = Date.parse(bytes.toString('latin1', 0, space));
  return { stream, bytes: bytes.subarray(space + 1), loggedAt };
}

/**
 * Decodes the output or the log of a container. Each frame has a header of eight bytes: 1 for
 * stdout or 2 for stderr, three zeros, and the length as a big-endian number. Throws if the format
 * is invalid, or the source ends within a frame.
 */
export async function* readFrames(source: AsyncIterable<Buffer>): AsyncGenerator<OutputFrame> {
  let rest: Buffer = Buffer.alloc(0);
  for await (const chunk of source) {
    rest = rest.length === 0 ? chunk : Buffer.concat([rest, chunk]);
    while (rest.length >= HEADER_BYTES) {
      const kind = rest.readUInt8(0);
      const end = HEADER_BYTES + rest.readUInt32BE(4);
      if (kind > 2 || end > MAX_FRAME_BYTES)
        throw new Error('the container engine sent output in an unknown format');
      if (rest.length < end) break;
      yield { stream: kind === 2 ? 'stderr' : 'stdout', bytes: rest.subarray(HEADER_BYTES, end) };
      rest = rest.subarray(end);
    }
  }

  if (rest.length > 0) throw new Error('the output from the container engine broke off');
}

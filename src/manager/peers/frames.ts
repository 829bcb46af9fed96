import { crc32 } from 'node:zlib';

/**
 * The peer protocol. Each side first sends PREAMBLE, then frames:
 *
 *   u32 length of the payload | u32 CRC-32 of the type and the payload | u8 type | payload
 *
 * Numbers are big-endian. The length is checked before memory is allocated. The payload is copied
 * once, so that decoded values never alias a socket's buffer.
 */
export const PROTOCOL_VERSION = 5;
const MAGIC = 'QUORATE';
export const PREAMBLE: Uint8Array = Uint8Array.from([
  ...Buffer.from(MAGIC, 'latin1'),
  PROTOCOL_VERSION,
]);

export const FRAME_TYPES = [
  'hello',
  'welcome',
  'rejection',
  'message',
  'keepalive',
  'snapshotStart',
  'snapshotChunk',
  'snapshotEnd',
  'snapshotAck',
  'snapshotResult',
  'handoff',
  'boots',
  'machineStatus',
  'workerHeartbeats',
] as const;
export type FrameType = (typeof FRAME_TYPES)[number];

const LENGTH_OFFSET = 0;
const CRC_OFFSET = 4;
const TYPE_OFFSET = 8;
export const HEADER_BYTES = 9;
/** The maximum payload until the handshake is done. */
export const MAX_HANDSHAKE_BYTES = 20_480;
export const MAX_FRAME_BYTES = 64 << 20;

/** On the wire, types are numbered from 1 in the order of FRAME_TYPES, which must not change. */
const TYPE_NUMBER = Object.fromEntries(
  FRAME_TYPES.map((type, index) => [type, index + 1]),
) as Record<FrameType, number>;
/** The checksum of the type byte alone, with which the payload's checksum starts. */
const TYPE_CRC = FRAME_TYPES.map((_, index) => crc32(Uint8Array.of(index + 1)));

export type FrameFault = 'badMagic' | 'version' | 'frameType' | 'frameTooLarge' | 'frameChecksum';

/** Returns the header of a frame whose payload is `chunks`. */
export function encodeFrameHeader(type: FrameType, chunks: readonly Uint8Array[]): Uint8Array {
  const number = TYPE_NUMBER[type];
  let length = 0;
  let crc = TYPE_CRC[number - 1] as number;
  for (const chunk of chunks) {
    length += chunk.length;
    crc = crc32(chunk, crc);
  }

  const header = Buffer.allocUnsafe(HEADER_BYTES);
  header.writeUInt32BE(length, LENGTH_OFFSET);
  header.writeUInt32BE(crc, CRC_OFFSET);
  header[TYPE_OFFSET] = number;
  return header;
}

/** Splits received bytes into checked frames. After a fault it ignores all further bytes. */
export class FrameReader {
  /** The largest payload that is accepted. */
  maxBytes: number;
  #preambleSeen = 0;
  readonly #header = Buffer.alloc(HEADER_BYTES);
  #headerSeen = 0;
  #type: FrameType = 'keepalive';
  #crc = 0;
  /** Null while a header is being read. */
  #payload: Uint8Array | null = null;
  #payloadSeen = 0;
  #stopped = false;

  constructor(maxBytes: number) {
    this.maxBytes = maxBytes;
  }

  /** How many bytes of an incomplete payload have arrived. 0 between two frames. */
  get partialBytes(): number {
    return this.#payload === null ? 0 : this.#payloadSeen;
  }

  /** Stops calling `onFrame`, even for bytes that were already pushed. */
  stop(): void {
    this.#stopped = true;
    this.#payload = null;
  }

  /** Calls `onFrame` for each frame that these bytes complete. A frame may span many calls. */
  push(
    bytes: Uint8Array,
    onFrame: (type: FrameType, payload: Uint8Array) => void,
  ): FrameFault | null {
    let offset = 0;
    while (this.#preambleSeen < PREAMBLE.length && offset < bytes.length && !this.#stopped) {
      if (bytes[offset] !== PREAMBLE[this.#preambleSeen])
        return this.#fault(this.#preambleSeen < MAGIC.length ? 'badMagic' : 'version');
      this.#preambleSeen += 1;
      offset += 1;
    }

    while (offset < bytes.length && !this.#stopped) {
      if (this.#payload === null) {
        offset += this.#fillHeader(bytes, offset);
        if (this.#headerSeen < HEADER_BYTES) return null;
        const fault = this.#beginPayload();
        if (fault !== null) return this.#fault(fault);
      }

      const payload = this.#payload as Uint8Array;
      offset += this.#fillPayload(payload, bytes, offset);
      if (this.#payloadSeen < payload.length) return null;

      this.#payload = null;
      this.#headerSeen = 0;
      if (crc32(payload, TYPE_CRC[TYPE_NUMBER[this.#type] - 1]) !== this.#crc)
        return this.#fault('frameChecksum');
      onFrame(this.#type, payload);
    }
    return null;
  }

  /** Returns how many bytes it has consumed. */
  #fillHeader(bytes: Uint8Array, offset: number): number {
    const count = Math.min(HEADER_BYTES - this.#headerSeen, bytes.length - offset);
    for (let i = 0; i < count; i += 1)
      this.#header[this.#headerSeen + i] = bytes[offset + i] as number;
    this.#headerSeen += count;
    return count;
  }

  /** Checks the complete header, and allocates the payload if the header is valid. */
  #beginPayload(): FrameFault | null {
    const length = this.#header.readUInt32BE(LENGTH_OFFSET);
    const type = FRAME_TYPES[(this.#header[TYPE_OFFSET] as number) - 1];
    if (type === undefined) return 'frameType';
    if (length > this.maxBytes) return 'frameTooLarge';

    this.#type = type;
    this.#crc = this.#header.readUInt32BE(CRC_OFFSET);
    this.#payload = new Uint8Array(length);
    this.#payloadSeen = 0;
    return null;
  }

  /** Returns how many bytes it has consumed. */
  #fillPayload(payload: Uint8Array, bytes: Uint8Array, offset: number): number {
    const count = Math.min(payload.length - this.#payloadSeen, bytes.length - offset);
    if (count > 0) payload.set(bytes.subarray(offset, offset + count), this.#payloadSeen);
    this.#payloadSeen += count;
    return count;
  }

  #fault(fault: FrameFault): FrameFault {
    this.stop();
    return fault;
  }
}

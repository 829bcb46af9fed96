import { crc32 } from 'node:zlib';

/**
 * The peer protocol. Each side first sends PREAMBLE, then frames:
 *
 *   u32 length of the payload | u32 CRC-32 of the type and the payload | u8 type | payload
 *
 * Numbers are big-endian. The length is checked before memory is allocated. The payload is copied
 * once, so that decoded values never alias a socket's buffer (docs/internals/raft-traps.md, A51).
 */
export const PROTOCOL_VERSION = 4;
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

export const HEADER_BYTES = 9;
/** The maximum payload until the handshake is done. */
export const MAX_HANDSHAKE_BYTES = 20_480;
export const MAX_FRAME_BYTES = 64 << 20;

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
  header.writeUInt32BE(length, 0);
  header.writeUInt32BE(crc, 4);
  header[8] = number;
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
        const take = Math.min(HEADER_BYTES - this.#headerSeen, bytes.length - offset);
        for (let i = 0; i < take; i += 1)
          this.#header[this.#headerSeen + i] = bytes[offset + i] as number;
        this.#headerSeen += take;
        offset += take;
        if (this.#headerSeen < HEADER_BYTES) return null;

        const length = this.#header.readUInt32BE(0);
        const type = FRAME_TYPES[(this.#header[8] as number) - 1];
        if (type === undefined) return this.#fault('frameType');
        if (length > this.maxBytes) return this.#fault('frameTooLarge');
        this.#type = type;
        this.#crc = this.#header.readUInt32BE(4);
        this.#payload = new Uint8Array(length);
        this.#payloadSeen = 0;
      }

      const payload = this.#payload;
      const take = Math.min(payload.length - this.#payloadSeen, bytes.length - offset);
      if (take > 0) payload.set(bytes.subarray(offset, offset + take), this.#payloadSeen);
      this.#payloadSeen += take;
      offset += take;
      if (this.#payloadSeen < payload.length) return null;

      this.#payload = null;
      this.#headerSeen = 0;
      if (crc32(payload, TYPE_CRC[TYPE_NUMBER[this.#type] - 1]) !== this.#crc)
        return this.#fault('frameChecksum');
      onFrame(this.#type, payload);
    }
    return null;
  }

  #fault(fault: FrameFault): FrameFault {
    this.stop();
    return fault;
  }
}

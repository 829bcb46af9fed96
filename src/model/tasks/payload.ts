/**
 * Inputs and results travel serialized, and are opaque to `apply`
 * (docs/decisions/cluster.md#state).
 */

/** A JSON text that is longer than this is compressed, and stored in a separate record. */
export const MAX_INLINE_CHARS = 2048;
/** The maximum size of a decompressed payload in bytes, whatever limits the managers have. */
export const MAX_PAYLOAD_LENGTH = 16 << 20;

/** br: Brotli (RFC 7932). zstd: Zstandard (RFC 8878), only for a task's own input and result. */
export const ENCODINGS = ['identity', 'br', 'zstd'] as const;
export type Encoding = (typeof ENCODINGS)[number];
export type Compression = Exclude<Encoding, 'identity'>;

/** What the sender declares about a payload. Managers trust none of it; readers check it. */
export interface PayloadHeader {
  /** json: a JSON text in UTF-8. bytes: a Uint8Array. */
  readonly type: 'json' | 'bytes';
  readonly encoding: Encoding;
  /** The number of bytes without compression. */
  readonly length: number;
  /** The SHA-256 of the bytes without compression, in base64. */
  readonly sha256: string;
}

/** A payload in a request, response or assignment. */
export interface EncodedPayload extends PayloadHeader {
  /** In base64. */
  readonly data: string;
}

/** The field `payload` of a run or result: a short JSON text, or else an EncodedPayload. */
export type SerializedValue = string | EncodedPayload;
/** A SerializedValue as the log or the state holds it. A short text stays in its task's record. */
export type StoredValue = string | Payload;

/** A payload in the log or the state. */
export interface Payload extends PayloadHeader {
  /** The number of the payload's record, or 0 while the payload still carries its `data`. */
  readonly id: number;
  /** The length and CRC-32 of the data, as the leader received it. A mismatch is disk damage. */
  readonly storedBytes: number;
  readonly checksum: number;
  /**
   * Present only until the payload is written to its own record. Within a schedule or a workflow
   * the data is in base64, because those are stored as JSON.
   */
  readonly data?: Uint8Array | string;
}

export const hasEncoding = (
  payload: SerializedValue | undefined,
  encoding: Compression,
): payload is EncodedPayload => typeof payload === 'object' && payload.encoding === encoding;

/** Reads a payload of a task in the state, without decoding it. */
export type PayloadReader = (payload: Payload) => EncodedPayload;

export const readValue = (stored: StoredValue, readPayload: PayloadReader): SerializedValue =>
  typeof stored === 'string' ? stored : readPayload(stored);

/**
 * Describes the payload of a run or result that cannot be shown as JSON. The text gives the size,
 * as in `(12 bytes)`, or says why the payload cannot be read.
 */
export function describePayload(holder: {
  readonly payload?: string | PayloadHeader;
  readonly payloadError?: string;
}): string | null {
  if (holder.payload === undefined) return null;
  const description = holder.payloadError ?? `${holder.payload.length} bytes`;
  return `(${description})`;
}

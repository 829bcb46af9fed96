/** Inputs and results travel serialized, and are opaque to `apply` (docs/decisions/state.md). */

/** A longer JSON text is compressed, and gets a record of its own. */
export const MAX_INLINE_CHARS = 2048;
/** No payload expands to more bytes, whatever the limits of the managers. */
export const MAX_PAYLOAD_LENGTH = 16 << 20;

/** What the sender declares about a payload. Managers trust none of it; readers check it. */
export interface PayloadHeader {
  /** json: a JSON text in UTF-8. bytes: a Uint8Array. */
  readonly type: 'json' | 'bytes';
  /** br: compressed with Brotli (RFC 7932). */
  readonly encoding: 'identity' | 'br';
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
/** The same in the log or the state. A text stays in the record of its task. */
export type StoredValue = string | Payload;

/** A payload in the log or the state. */
export interface Payload extends PayloadHeader {
  /** The number of its record, or 0 while it has its `data`. */
  readonly id: number;
  /** The length and CRC-32 of the data, as the leader received it. A mismatch is disk damage. */
  readonly storedBytes: number;
  readonly checksum: number;
  /** Only on its way into a record. In base64 within a schedule or workflow, which is JSON. */
  readonly data?: Uint8Array | string;
}

/** Reads a payload of a task in the state, without decoding it. */
export type PayloadReader = (payload: Payload) => EncodedPayload;

export const readValue = (stored: StoredValue, readPayload: PayloadReader): SerializedValue =>
  typeof stored === 'string' ? stored : readPayload(stored);

/** `12 bytes`, or why it cannot be read, for a run or result whose payload is no JSON value. */
export const describePayload = (holder: {
  readonly payload?: string | PayloadHeader;
  readonly payloadError?: string;
}): string | null =>
  holder.payload === undefined
    ? null
    : `(${holder.payloadError ?? `${holder.payload.length} bytes`})`;

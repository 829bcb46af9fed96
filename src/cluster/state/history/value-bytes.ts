import type { SerializedValue } from '../../../model/payload.js';

/** The size of a value after compression, without base64. */
export const compressedBytes = (payload: SerializedValue = ''): number =>
  typeof payload === 'string'
    ? Buffer.byteLength(payload)
    : Buffer.byteLength(payload.data, 'base64');

/**
 * The size of a value before compression. The sender declares that size, so a lower bound is
 * applied.
 */
export const plainBytes = (payload: SerializedValue = ''): number =>
  Math.max(compressedBytes(payload), payload.length);

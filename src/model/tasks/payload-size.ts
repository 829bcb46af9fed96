/* This is not in payload.ts, because the dashboard imports that file and has no Buffer. */
import type { SerializedValue } from './payload.ts';

/** The size of a value as it was sent: still compressed, but without the overhead of base64. */
export const compressedBytes = (payload: SerializedValue = ''): number =>
  typeof payload === 'string'
    ? Buffer.byteLength(payload)
    : Buffer.byteLength(payload.data, 'base64');

/**
 * The size of a value before compression. A value that is not a plain string has a `length` that
 * its sender has declared. That may be too low, so the result is at least the compressed size.
 */
export const plainBytes = (payload: SerializedValue = ''): number =>
  Math.max(compressedBytes(payload), payload.length);

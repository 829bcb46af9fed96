/* This is not in payload.ts, because the dashboard imports that file and has no Buffer. */
import type { SerializedValue } from './payload.js';

/** The size of a value as it was sent: still compressed, but without the overhead of base64. */
export const compressedBytes = (payload: SerializedValue = ''): number =>
  typeof payload === 'string'
    ? Buffer.byteLength(payload)
    : Buffer.byteLength(payload.data, 'base64');

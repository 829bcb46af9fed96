import type { SerializedValue } from '../../../model/tasks/payload.js';
import { compressedBytes } from '../../../model/tasks/payload-size.js';

/**
 * The size of a value before compression. A value that is not a plain string has a `length` that
 * its sender has declared. That may be too low, so the result is at least the compressed size.
 */
export const plainBytes = (payload: SerializedValue = ''): number =>
  Math.max(compressedBytes(payload), payload.length);

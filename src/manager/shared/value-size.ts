import { MAX_JSON_DEPTH } from '../../model/task.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import { acceptValue } from '../../shared/payload.ts';
import { limitedBytes } from '../../shared/payload-queries.ts';
import { countCharacters, measureJson } from './json-size.ts';

export type MeasuredValue =
  /** `bytes` is at least the size of `payload` in the log or a record, as JSON or as bytes. */
  | { readonly code: 'ok'; readonly payload: SerializedValue; readonly bytes: number }
  /** `reason` continues a sentence whose subject is the value. */
  | { readonly code: 'bodyTooLarge' | 'invalidRequest'; readonly reason: string };

/** The JSON of an EncodedPayload without its data. */
const HEADER_BYTES = 160;

/**
 * Converts a result, signal or checkpoint to the form in which it is stored, and measures that
 * form. Only the returned `payload` may enter a command: it is a short text without control
 * characters, or its data is plain base64, so JSON escapes cannot multiply its size. `maxBytes`
 * limits the value both with and without compression.
 */
export function measureValue(
  given: { readonly payload?: SerializedValue | undefined; readonly value?: unknown },
  maxBytes: number,
): MeasuredValue {
  // `measureJson` reports both problems as negative sizes.
  if (measureJson(given.value, MAX_JSON_DEPTH, countCharacters) < 0)
    return {
      code: 'invalidRequest',
      reason: `nests deeper than ${MAX_JSON_DEPTH} levels or holds a number too large for JSON`,
    };

  const payload = acceptValue(given.payload, given.value);
  if (limitedBytes(payload) > maxBytes)
    return { code: 'bodyTooLarge', reason: `is larger than ${maxBytes} bytes` };

  if (typeof payload === 'string')
    return { code: 'ok', payload, bytes: Buffer.byteLength(JSON.stringify(payload)) };
  // Decoding and encoding again removes all characters that are not base64. If that changes the
  // value, a reader will detect the damage by the hash.
  const data = Buffer.from(payload.data, 'base64').toString('base64');
  return { code: 'ok', payload: { ...payload, data }, bytes: HEADER_BYTES + data.length };
}

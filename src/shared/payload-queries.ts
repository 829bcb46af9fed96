/** What the API asks about a payload when it checks, compares or searches tasks. */

import type { EncodedPayload, SerializedValue } from '../model/tasks/payload.ts';
import { compressedBytes } from '../model/tasks/payload-size.ts';
import { foldCase } from '../model/text/fold-case.ts';
import { decodeValue, expand, hash, nullIfInvalid } from './payload.ts';
import type { Holder } from './payload-holders.ts';

/**
 * Returns an id that is equal for all forms of the same text or bytes. Trusts the declared hash.
 */
export const identify = (payload: SerializedValue): string =>
  typeof payload === 'string'
    ? `json ${hash(Buffer.from(payload))}`
    : `${payload.type} ${payload.sha256}`;

/**
 * The size that `--max-task-bytes` limits. A compressed payload counts with its declared plain
 * length, because that is how much memory a reader will need.
 */
export const limitedBytes = (payload: SerializedValue): number =>
  Math.max(compressedBytes(payload), typeof payload === 'string' ? 0 : payload.length);

/** Whether the plain bytes contain the text. An invalid payload contains nothing. */
export function payloadContains(
  payload: EncodedPayload,
  text: string,
  ignoreCase = false,
): boolean {
  const bytes = nullIfInvalid(() => expand(payload));
  if (bytes === null) return false;
  if (ignoreCase) return foldCase(bytes.toString()).includes(foldCase(text));
  // Node.js 26.1 aborts if it searches for a string with half of a surrogate pair (26.15 does not).
  return bytes.includes(Buffer.from(text));
}

/** The input of a run, or null if its payload is invalid. */
export const inputOf = ({ input = null, payload }: Holder): unknown =>
  payload === undefined ? input : nullIfInvalid(() => decodeValue(payload));

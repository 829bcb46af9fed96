/**
 * Parsed JSON can take many times the memory of its text, so a few requests could exhaust the heap.
 * This module estimates that memory before a text is parsed, and limits the total.
 */

import { isAscii } from 'node:buffer';
import { QuorateError } from '../../../protocol/errors.ts';

const QUOTE = 0x22;
const COMMA = 0x2c;
const COLON = 0x3a;
const BACKSLASH = 0x5c;
const OPEN_BRACKET = 0x5b;
const CLOSE_BRACKET = 0x5d;
const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;

/** The estimated heap for each object or array, and for each key or value in it. */
const CONTAINER_BYTES = 56;
const MEMBER_BYTES = 16;
/** A text is in memory three times: as received, as parsed, and as encoded again. */
const TEXT_COPIES = 3;
/** The most bytes of heap that one byte of JSON can take. */
const MAX_EXPANSION = 40;
const SHORT_STRING_BYTES = 64;
const RETRY_MS = 250;
/** Shorter texts, such as cancels and heartbeats, are never rejected for lack of heap. */
export const MIN_COUNTED_BYTES = 512;

/**
 * Scans a JSON text once, without parsing it.
 *
 * A top-level array can be scanned in parts. A part begins at `start`, which is 0 or just after an
 * earlier `end`, and ends at the first comma between items after `minBytes`. Any other JSON is
 * scanned to its end. `heapBytes` estimates the heap that the parsed part will need. For example,
 * `[{},{},...]` takes twenty times its length.
 */
export function scanJson(json: Uint8Array, start = 0, minBytes = json.length) {
  const { length } = json;
  // A later part begins inside the top-level array.
  let depth = start === 0 ? 0 : 1;
  let maxDepth = depth;
  let cutFrom = start + minBytes;
  let structureBytes = 0;
  let index = start;

  for (; index < length; index++) {
    const byte = json[index];
    if (byte === QUOTE) {
      index = findStringEnd(json, index);
    } else if (byte === COMMA || byte === COLON) {
      const isBetweenItems = depth === 1 && byte === COMMA;
      if (isBetweenItems && index >= cutFrom) break;
      structureBytes += MEMBER_BYTES;
    } else if (byte === OPEN_BRACKET || byte === OPEN_BRACE) {
      const isTopLevelObject = byte === OPEN_BRACE && depth === 0;
      if (isTopLevelObject) cutFrom = length;
      depth++;
      maxDepth = Math.max(maxDepth, depth);
      structureBytes += CONTAINER_BYTES;
    } else if (byte === CLOSE_BRACKET || byte === CLOSE_BRACE) {
      depth--;
    }
  }

  const end = Math.min(index, length);
  const bytesPerChar = isAscii(json.subarray(start, end)) ? 1 : 2;
  const textBytes = (end - start) * TEXT_COPIES * bytesPerChar;
  return { end, depth: maxDepth, heapBytes: textBytes + structureBytes };
}

/** The offset of the quote that ends the string at `start`, or the length if there is none. */
function findStringEnd(json: Uint8Array, start: number): number {
  let skipAt = start + 1 + SHORT_STRING_BYTES;
  for (let index = start + 1; index < json.length; index++) {
    if (json[index] === QUOTE) return index;
    if (json[index] === BACKSLASH) {
      index++;
    } else if (index >= skipAt) {
      // PERF: in a long string, a native search jumps to the next quote. That quote may be escaped,
      // so the loop continues before the backslashes that precede it.
      const quote = json.indexOf(QUOTE, index);
      if (quote < 0) break;
      index = quote - 1;
      while (json[index] === BACKSLASH) index--;
      skipAt = quote + SHORT_STRING_BYTES;
    }
  }
  return json.length;
}

/** Limits the heap that the parsed bodies of all requests take together. */
export class ParseBudget {
  readonly #maxBytes: number;
  #usedBytes = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /**
   * Returns the reserved bytes, which the caller must release, or `overloaded`/`bodyTooLarge`.
   * `heapBytes` is the estimate of `scanJson`, if the caller has it.
   */
  reserve(json: Uint8Array, heapBytes?: number): number | QuorateError {
    const worst = json.length * MAX_EXPANSION;
    // PERF: the text is scanned only when space is scarce.
    const hasAmpleSpace = this.#usedBytes + worst < this.#maxBytes / 8;
    const bytes = heapBytes ?? (hasAmpleSpace ? worst : scanJson(json).heapBytes);

    if (bytes > this.#maxBytes)
      return new QuorateError(
        'bodyTooLarge',
        `the body of ${json.length} bytes is too large for the heap of this manager: send fewer tasks per request`,
      );
    if (this.#usedBytes + bytes > this.#maxBytes)
      return new QuorateError(
        'overloaded',
        'this manager has too many requests in memory. The request had no effect: send it again',
        RETRY_MS,
      );

    this.#usedBytes += bytes;
    return bytes;
  }

  release(bytes: number): void {
    this.#usedBytes -= bytes;
  }
}

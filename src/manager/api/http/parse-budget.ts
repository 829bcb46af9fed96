import { isAscii } from 'node:buffer';
import { QuorateError } from '../../../protocol/errors.js';

const CONTAINER_BYTES = 56;
const MEMBER_BYTES = 16;
/** A text is held as it was received, parsed, and encoded again. */
const TEXT_COPIES = 3;
/** No JSON takes more heap per byte. */
const MAX_EXPANSION = 40;
const RETRY_MS = 250;
/** Shorter texts, such as cancels and heartbeats, are never rejected for lack of heap. */
export const MIN_COUNTED_BYTES = 512;

/** Estimates the heap needed for a JSON text. `[{},{},...]` takes twenty times its length. */
export function parsedBytes(json: Uint8Array): number {
  let bytes = json.length * TEXT_COPIES * (isAscii(json) ? 1 : 2);
  for (let index = 0; index < json.length; index++) {
    const byte = json[index];
    if (byte === 0x22)
      for (index++; index < json.length && json[index] !== 0x22; index++)
        index += json[index] === 0x5c ? 1 : 0;
    else if (byte === 0x5b || byte === 0x7b) bytes += CONTAINER_BYTES;
    else if (byte === 0x2c || byte === 0x3a) bytes += MEMBER_BYTES;
  }
  return bytes;
}

/** Limits the heap that the parsed bodies of all requests take together. */
export class ParseBudget {
  readonly #maxBytes: number;
  #usedBytes = 0;
  readonly #waiters: (() => void)[] = [];

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /**
   * Returns the reserved bytes, which the caller must release, or `overloaded`/`bodyTooLarge`.
   * `heapBytes` is `parsedBytes(json)`, if the caller has it.
   */
  reserve(json: Uint8Array, heapBytes?: number): number | QuorateError {
    const worst = json.length * MAX_EXPANSION;
    // PERF: the text is scanned only when space is scarce.
    const bytes =
      heapBytes ?? (this.#usedBytes + worst < this.#maxBytes / 8 ? worst : parsedBytes(json));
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

  /** Streams parse only while half of the budget is free, so that other requests still fit. */
  get admitsStreams(): boolean {
    return this.#usedBytes < this.#maxBytes / 2;
  }

  /** Resolves at the next release that admits streams. An earlier waiter may take the space. */
  waitForSpace(): Promise<void> {
    return new Promise((resolve) => this.#waiters.push(resolve));
  }

  /** Counts heap that an admitted stream has taken. The caller must release it. */
  charge(bytes: number): void {
    this.#usedBytes += bytes;
  }

  release(bytes: number): void {
    this.#usedBytes -= bytes;
    if (this.#waiters.length > 0 && this.admitsStreams)
      for (const wake of this.#waiters.splice(0)) wake();
  }
}

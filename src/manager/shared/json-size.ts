/** Measures JSON values, in order to reject requests that are too large or too deeply nested. */
import { RawNumber, stringifyJson } from '../../model/util/json-numbers.ts';
import { QuorateError } from '../../protocol/errors.ts';

/**
 * The deepest request that is parsed or forwarded: JSON.parse takes seconds for megabytes of
 * nesting, and JSON.stringify overflows the stack. Handlers allow far fewer levels in a task.
 */
export const MAX_TEXT_DEPTH = 1000;
export const tooDeep = (): QuorateError =>
  new QuorateError('invalidRequest', `body: nests deeper than ${MAX_TEXT_DEPTH} levels`);

/** Returned by `measureJson` instead of a size. */
export const TOO_DEEP = -1;
export const NOT_A_NUMBER = -2;
/** An array or object takes this much heap, however short its text is. */
const CONTAINER_BYTES = 32;
const NUMBER_BYTES = 8;
const BOOLEAN_BYTES = 'false'.length;
const NULL_BYTES = 'null'.length;

/**
 * A character that may take several bytes in JSON: a quote, a backslash, or any but printable
 * ASCII.
 */
const WIDE_CHARACTER = /[^ !#-[\]-~]/;

/** The size of a string as JSON, including its two quotes. */
const storedTextBytes = (text: string): number =>
  WIDE_CHARACTER.test(text) ? Buffer.byteLength(JSON.stringify(text)) : text.length + 2;

/** PERF: a `measureText` that does not read the text, for values that do not enter the log. */
export const countCharacters = (text: string): number => text.length + 2;

/**
 * The size of a parsed JSON value: its texts as they are stored, in UTF-8 and with escapes, plus
 * fixed amounts for its numbers and containers.
 * Returns TOO_DEEP if it has more than `levels` levels, and NOT_A_NUMBER for a number that JSON
 * cannot represent: 1e999 parses to Infinity, which would be null on every other manager.
 */
export function measureJson(value: unknown, levels: number, measureText = storedTextBytes): number {
  switch (typeof value) {
    case 'string':
      return measureText(value);
    case 'number':
      return Number.isFinite(value) ? NUMBER_BYTES : NOT_A_NUMBER;
    case 'object':
      break;
    default:
      return BOOLEAN_BYTES;
  }

  if (value === null) return NULL_BYTES;
  if (value instanceof RawNumber) return CONTAINER_BYTES + value.text.length;
  if (levels === 0) return TOO_DEEP;

  let size = CONTAINER_BYTES;
  if (Array.isArray(value)) {
    for (let index = 0; index < value.length; index += 1) {
      const part = measureJson(value[index], levels - 1, measureText);
      if (part < 0) return part;
      size += part + ','.length;
    }
    return size;
  }

  const object = value as { readonly [key: string]: unknown };
  for (const key in object) {
    const part = measureJson(object[key], levels - 1, measureText);
    if (part < 0) return part;
    size += part + measureText(key) + ':,'.length;
  }
  return size;
}

/** Whether the JSON exceeds `max` bytes. PERF: encodes only if `measureJson` leaves a doubt. */
export function largerThan(value: unknown, measured: number, max: number): boolean {
  // Only a number can be longer than it was measured: 25 characters in place of 8.
  if (measured * 4 <= max) return false;
  return Buffer.byteLength(stringifyJson(value)) > max;
}

/** Returns the size of a value as stored JSON. Throws `bodyTooLarge` if that exceeds `maxBytes`. */
export function requireSize(
  value: object,
  maxBytes: number,
  subject: string,
  advice: string,
): number {
  const bytes = Buffer.byteLength(JSON.stringify(value));
  if (bytes <= maxBytes) return bytes;
  throw new QuorateError(
    'bodyTooLarge',
    `${subject} has ${bytes} bytes as JSON, and at most ${maxBytes} are allowed: ${advice}`,
  );
}

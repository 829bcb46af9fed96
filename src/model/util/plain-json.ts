/*
 * Most values are *plain*: they consist only of object literals, arrays, strings, booleans, null,
 * and numbers within the range of the safe integers, such as 7 or 0.30000000000000004. The native
 * JSON functions carry such a value without any loss. So one quick walk lets a sender or a reader
 * skip the search for what JSON would change, in the value and in its text.
 *
 * Without this path, tasks with an input of floats take 1.8 times as long (bench/payloads.ts).
 */

/** Any limit up to MAX_JSON_DEPTH will do, because a deeper value only takes the slow path. */
const MAX_LEVELS = 32;

/** A value that is not plain may still be valid, like an instance of a class or a large bigint. */
export const isPlainJson = (value: unknown): boolean => isPlain(value, MAX_LEVELS);

/** PERF: an input of 128 KiB has thousands of parts, so this allocates nothing. */
function isPlain(value: unknown, levels: number): boolean {
  if (typeof value !== 'object') return isPlainPrimitive(value);
  if (value === null) return true;
  // JSON.stringify reads `toJSON`, so a Proxy can supply one that `in` would not find.
  if (levels === 0 || (value as { toJSON?: unknown }).toJSON !== undefined) return false;

  if (Array.isArray(value)) {
    for (let index = 0; index < value.length; index++) {
      const item: unknown = value[index];
      if (!isPlainPrimitive(item) && !isPlain(item, levels - 1)) return false;
    }
    return true;
  }

  if (!isLiteral(value)) return false;
  for (const key in value) {
    const field = (value as Record<string, unknown>)[key];
    // JSON drops a field that is undefined, but a reader gets the same value from a missing field.
    if (field === undefined || isPlainPrimitive(field)) continue;
    if (!isPlain(field, levels - 1)) return false;
  }
  return true;
}

const isPlainPrimitive = (value: unknown): boolean =>
  typeof value === 'number'
    ? Math.abs(value) <= Number.MAX_SAFE_INTEGER
    : typeof value === 'string' || typeof value === 'boolean';

/** The tag tells a literal from other objects with its prototype, such as `arguments`. */
const isLiteral = (value: object): boolean =>
  Object.getPrototypeOf(value) === Object.prototype &&
  Object.prototype.toString.call(value) === '[object Object]';

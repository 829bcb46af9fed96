/** The patterns of `t.match`, `t.throws` and `t.rejects` (exact-tap.ts). */
import { inspect, isDeepStrictEqual } from 'node:util';

/** A pattern for any string that contains `text`, which must not be empty. */
export function containing(text: string): RegExp {
  if (text === '') throw new Error('every string contains the empty string: expect more');
  return new RegExp(text.replaceAll(/[\\^$.*+?()[\]{}|]/g, '\\$&'));
}

const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null;

/** Whether the pattern lists keys: an object with at least one, or an error. */
const listsKeys = (pattern: unknown): pattern is Record<string, unknown> =>
  pattern instanceof Error ||
  (isObject(pattern) && !(Symbol.iterator in pattern) && Object.keys(pattern).length > 0);

function matchesWhole(value: unknown, pattern: unknown): boolean {
  if (value === pattern) return true;
  if (pattern instanceof RegExp) return typeof value === 'string' && value.search(pattern) >= 0;
  if (pattern === Number) return Number.isFinite(value);
  if (typeof pattern === 'function')
    return value !== null && value !== undefined && Object(value) instanceof pattern;
  return isDeepStrictEqual(value, pattern);
}

const show = (value: unknown): string => inspect(value, { depth: 4, breakLength: Infinity });

/** A longer array is not printed, because a missing element would be hard to spot in it. */
const MAX_SHOWN_ELEMENTS = 10;

/** After a missing or added element all others are shifted, so only the first difference helps. */
function findFirstDifference(value: unknown[], pattern: unknown[], path: string): string[] {
  for (let at = 0; at <= pattern.length; at++) {
    const mismatches = findMismatches(value[at], pattern[at], `${path}[${at}]`);
    if (mismatches.length > 0) return mismatches;
  }
  return [];
}

/**
 * Returns a line for each place where `value` does not match `pattern`.
 *
 * - An object matches in the keys that it lists. `{}` matches only an empty object.
 * - An array matches an array of the same length, element by element.
 * - A RegExp matches a string, and a class, such as `String` or `TypeError`, its instances.
 * - Anything else must be strictly equal.
 */
export function findMismatches(value: unknown, pattern: unknown, path = 'value'): string[] {
  if (Array.isArray(pattern) && Array.isArray(value) && pattern.length === value.length)
    return pattern.flatMap((each, at) => findMismatches(value[at], each, `${path}[${at}]`));
  if (Array.isArray(pattern) && Array.isArray(value) && pattern.length > MAX_SHOWN_ELEMENTS)
    return [
      `${path} has ${value.length} elements, not ${pattern.length}`,
      ...findFirstDifference(value, pattern, path),
    ];
  if (listsKeys(pattern) && isObject(value)) {
    const keys = [
      ...(pattern instanceof Error ? ['name', 'message'] : []),
      ...Object.keys(pattern),
    ];
    return keys.flatMap((key) => findMismatches(value[key], pattern[key], `${path}.${key}`));
  }
  return matchesWhole(value, pattern) ? [] : [`${path} is ${show(value)}, not ${show(pattern)}`];
}

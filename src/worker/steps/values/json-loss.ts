/** Recognizes and describes what `JSON.stringify` would silently lose, as when a Set becomes `{}`. */
import { types } from 'node:util';

/**
 * Selects the parts of a handler's result whose loss in JSON is an error. Other objects, such as
 * the `Response` of `() => fetch(url)`, are often returned by accident, and must not fail work that
 * has been done.
 */
export const isCollection = (part: unknown): boolean =>
  types.isMap(part) ||
  types.isSet(part) ||
  types.isAnyArrayBuffer(part) ||
  types.isDataView(part) ||
  isIterator(part);

/**
 * Goes by the shape, because a compiler may have turned a generator into an ordinary object. An
 * object with data of its own is no mere iterator: a page from an API may have `items` and `next()`.
 */
export const isIterator = (part: unknown): boolean =>
  typeof part === 'object' &&
  part !== null &&
  'next' in part &&
  (Symbol.asyncIterator in part || Symbol.iterator in part) &&
  typeof part.next === 'function' &&
  Object.values(part).every((field) => typeof field === 'function');

export const isThenable = (value: unknown): value is PromiseLike<unknown> =>
  value !== null &&
  typeof value === 'object' &&
  typeof (value as { readonly then?: unknown }).then === 'function';

const IS_ITERATOR = ' is a generator or an iterator';

/** Continues the path of a part that JSON would lose. */
export const describeLostPart = (part: object): string =>
  isIterator(part) ? IS_ITERATOR : ` is an instance of ${part.constructor?.name}`;

export function toLossError(loss: string): TypeError {
  const advice = loss.endsWith(IS_ITERATOR)
    ? 'which Quorate does not run: use an ordinary function, and call emit for each chunk, or return an array'
    : 'which JSON would lose: convert it to a string, number, array or plain object';
  return new TypeError(`value${loss.slice(-200)}, ${advice}`);
}

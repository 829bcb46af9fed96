/** Finds what `JSON.stringify` would silently lose: a Set becomes `{}`, and NaN becomes null. */
import { types } from 'node:util';
import { MAX_JSON_DEPTH } from '../../../model/task.ts';

type Filter = (part: unknown) => boolean;

/**
 * Selects the parts of a handler's result whose loss in JSON is an error. Other objects, such as
 * the `Response` of `() => fetch(url)`, are often returned by accident, and must not fail work that
 * has been done.
 */
export const isCollection: Filter = (part) =>
  types.isMap(part) ||
  types.isSet(part) ||
  types.isAnyArrayBuffer(part) ||
  types.isDataView(part) ||
  isIterator(part);

/**
 * Goes by the shape, because a compiler may have turned a generator into an ordinary object. An
 * object with data of its own is no mere iterator: a page from an API may have `items` and `next()`.
 */
const isIterator = (part: unknown): boolean =>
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

/** The check of a task without exact values. Throws a TypeError if JSON would lose a part of `value`. `matters` can excuse some losses. */
export function checkJsonLoss(value: unknown, matters: Filter = () => true): void {
  const loss = types.isUint8Array(value) ? null : findLoss(value, MAX_JSON_DEPTH, matters);
  if (loss !== null) throw toLossError(loss);
}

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

/** Describes the first part whose content JSON drops, such as `.ids is an instance of Set`. */
function findLoss(value: unknown, levels: number, matters: Filter): string | null {
  if (typeof value === 'number' && !Number.isFinite(value))
    return matters(value) ? ` is ${value}` : null;
  if (typeof value !== 'object' || value === null || 'toJSON' in value) return null;
  if (levels === 0) return ` nests deeper than ${MAX_JSON_DEPTH} levels`;

  const isArray = Array.isArray(value);
  const hasHiddenContent = !isArray && Object.prototype.toString.call(value) !== '[object Object]';
  if (hasHiddenContent || isIterator(value)) return matters(value) ? describeLostPart(value) : null;

  for (const key of isArray ? value.keys() : Object.keys(value)) {
    const loss = findLoss((value as Record<string, unknown>)[key], levels - 1, matters);
    if (loss !== null) return `.${key}${loss}`;
  }
  return null;
}

import { types } from 'node:util';
import { MAX_JSON_DEPTH } from '../../../model/model.js';

type Filter = (part: unknown) => boolean;

/**
 * Selects the parts of a handler's result whose loss in JSON is an error. Other objects, such as
 * the `Response` of `() => fetch(url)`, are often returned by accident, and must not fail work that
 * has been done.
 */
export const isCollection: Filter = (part) =>
  types.isMap(part) || types.isSet(part) || types.isAnyArrayBuffer(part);

/** Throws a TypeError if JSON would drop a part of `value` that `counts`. */
export function checkJsonLoss(value: unknown, counts: Filter = () => true): void {
  const loss = types.isUint8Array(value) ? null : findLoss(value, MAX_JSON_DEPTH, counts);
  if (loss !== null) throw toLossError(loss);
}

export const toLossError = (loss: string): TypeError =>
  new TypeError(
    `value${loss.slice(-200)}, which JSON would lose: convert it to a string, number, array or plain object`,
  );

/** Describes the first part whose content JSON drops, such as `.ids is an instance of Set`. */
function findLoss(value: unknown, levels: number, counts: Filter): string | null {
  if (typeof value === 'number')
    return Number.isFinite(value) || !counts(value) ? null : ` is ${value}`;
  if (typeof value !== 'object' || value === null || 'toJSON' in value) return null;
  if (levels === 0) return ` nests deeper than ${MAX_JSON_DEPTH} levels`;

  const isArray = Array.isArray(value);
  if (!isArray && Object.prototype.toString.call(value) !== '[object Object]')
    return counts(value) ? ` is an instance of ${value.constructor?.name}` : null;
  for (const key of isArray ? value.keys() : Object.keys(value)) {
    const loss = findLoss((value as Record<string, unknown>)[key], levels - 1, counts);
    if (loss !== null) return `.${key}${loss}`;
  }
  return null;
}

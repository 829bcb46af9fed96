import { types } from 'node:util';
import { MAX_JSON_DEPTH } from '../../model/task.js';
import { InvalidInputError } from '../../protocol/handlers.js';

/** Throws InvalidInputError if JSON would change or lose a part of an input that is not bytes. */
export function checkJsonInput(handler: string, input: unknown): void {
  if (input === undefined || types.isUint8Array(input)) return;

  const found = findNonJson(input, MAX_JSON_DEPTH);
  if (found !== null)
    throw new InvalidInputError(
      `the input of '${handler}' is not JSON: input${found.path.slice(0, 120)} is ${found.kind}. Convert it to a string, number, array or plain object`,
    );
}

/**
 * Finds the first part of a value that JSON would change or lose, such as `{ path: '.a[0]', kind:
 * 'NaN' }`, or returns null. `levels` is how much deeper the value may be nested.
 */
export function findNonJson(value: unknown, levels: number): { path: string; kind: string } | null {
  const kind = describeNonJson(value);
  if (kind !== null) return { path: '', kind };
  if (typeof value !== 'object' || value === null) return null;
  if (levels === 0) return { path: '', kind: `circular, or deeper than ${MAX_JSON_DEPTH} levels` };

  // PERF: an input of 128 KiB has thousands of parts, most of them strings and numbers. Two plain
  // loops that pass over those without a call are much faster than one loop for both kinds.
  if (Array.isArray(value)) {
    for (let index = 0; index < value.length; index++) {
      const found = isJsonPrimitive(value[index]) ? null : findNonJson(value[index], levels - 1);
      if (found !== null) return { ...found, path: `[${index}]${found.path}` };
    }
    return null;
  }

  for (const key in value) {
    const part = (value as Record<string, unknown>)[key];
    // JSON drops a field that is undefined, but the handler reads the same value from a missing
    // field.
    if (part === undefined || isJsonPrimitive(part) || !Object.hasOwn(value, key)) continue;
    const found = findNonJson(part, levels - 1);
    if (found !== null) return { ...found, path: `.${key}${found.path}` };
  }
  return null;
}

const isJsonPrimitive = (value: unknown): boolean =>
  typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value);

/**
 * Says what kind of value this is if JSON cannot represent it, or else returns null. An instance of
 * a class is accepted if it consists only of its fields, like a DTO and unlike a Map or a Date.
 */
function describeNonJson(value: unknown): string | null {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return null;
  if (typeof value === 'number' || value === undefined)
    return Number.isFinite(value) ? null : String(value);
  if (typeof value !== 'object') return `a ${typeof value}`;
  if (Array.isArray(value)) return null;

  const isData =
    typeof (value as { toJSON?: unknown }).toJSON !== 'function' &&
    Object.prototype.toString.call(value) === '[object Object]';
  return isData ? null : `an instance of ${value.constructor?.name}`;
}

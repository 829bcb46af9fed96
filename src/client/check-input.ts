import { MAX_JSON_DEPTH } from '../model/model.js';
import { InvalidInputError } from '../protocol/handlers.js';
import { types } from 'node:util';

/** Throws InvalidInputError if JSON would change or lose a part of an input that is not bytes. */
export function checkJsonInput(handler: string, input: unknown): void {
  const found =
    input === undefined || types.isUint8Array(input) ? null : findNonJson(input, MAX_JSON_DEPTH);
  if (found !== null)
    throw new InvalidInputError(
      `the input of '${handler}' is not JSON: input${found.path.slice(0, 120)} is ${found.kind}. Convert it to a string, number, array or plain object`,
    );
}

/** The first part of a value that JSON would change or lose, or null. */
export function findNonJson(value: unknown, levels: number): { path: string; kind: string } | null {
  const kind = describeNonJson(value);
  if (kind !== null) return { path: '', kind };
  if (typeof value !== 'object' || value === null) return null;
  if (levels === 0) return { path: '', kind: `circular, or deeper than ${MAX_JSON_DEPTH} levels` };
  const isArray = Array.isArray(value);
  for (const key of isArray ? value.keys() : Object.keys(value)) {
    const part = (value as Record<string, unknown>)[key];
    const found = part === undefined && !isArray ? null : findNonJson(part, levels - 1);
    if (found !== null)
      return { ...found, path: `${isArray ? `[${key}]` : `.${key}`}${found.path}` };
  }
  return null;
}

/** An instance of a class passes if its fields are all that it holds, as in a DTO. */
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

/** The one check for inputs, results, signals, checkpoints and chunks, which must all be JSON. */
import { types } from 'node:util';
import { MAX_JSON_DEPTH } from '../../model/task.ts';
import {
  findPrivateField,
  getClassName,
  getTag,
  hasToJson,
  isInstance,
  listClassMembers,
} from '../../model/util/class-members.ts';
import { isLargeBigInt, ParsedJson, RawNumber } from '../../model/util/json-numbers.ts';
import { isPlainJson } from '../../model/util/plain-json.ts';
import { InvalidInputError } from '../../protocol/handlers.ts';

export interface CheckOptions {
  /** The check of 0.13.0, which lets an instance lose its getters, and refuses every bigint. */
  readonly isLoose?: boolean;
}

/** A part of a value that cannot travel, such as `{ path: '.a[0]', kind: 'NaN' }`. */
interface NonJson {
  readonly path: string;
  readonly kind: string;
}

const MAX_PATH_CHARS = 120;

/** Throws InvalidInputError if JSON would change or lose a part of an input that is not bytes. */
export function checkJsonInput(handler: string, input: unknown, options?: CheckOptions): void {
  if (input === undefined || types.isUint8Array(input)) return;

  const problem = explainNonJson('input', input, options);
  if (problem !== null)
    throw new InvalidInputError(`the input of '${handler}' is not JSON: ${problem}`);
}

/** The same check for the value of a signal. */
export function checkSignalValue(name: string, value: unknown): void {
  const problem = types.isUint8Array(value) ? null : explainNonJson('value', value);
  if (problem !== null)
    throw new InvalidInputError(`the value of the signal '${name}' is not JSON: ${problem}`);
}

/** Names the first part of a value that JSON would change or lose, with advice. */
export function explainNonJson(
  subject: string,
  value: unknown,
  { isLoose = false }: CheckOptions = {},
): string | null {
  const found = isPlainJson(value) ? null : findNonJson(value, MAX_JSON_DEPTH, isLoose);
  if (found === null) return null;
  return `${subject}${found.path.slice(0, MAX_PATH_CHARS)} is ${found.kind}. Convert it to a string, number, array or plain object`;
}

/** `levels` is how much deeper the value may be nested. */
function findNonJson(value: unknown, levels: number, isLoose: boolean): NonJson | null {
  if (value instanceof ParsedJson) return findNonJson(value.value, levels, isLoose);
  if (value instanceof RawNumber) return null;
  const kind = describeNonJson(value, isLoose);
  if (kind !== null) return { path: '', kind };
  if (typeof value !== 'object' || value === null) return null;
  if (levels === 0) return { path: '', kind: `circular, or deeper than ${MAX_JSON_DEPTH} levels` };

  // PERF: an input of 128 KiB has thousands of parts, most of them strings and numbers. Two plain
  // loops that pass over those without a call are much faster than one loop for both kinds.
  if (Array.isArray(value)) {
    for (let index = 0; index < value.length; index++) {
      if (isJsonPrimitive(value[index])) continue;
      const found = findNonJson(value[index], levels - 1, isLoose);
      if (found !== null) return { ...found, path: `[${index}]${found.path}` };
    }
    return null;
  }

  for (const key in value) {
    const part = (value as Record<string, unknown>)[key];
    // JSON drops a field that is undefined, but the handler reads the same value from a missing
    // field.
    if (part === undefined || isJsonPrimitive(part) || !Object.hasOwn(value, key)) continue;
    const found = findNonJson(part, levels - 1, isLoose);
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
function describeNonJson(value: unknown, isLoose: boolean): string | null {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return null;
  if (typeof value === 'number' || value === undefined)
    return Number.isFinite(value) ? null : String(value);
  // A smaller bigint would arrive as a number.
  if (isLargeBigInt(value) && !isLoose) return null;
  if (typeof value !== 'object') return `a ${typeof value}`;
  if (Array.isArray(value)) return null;

  if (hasToJson(value) || getTag(value) !== 'Object')
    return `an instance of ${getClassName(value)}`;
  const lost = isLoose ? undefined : (findLostGetter(value) ?? findLostPrivateField(value));
  if (lost === undefined) return null;
  return `an instance of ${getClassName(value)}, whose property '${lost}' would be lost`;
}

/** PERF: a list of a thousand instances must not search their class a thousand times. */
const gettersByPrototype = new WeakMap<object, readonly string[]>();

const privateFieldsByPrototype = new WeakMap<object, string | undefined>();

export function findLostPrivateField(value: object): string | undefined {
  if (!isInstance(value)) return undefined;

  const prototype: object = Object.getPrototypeOf(value);
  if (!privateFieldsByPrototype.has(prototype))
    privateFieldsByPrototype.set(prototype, findPrivateField(value));
  return privateFieldsByPrototype.get(prototype);
}

/** The name of an inherited getter or default value, which JSON leaves out. */
export function findLostGetter(value: object): string | undefined {
  if (!isInstance(value)) return undefined;

  const prototype: Record<string, unknown> = Object.getPrototypeOf(value);
  let names = gettersByPrototype.get(prototype);
  if (names === undefined) {
    const getters = listClassMembers(value, 'getters');
    const isDefault = (name: string): boolean =>
      !getters.includes(name) && typeof prototype[name] !== 'function';
    names = [...getters, ...Object.keys(prototype).filter(isDefault)];
    gettersByPrototype.set(prototype, names);
  }
  return names.find((name) => !Object.hasOwn(value, name));
}

/** Finds what an instance of a class loses when a step stores its data (stored-values.ts). */
import { Stream } from 'node:stream';
import { types } from 'node:util';
import {
  findPrivateField,
  getClassName,
  getTag,
  hasToJson,
  isInstance,
  listClassMembers,
  listPrototypes,
} from '../../../model/util/class-members.ts';
import { readProperty } from '../../executors/describe-thrown.ts';
import { type Fields, type Shape, SYMBOLS } from './restored-values.ts';

/** Whether an object keeps its content outside its fields, as a Response does. */
export const isOpaque = (value: object): boolean =>
  value instanceof Stream || (!Array.isArray(value) && getTag(value) !== 'Object');

/**
 * Lists the keys to store. The response of an HTTP client refers to its socket, and to its
 * request's `config` with the credentials. Neither of those may be stored.
 */
export function listStoredKeys(value: Fields): string[] {
  if (value instanceof Stream) return [];
  const keys = Object.keys(value);
  const isResponse = keys.includes('request') && value['request'] instanceof Stream;
  return isResponse ? keys.filter((key) => key !== 'config') : keys;
}

/**
 * Describes the class of an instance. If the instance is stored by its `toJSON`, the getters are
 * left out, because the rows of one model differ in which of their getters hold data.
 */
export function describeShape(step: string, instance: object, isStoredByToJson: boolean): Shape {
  const names = new Set(listClassMembers(instance, 'all'));
  const getters = new Set(listClassMembers(instance, 'getters'));
  const isMethod = (name: string): boolean =>
    !getters.has(name) && typeof readProperty(Object.getPrototypeOf(instance), name) === 'function';
  names.delete('constructor');
  names.delete('toJSON');
  // Nobody can read this marker, but it keeps the copy out of inputs, like the original.
  const privateField = findPrivateField(instance);
  if (privateField !== undefined) names.add(privateField);

  const symbols = [...SYMBOLS].flatMap(([name, symbol]) => (symbol in instance ? name : []));
  const tag = getTag(instance);
  return {
    step,
    className: getClassName(instance),
    // `await` reads `then` from every value, so only a method of that name gets a marker.
    getters: isStoredByToJson
      ? []
      : [...names].filter((name) => !isMethod(name) && name !== 'then'),
    methods: [...[...names].filter(isMethod), ...symbols],
    // The socket of a response that a handler returns by accident must not fail the result.
    hasToJson: isStoredByToJson || instance instanceof Stream,
    ...(tag !== 'Object' && { tag }),
  };
}

/** Describes the class of an instance such as an ObjectId, of which no field is stored. */
export function describeScalarShape(step: string, instance: object): Shape {
  const { getters, methods, ...shape } = describeShape(step, instance, false);
  // Mongoose probes `_bsontype` and `_id`, and dayjs probes `$isDayjsObject`. Both then convert the copy.
  const isPublic = (name: string): boolean => !/^[_$]/.test(name) && name !== 'constructor';
  const fields = Object.getOwnPropertyNames(instance).filter((name) => name !== 'toJSON');
  // MongoDB's driver calls `toBSON`. Without that marker, it would search for an empty object.
  const serializers = '_bsontype' in instance ? ['toBSON'] : [];

  return {
    ...shape,
    getters: [...getters, ...fields].filter(isPublic),
    methods: [...methods, ...serializers],
    ...(isInstance(instance) && !testsInstances(instance.constructor) && { isClassGuarded: true }),
  };
}

/** A class that uses `instanceof` itself must get its answer, as in `new Decimal(copy)`. */
const testsInstances = (ownClass: unknown): boolean =>
  typeof ownClass !== 'function' ||
  Function.prototype.toString.call(ownClass).includes('instanceof');

/** What a subclass of a built-in class, such as a Map with a `getOrCreate`, adds to its base. */
export function listSubclassMembers(value: object, baseName: string): string[] {
  const prototypes = listPrototypes(value);
  const baseIndex = prototypes.findIndex((prototype) => getClassName(prototype) === baseName);
  const added = prototypes.slice(0, Math.max(0, baseIndex));
  return added.flatMap((prototype) => Object.getOwnPropertyNames(prototype));
}

/**
 * Whether `name` is a field of an ORM's row that has no value. ORMs give each field a getter and a
 * setter, and `toJSON` leaves out unset fields, which loses nothing. A getter without a setter is a
 * computed property, and is not called here.
 */
export function isUnsetField(row: object, name: string): boolean {
  const owner = listPrototypes(row).find((prototype) => Object.hasOwn(prototype, name));
  if (!owner || Object.getOwnPropertyDescriptor(owner, name)?.set === undefined) return false;
  try {
    const value = (row as Fields)[name];
    // The getter of a lazy relation returns a promise, whose rejection must not go unhandled.
    if (types.isPromise(value)) value.catch(() => {});
    if (value === undefined) return true;
    return hasToJson(value) && isEmpty(value.toJSON(''));
  } catch {
    return false;
  }
}

/** Mongoose shows an unset `address` as `{}`, or as `{ geo: {} }` if its schema nests further. */
const isEmpty = (json: unknown): boolean =>
  json === undefined ||
  (getTag(json) === 'Object' &&
    listPrototypes(json as object).length <= 1 &&
    Object.values(json as object).every(isEmpty));

/**
 * The `id` of a Mongoose document is a getter for its `_id` as a string, which `toJSON` leaves out.
 */
export function withId(document: object, json: object): object {
  if (!Object.hasOwn(json, '_id') || Object.hasOwn(json, 'id')) return json;
  const id = readProperty(document, 'id');
  return typeof id === 'string' ? { ...json, id } : json;
}

const ISO_DATE = /^\d{4}-\d\d-\d\d/;
const MAX_SEARCHED_LEVELS = 4;

/**
 * Some ORMs turn dates into strings in `toJSON`, and Buffers into lists of numbers. Returns `json`
 * with the row's own values in those places. Only such places are read, because a getter may do work.
 */
export function withOriginals(
  json: unknown,
  readOriginal: () => unknown,
  levels = MAX_SEARCHED_LEVELS,
): unknown {
  if (typeof json === 'string') {
    const date = ISO_DATE.test(json) && readOriginal();
    return hasToJson(date) && date.toJSON('') === json ? date : json;
  }
  if (typeof json !== 'object' || json === null || levels === 0) return json;

  const isArray = Array.isArray(json);
  if (!isArray && isInstance(json)) return json;
  const bytes = (json as Fields)['type'] === 'Buffer' && readOriginal();
  if (Buffer.isBuffer(bytes)) return Buffer.from(bytes);

  let copy: object | undefined;
  for (const [name, field] of Object.entries(json)) {
    const original = withOriginals(field, () => readProperty(readOriginal(), name), levels - 1);
    if (Object.is(original, field)) continue;
    copy ??= isArray ? [...json] : { ...json };
    Object.assign(copy, { [name]: original });
  }
  return copy ?? json;
}

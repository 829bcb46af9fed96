/**
 * The value of a step is stored as JSON, together with a list of the *parts* that JSON would lose.
 * Errors, bigints and numbers such as NaN are restored from that list. Any other lost part becomes
 * a *marker*: a property that fails the task when it is read. For example, a step may return the
 * Response of `fetch`, but reading its `status` afterwards fails instead of giving undefined.
 */
import { Stream } from 'node:stream';
import { types } from 'node:util';
import { MAX_JSON_DEPTH } from '../../../../model/model.js';
import type { ErrorClass } from '../../../../protocol/handlers.js';
import { codedError, isError } from '../../errors.js';
import type { SecretMask } from '../../mask.js';
import { isCollection, toLossError } from '../json-loss.js';
import { listPrototypes, restoreError, type StoredError, storeError } from './stored-errors.js';

type Path = readonly (string | number)[];
type Fields = Record<PropertyKey, unknown>;

/** The properties that an object of the class `className` lost when `step` stored it. */
interface Loss {
  readonly lost: readonly string[];
  readonly className: string;
  readonly step: string;
}
type Part =
  | Loss
  | { readonly error: StoredError; readonly hasToJson: boolean }
  | { readonly number: string }
  | { readonly bigint: string };
/** Equal parts, such as the getters of many rows, are stored once. */
export type StoredPart = Part & { readonly paths: Path[] };

/**
 * No value that can be stored has more parts than this. The limit ends the walk through a graph of
 * objects that all refer to each other.
 */
const MAX_VISITS = 1 << 21;
/** PERF: a longer plain array is not searched for named properties. */
const MAX_SEARCHED_ITEMS = 1000;
/** These properties get no marker, because `await` and JSON read them from any object. */
const NEVER_MARKED = new Set(['constructor', 'then', 'toJSON']);
/** The names under which lost symbols are stored. */
const SYMBOLS = new Map<string, symbol>(
  [Symbol.iterator, Symbol.asyncIterator, Symbol.toPrimitive].map((each) => [String(each), each]),
);

/**
 * The restored objects that have markers. If a later step returns such an object, the error must
 * still name the step that originally lost the parts.
 */
const marked = new WeakMap<object, Loss>();

/** Throws a TypeError for a Map, Set or ArrayBuffer, and for a value that is too deep or large. */
export function splitValue(
  step: string,
  value: unknown,
  mask: SecretMask,
): { json: unknown; parts: StoredPart[] } {
  const parts = new Map<string, StoredPart>();
  const path: (string | number)[] = [];
  const parents: unknown[] = [];
  const inherited = new Map<unknown, string[]>();
  let visits = 0;

  const add = (part: Part): null => {
    const key = JSON.stringify(part);
    const stored = parts.get(key) ?? { ...part, paths: [] };
    parts.set(key, stored);
    stored.paths.push([...path]);
    return null;
  };

  const copy = (part: unknown): unknown => {
    if (++visits > MAX_VISITS)
      throw codedError(
        'checkpointsTooLarge',
        `the value of '${step}' has too many parts: return only those that you need`,
      );

    if (typeof part === 'number' && !Number.isFinite(part)) return add({ number: String(part) });
    if (typeof part === 'bigint' && Number.isSafeInteger(Number(part)) && !hasToJson(part))
      return add({ bigint: String(part) });
    if (typeof part !== 'object' || part === null || types.isBoxedPrimitive(part)) return part;

    if (isError(part)) return copyError(part);
    if (hasToJson(part)) return copyByToJson(part);

    if (isCollection(part))
      throw toLossError(`${formatPath(path)} is an instance of ${part.constructor?.name}`);
    if (parents.length === MAX_JSON_DEPTH)
      throw toLossError(`${formatPath(path)} nests deeper than ${MAX_JSON_DEPTH} levels`);
    return copyObject(part as Fields);
  };

  /** Also returns plain JSON, for readers that do not restore errors: the API and 0.4.0 workers. */
  const copyError = (original: Error): unknown => {
    const error = storeError(original, mask);
    add({ error, hasToJson: hasToJson(original) });
    const shown = hasToJson(original) ? storeError(original.toJSON(''), mask) : error;
    if ('thrown' in shown) return shown.thrown ?? null;
    return { name: shown.name, message: shown.message, ...shown.fields };
  };

  const copyByToJson = (part: { toJSON(key: string): unknown }): unknown => {
    // A Buffer gets no markers. `Buffer.from` accepts the JSON form of a Buffer, but first reads
    // `buffer` and `length` to find out what it was given.
    const getters = ArrayBuffer.isView(part) ? [] : listInherited(part, false);
    if (getters.length === 0) return part;

    const given = part.toJSON(String(path.at(-1) ?? ''));
    if (typeof given !== 'object' || given === null || isOpaque(given) || given === part)
      return { toJSON: () => given };

    const json = getters.includes('id') ? withId(part, given) : given;
    mark(
      part,
      getters.filter((name) => !Object.hasOwn(json, name) && !isUnsetField(part, name)),
    );
    return { toJSON: () => json };
  };

  const copyObject = (part: Fields): unknown => {
    const isArray = Array.isArray(part);
    // PERF: an object without a prototype is slow, and only a field named `__proto__` needs one.
    const empty = Object.hasOwn(part, '__proto__') ? Object.create(null) : {};
    const json: Fields = isArray ? new Array(part.length) : empty;
    const lost: string[] = [];

    parents.push(part);
    for (const key of isArray ? part.keys() : listStoredKeys(part)) {
      const field = part[key];
      path.push(key);
      if (
        typeof field === 'symbol' ||
        (typeof field === 'object' && parents.includes(field)) ||
        (typeof field === 'function' && !hasToJson(field))
      )
        lost.push(String(key));
      else json[key] = copy(field);
      path.pop();
    }
    parents.pop();

    const isLong = isArray && part.constructor === Array && part.length > MAX_SEARCHED_ITEMS;
    const own = isLong ? [] : Object.getOwnPropertyNames(part);
    const hasState = isOpaque(part);
    for (const name of own.concat(listInherited(part, hasState)))
      if (!Object.hasOwn(json, name)) lost.push(name);
    if (hasState || marked.has(part))
      for (const [name, symbol] of SYMBOLS) if (!isArray && symbol in part) lost.push(name);

    mark(part, lost);
    return json;
  };

  const listInherited = (part: object, withMethods: boolean): string[] => {
    const prototype = Object.getPrototypeOf(part);
    if (prototype === Object.prototype || prototype === Array.prototype) return [];
    const names = inherited.get(prototype) ?? listMembers(part, withMethods);
    inherited.set(prototype, names);
    return names;
  };

  const mark = (part: object, names: readonly string[]): void => {
    if (names.length === 0) return;
    // A promise inside a value must not look as if it had resolved with an empty object.
    const lost = [...new Set(names)].filter(
      (name) =>
        !NEVER_MARKED.has(name) || (name === 'then' && (types.isPromise(part) || marked.has(part))),
    );
    const className = String(part.constructor?.name ?? 'Object');
    if (lost.length > 0) add({ step, className, ...marked.get(part), lost });
  };

  const json = types.isUint8Array(value) ? value : copy(value);
  return { json, parts: [...parts.values()] };
}

const hasToJson = (value: unknown): value is { toJSON(key: string): unknown } =>
  typeof (value as Fields)['toJSON'] === 'function';

/**
 * Whether `name` is a field of an ORM's row that has no value. ORMs give each field a getter and a
 * setter, and `toJSON` leaves out unset fields, which loses nothing. A getter without a setter is a
 * computed property, and is not called here.
 */
function isUnsetField(row: object, name: string): boolean {
  const owner = listPrototypes(row).find((prototype) => Object.hasOwn(prototype, name));
  if (!owner || Object.getOwnPropertyDescriptor(owner, name)?.set === undefined) return false;
  try {
    const value = (row as Fields)[name];
    // The getter of a lazy relation returns a promise, whose rejection must not go unhandled.
    if (types.isPromise(value)) value.catch(() => {});
    return value === undefined || (value !== null && hasToJson(value) && isEmpty(value.toJSON('')));
  } catch {
    return false;
  }
}

/** Mongoose shows an unset `address` as `{}`, or as `{ geo: {} }` if its schema nests further. */
const isEmpty = (json: unknown): boolean =>
  json === undefined ||
  (Object.prototype.toString.call(json) === '[object Object]' &&
    listPrototypes(json as object).length <= 1 &&
    Object.values(json as object).every(isEmpty));

/** The `id` of a Mongoose document is a getter for its `_id` as a string, which `toJSON` leaves out. */
function withId(document: object, json: object): object {
  if (!Object.hasOwn(json, '_id') || Object.hasOwn(json, 'id')) return json;
  try {
    const { id } = document as Fields;
    return typeof id === 'string' ? { ...json, id } : json;
  } catch {
    return json;
  }
}

/** Whether an object keeps its content outside its fields, as a Response or a RegExp does. */
const isOpaque = (value: object): boolean =>
  value instanceof Stream ||
  (!Array.isArray(value) && Object.prototype.toString.call(value) !== '[object Object]');

/**
 * Lists the keys to store. The response of an HTTP client refers to its socket, and to its
 * request's `config` with the credentials. Neither of those may be stored.
 */
function listStoredKeys(value: Fields): string[] {
  if (value instanceof Stream) return [];
  const keys = Object.keys(value);
  const isResponse = keys.includes('request') && value['request'] instanceof Stream;
  return isResponse ? keys.filter((key) => key !== 'config') : keys;
}

/** The names of the getters of an object's classes, and optionally of their methods. */
const listMembers = (value: object, withMethods: boolean): string[] =>
  listPrototypes(value)
    .slice(0, -1)
    .flatMap((prototype) => Object.entries(Object.getOwnPropertyDescriptors(prototype)))
    .flatMap(([name, { get }]) => (withMethods || get !== undefined ? name : []));

const formatPath = (path: Path): string => path.map((key) => `.${key}`).join('');

/** Puts the parts into `json`, which it changes. A marker calls `onRead` before it throws. */
export function restoreParts(
  json: unknown,
  parts: readonly StoredPart[],
  errorClasses: readonly ErrorClass[],
  onRead: (step: string, error: Error) => void,
): unknown {
  const root: Fields = { json };
  for (const { paths, ...part } of parts)
    for (const path of paths) {
      let [parent, key]: [Fields, PropertyKey] = [root, 'json'];
      for (const next of path) {
        [parent, key] = [parent[key] as Fields, next];
        if (!Object.hasOwn(parent, key)) throw new TypeError(`it lacks value${formatPath(path)}`);
      }

      const plain = parent[key] as object;
      if ('lost' in part) addMarkers(plain, part, path, onRead);
      else if ('number' in part) parent[key] = Number(part.number);
      else if ('bigint' in part) parent[key] = BigInt(part.bigint);
      else {
        const error = restoreError(structuredClone(part.error), errorClasses);
        parent[key] = part.hasToJson && isError(error) ? withJson(error, plain) : error;
      }
    }
  return root['json'];
}

/** Gives an error the fields and the result of its own `toJSON`. */
function withJson(error: Error, json: unknown): Error {
  for (const [name, value] of Object.entries(typeof json === 'object' ? (json ?? {}) : {}))
    if (!(name in error)) Object.assign(error, { [name]: value });
  return Object.defineProperty(error, 'toJSON', { value: () => json, configurable: true });
}

/**
 * Markers are not enumerable, so a copy such as `{ ...value }` skips them, like a class's getters.
 */
function addMarkers(
  target: object,
  loss: Loss,
  path: Path,
  onRead: (step: string, error: Error) => void,
): void {
  const { step, className, lost } = loss;
  marked.set(target, loss);
  for (const name of lost) {
    const key = SYMBOLS.get(name) ?? name;
    Object.defineProperty(target, key, {
      enumerable: false,
      configurable: true,
      get() {
        const error = codedError(
          'invalidStep',
          `the handler reads value${formatPath([...path, name]).slice(-200)} of step '${step}', but JSON has lost that part of the ${className}: read it inside the step, and return it as plain data. A retry runs that step again`,
        );
        onRead(step, error);
        throw error;
      },
      set(value) {
        Object.defineProperty(this, key, {
          value,
          enumerable: true,
          writable: true,
          configurable: true,
        });
      },
    });
  }
}

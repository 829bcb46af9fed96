/**
 * The value of a step is stored as JSON, together with a list of the *parts* that JSON would lose.
 * Errors, bigints and numbers such as NaN are restored from that list. Any other lost part becomes
 * a *marker*: a property that fails the task when it is read. For example, a step may return the
 * Response of `fetch`, but reading its `status` afterwards fails instead of giving undefined.
 */
import { Stream } from 'node:stream';
import { types } from 'node:util';
import { MAX_JSON_DEPTH } from '../../../../model/task.js';
import type { ErrorClass } from '../../../../protocol/handlers.js';
import { isError } from '../../describe-thrown.js';
import { codedError } from '../../errors.js';
import type { SecretMask } from '../../secret-mask.js';
import { describeLostPart, isCollection, toLossError } from '../json-loss.js';
import {
  listClassMembers,
  listPrototypes,
  restoreError,
  type StoredError,
  storeError,
} from './stored-errors.js';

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
  [Symbol.iterator, Symbol.asyncIterator, Symbol.toPrimitive].map((symbol) => [
    String(symbol),
    symbol,
  ]),
);

/**
 * The restored objects that have markers. If a later step returns such an object, the error must
 * still name the step that originally lost the parts.
 */
const marked = new WeakMap<object, Loss>();

/** Throws a TypeError for what `isCollection` selects, and for a value that is too deep or large. */
export function splitValue(
  step: string,
  value: unknown,
  mask: SecretMask,
): { json: unknown; parts: StoredPart[] } {
  const splitter = new ValueSplitter(step, mask);
  const json = types.isUint8Array(value) ? value : splitter.copy(value);
  return { json, parts: [...splitter.parts.values()] };
}

/** Walks through one value. It returns a copy for JSON, and collects the parts on the way. */
class ValueSplitter {
  /** The key is the part's own JSON, so that equal parts are merged. */
  readonly parts = new Map<string, StoredPart>();
  readonly #step: string;
  readonly #mask: SecretMask;
  /** The keys, and the objects, that lead from the root to the value that is being copied. */
  readonly #path: (string | number)[] = [];
  readonly #parents: unknown[] = [];
  readonly #membersByPrototype = new Map<unknown, string[]>();
  #visits = 0;

  constructor(step: string, mask: SecretMask) {
    this.#step = step;
    this.#mask = mask;
  }

  copy(value: unknown): unknown {
    this.#visits += 1;
    if (this.#visits > MAX_VISITS)
      throw codedError(
        'checkpointsTooLarge',
        `the value of '${this.#step}' has too many parts: return only those that you need`,
      );

    if (typeof value === 'number' && !Number.isFinite(value)) {
      this.#addPart({ number: String(value) });
      return null;
    }
    // The encoder writes a larger bigint as digits. A small one would come back as a number.
    const isSmallBigint = typeof value === 'bigint' && Number.isSafeInteger(Number(value));
    if (isSmallBigint && !hasToJson(value)) {
      this.#addPart({ bigint: String(value) });
      return null;
    }
    if (typeof value !== 'object' || value === null || types.isBoxedPrimitive(value)) return value;

    if (isError(value)) return this.#copyError(value);
    if (hasToJson(value)) return this.#copyByToJson(value);
    if (types.isTypedArray(value)) return this.copy([...value]);

    if (isCollection(value)) throw toLossError(formatPath(this.#path) + describeLostPart(value));
    if (this.#parents.length === MAX_JSON_DEPTH)
      throw toLossError(`${formatPath(this.#path)} nests deeper than ${MAX_JSON_DEPTH} levels`);
    return this.#copyObject(value as Fields);
  }

  /** Also returns plain JSON, for readers that do not restore errors, such as the API. */
  #copyError(original: Error): unknown {
    const error = storeError(original, this.#mask);
    this.#addPart({ error, hasToJson: hasToJson(original) });

    const shown = hasToJson(original) ? storeError(original.toJSON(''), this.#mask) : error;
    if ('thrown' in shown) return shown.thrown ?? null;
    return { name: shown.name, message: shown.message, ...shown.fields };
  }

  /** An object with `toJSON`, such as an ORM's row, loses the getters that its JSON leaves out. */
  #copyByToJson(object: { toJSON(key: string): unknown }): unknown {
    // A Buffer gets no markers. `Buffer.from` accepts the JSON form of a Buffer, but first reads
    // `buffer` and `length` to find out what it was given.
    const getters = ArrayBuffer.isView(object) ? [] : this.#listInherited(object, 'getters');
    if (getters.length === 0) return object;

    // The result is returned in a wrapper, so that the encoder does not call `toJSON` a second
    // time.
    const result = object.toJSON(String(this.#path.at(-1) ?? ''));
    const hasFields = typeof result === 'object' && result !== null && !isOpaque(result);
    if (!hasFields || result === object) return { toJSON: () => result };

    const json = getters.includes('id') ? withId(object, result) : result;
    const lost = getters.filter(
      (name) => !Object.hasOwn(json, name) && !isUnsetField(object, name),
    );
    this.#addLoss(object, lost);
    return { toJSON: () => json };
  }

  #copyObject(object: Fields): unknown {
    const isArray = Array.isArray(object);
    // PERF: an object without a prototype is slow, and only a field named `__proto__` needs one.
    const empty = Object.hasOwn(object, '__proto__') ? Object.create(null) : {};
    const json: Fields = isArray ? new Array(object.length) : empty;
    const lost: string[] = [];

    this.#parents.push(object);
    for (const key of isArray ? object.keys() : listStoredKeys(object)) {
      const field = object[key];
      this.#path.push(key);
      if (this.#isLost(field)) lost.push(String(key));
      else json[key] = this.copy(field);
      this.#path.pop();
    }
    this.#parents.pop();

    this.#collectHiddenNames(object, json, lost);
    this.#addLoss(object, lost);
    return json;
  }

  /** Adds to `lost` the properties that JSON never sees: inherited, not enumerable, or symbols. */
  #collectHiddenNames(object: Fields, json: Fields, lost: string[]): void {
    const isArray = Array.isArray(object);
    const isLongArray =
      isArray && object.constructor === Array && object.length > MAX_SEARCHED_ITEMS;
    const ownNames = isLongArray ? [] : Object.getOwnPropertyNames(object);
    const hasHiddenState = isOpaque(object);
    const inheritedNames = this.#listInherited(object, hasHiddenState ? 'all' : 'getters');
    for (const name of ownNames.concat(inheritedNames)) {
      if (!Object.hasOwn(json, name)) lost.push(name);
    }

    const mayLoseSymbols = !isArray && (hasHiddenState || marked.has(object));
    if (mayLoseSymbols) {
      for (const [name, symbol] of SYMBOLS) {
        if (symbol in object) lost.push(name);
      }
    }
  }

  /** JSON cannot hold a cycle, a function or a symbol. */
  #isLost(field: unknown): boolean {
    if (typeof field === 'object') return this.#parents.includes(field);
    if (typeof field === 'function') return !hasToJson(field);
    return typeof field === 'symbol';
  }

  #listInherited(object: object, wanted: 'getters' | 'all'): string[] {
    const prototype = Object.getPrototypeOf(object);
    if (prototype === Object.prototype || prototype === Array.prototype) return [];

    const names = this.#membersByPrototype.get(prototype) ?? listClassMembers(object, wanted);
    this.#membersByPrototype.set(prototype, names);
    return names;
  }

  /** Records that these properties of the current object must become markers. */
  #addLoss(object: object, names: readonly string[]): void {
    if (names.length === 0) return;

    const lost = [...new Set(names)].filter((name) => {
      // A promise inside a value must not look as if it had resolved with an empty object.
      if (name === 'then') return types.isPromise(object) || marked.has(object);
      return !NEVER_MARKED.has(name);
    });
    const className = String(object.constructor?.name ?? 'Object');
    if (lost.length > 0)
      this.#addPart({ step: this.#step, className, ...marked.get(object), lost });
  }

  #addPart(part: Part): void {
    const key = JSON.stringify(part);
    const stored = this.parts.get(key) ?? { ...part, paths: [] };
    this.parts.set(key, stored);
    stored.paths.push([...this.#path]);
  }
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
    if (value === undefined) return true;
    return value !== null && hasToJson(value) && isEmpty(value.toJSON(''));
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

/**
 * The `id` of a Mongoose document is a getter for its `_id` as a string, which `toJSON` leaves out.
 */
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

const formatPath = (path: Path): string => path.map((key) => `.${key}`).join('');

/** Puts the parts into `json`, which it changes. A marker calls `onRead` before it throws. */
export function restoreParts(
  json: unknown,
  parts: readonly StoredPart[],
  errorClasses: readonly ErrorClass[],
  onRead: (step: string, error: Error) => void,
): unknown {
  const root: Fields = { json };
  for (const { paths, ...part } of parts) {
    for (const path of paths) {
      // Walk down the path, until `parent[key]` is the place of the part.
      let parent = root;
      let key: PropertyKey = 'json';
      for (const next of path) {
        parent = parent[key] as Fields;
        key = next;
        if (!Object.hasOwn(parent, key)) throw new TypeError(`it lacks value${formatPath(path)}`);
      }

      const plain = parent[key] as object;
      if ('lost' in part) {
        addMarkers(plain, part, path, onRead);
      } else if ('number' in part) {
        parent[key] = Number(part.number);
      } else if ('bigint' in part) {
        parent[key] = BigInt(part.bigint);
      } else {
        const error = restoreError(structuredClone(part.error), errorClasses);
        parent[key] = part.hasToJson && isError(error) ? withJson(error, plain) : error;
      }
    }
  }
  return root['json'];
}

/** Gives an error the fields and the result of its own `toJSON`. */
function withJson(error: Error, json: unknown): Error {
  const fields = typeof json === 'object' && json !== null ? json : {};
  for (const [name, value] of Object.entries(fields)) {
    if (!(name in error)) Object.assign(error, { [name]: value });
  }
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

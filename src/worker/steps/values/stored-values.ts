/*
 * The value of a step is stored as JSON, together with a list of the *parts* that JSON would change
 * or lose. For example, `{ at: new Date(0) }` becomes `{ "at": "1970-01-01T00:00:00.000Z" }`, with
 * a part that says that the path `at` has a Date. The API shows only the JSON, and
 * restored-values.ts rebuilds the value for the handler.
 *
 * - A built-in value keeps its kind (value-kinds.ts).
 * - An instance of another class keeps its fields, or those of its `toJSON`. What it has lost is
 *   recorded too (lost-members.ts), so that the task fails only if the handler uses that.
 */
import { types } from 'node:util';
import { MAX_JSON_DEPTH } from '../../../model/task.ts';
import {
  getClassName,
  hasToJson,
  isInstance,
  listClassMembers,
  listPrototypes,
} from '../../../model/util/class-members.ts';
import { isError } from '../../executors/describe-thrown.ts';
import { codedError } from '../../executors/errors.ts';
import type { SecretMask } from '../../executors/secret-mask.ts';
import { hookClass, hookClasses, listLostClasses } from './error-classes.ts';
import { describeLostPart, isCollection, isThenable, toLossError } from './json-loss.ts';
import {
  describeScalarShape,
  describeShape,
  isOpaque,
  isUnsetField,
  listStoredKeys,
  listSubclassMembers,
  withId,
  withOriginals,
} from './lost-members.ts';
import {
  type Fields,
  formatPath,
  instances,
  losses,
  type Part,
  type Shape,
  type StoredPart,
  SYMBOLS,
} from './restored-values.ts';
import { describeScalar } from './scalars.ts';
import { storeError, toErrorJson } from './stored-errors.ts';
import { findKind, KINDS, toBuffer } from './value-kinds.ts';

/**
 * No value that can be stored has more parts than this. The limit ends the walk through a graph of
 * objects that all refer to each other.
 */
const MAX_VISITS = 1 << 21;
/** These properties get no marker, because `await` and JSON read them from any object. */
const NEVER_MARKED = new Set(['constructor', 'then', 'toJSON']);

export interface SplitValue {
  /** JSON, or bytes if those are the whole value. */
  readonly json: unknown;
  readonly parts: StoredPart[];
  /** The bytes inside the value, in which base64 would hide a secret. */
  readonly buffers: Buffer[];
}

export const splitValue = (step: string, value: unknown, mask: SecretMask): SplitValue =>
  new ValueSplitter(step, mask).split(value);

/**
 * Walks through one value. It returns a copy for JSON, and collects the parts on the way. The
 * protected members serve the subclass in ../loose-values.ts.
 */
export class ValueSplitter {
  /** The key is the part's own JSON, or its shape, so that equal parts are merged. */
  readonly parts = new Map<string | Shape, StoredPart>();
  readonly buffers: Buffer[] = [];
  readonly #step: string;
  readonly #mask: SecretMask;
  /** The keys, and the objects, that lead from the root to the value that is being copied. */
  protected readonly path: (string | number)[] = [];
  readonly #parents: unknown[] = [];
  readonly #membersByPrototype = new Map<unknown, string[]>();
  readonly #classesByPrototype = new Map<unknown, string[]>();
  /** The shapes of the classes so far, by how an instance is stored and then by its prototype. */
  readonly #shapes = {
    fields: new Map<unknown, Shape>(),
    toJson: new Map<unknown, Shape>(),
    scalar: new Map<unknown, Shape>(),
  };
  #visits = 0;

  constructor(step: string, mask: SecretMask) {
    this.#step = step;
    this.#mask = mask;
  }

  /** Throws a TypeError for an iterator, and for a value that is too deep or large. */
  split(value: unknown): SplitValue {
    if (types.isUint8Array(value)) {
      const parts: StoredPart[] = Buffer.isBuffer(value)
        ? []
        : [{ kind: 'Uint8Array', paths: [[]] }];
      return { json: value, parts, buffers: [] };
    }

    const json = this.copy(value);
    return { json, parts: [...this.parts.values()], buffers: this.buffers };
  }

  protected copy(value: unknown): unknown {
    this.#visits += 1;
    if (this.#visits > MAX_VISITS)
      throw codedError(
        'checkpointsTooLarge',
        `the value of '${this.#step}' has too many parts: return only those that you need`,
      );

    if (typeof value !== 'object' || value === null) return this.copyPrimitive(value);
    if (types.isBoxedPrimitive(value)) return value;
    if (isError(value)) return this.#copyError(value);
    return this.copyObject(value);
  }

  protected copyPrimitive(value: unknown): unknown {
    if (typeof value === 'number' && !Number.isFinite(value)) {
      this.addPart({ number: String(value) });
      return null;
    }
    if (typeof value === 'bigint') return this.copyBigInt(value);

    if (Object.is(value, -0)) this.addPart({ number: '-0' });
    if (value === undefined) this.addPart({ kind: 'undefined' });
    return value;
  }

  protected copyBigInt(value: bigint): unknown {
    this.addPart({ kind: 'bigint' });
    return String(value);
  }

  /** Also returns plain JSON, for readers that do not restore errors, such as the API. */
  #copyError(error: Error): unknown {
    this.addPart({ error: storeError(error, this.#mask), hasToJson: hasToJson(error) });
    return toErrorJson(error, this.#mask);
  }

  protected copyObject(object: object): unknown {
    const restored = instances.get(object);
    // The shape of a scalar says whether its class is guarded.
    if (restored?.scalar === undefined) this.#addClasses(listLostClasses(object));
    if (restored !== undefined) {
      this.#addShape(restored.shape);
      if (restored.scalar === undefined) return this.copyFields(object, object);
      this.addPart({ scalar: restored.scalar });
      return (object as { toJSON(): unknown }).toJSON();
    }

    // PERF: most objects are plain, and need none of the tests for kinds.
    const prototype = Object.getPrototypeOf(object);
    const isPlain = prototype === Object.prototype || prototype === Array.prototype;
    const kind = isPlain ? null : findKind(object);
    if (kind !== null) return this.#copyKind(object, kind);
    if (hasToJson(object)) return this.#copyByToJson(object);

    this.refuseCollection(object);
    if (prototype === null) this.addPart({ kind: 'dictionary' });
    return this.#copyInstance(object);
  }

  #copyKind(value: object, kind: string): unknown {
    const isBytes = ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value);
    if (isBytes) this.buffers.push(toBuffer(value));

    const json = KINDS[kind]?.toJson(value as never);
    // A Map is built by reading all its members, so none of them can be a marker.
    const members = Array.isArray(json) ? json.flat(kind === 'Map' ? 1 : 0) : [];
    if (members.some((member) => member === value || this.#isLost(member)))
      return this.#copyInstance(value);

    this.addPart({ kind });
    if (types.isRegExp(value) && value.lastIndex > 0) this.addPart({ lastIndex: value.lastIndex });
    const areKeysContent = isBytes || kind === 'RawJSON';
    const fields = areKeysContent ? [] : Object.keys(value);
    const lostEarlier = losses.get(value)?.lost ?? [];
    this.addLoss(value, [...fields, ...lostEarlier, ...listSubclassMembers(value, kind)]);
    return Array.isArray(json) ? this.copyFields(json, value) : json;
  }

  #copyInstance(object: object): unknown {
    if (Array.isArray(object)) {
      const added = object.constructor === Array ? [] : listSubclassMembers(object, 'Array');
      return this.copyFields(
        object,
        object,
        added.filter((name) => !(name in [])),
      );
    }

    if (isInstance(object)) {
      this.#addShapeOf(object, 'fields');
      if (!isOpaque(object)) this.#addClasses(this.#watchClasses(object));
    }
    return this.copyFields(object, object);
  }

  /**
   * Returns the names of the instance's classes, whose `instanceof` will fail for a copy. Libraries
   * test their rows for a base class, and go on if the answer is false. So an instance with `toJSON`
   * has only its own class guarded.
   */
  #watchClasses(instance: object): string[] {
    return this.#classesByPrototype.getOrInsertComputed(Object.getPrototypeOf(instance), () => {
      if (hasToJson(instance)) {
        hookClass(instance.constructor);
        return [getClassName(instance)];
      }
      hookClasses(instance);
      return listPrototypes(instance).slice(0, -1).map(getClassName);
    });
  }

  #addClasses(classes: readonly string[]): void {
    if (classes.length > 0) this.addPart({ classes });
  }

  /** An object with `toJSON`, such as an ORM's row, loses whatever its JSON leaves out. */
  #copyByToJson(object: { toJSON(key: string): unknown }): unknown {
    const result = object.toJSON(String(this.path.at(-1) ?? ''));
    if (result === object) return this.#copyInstance(object);

    if (typeof result !== 'object' || result === null) {
      this.addPart({ scalar: describeScalar(object, result ?? null) });
      hookClass(object.constructor);
      this.#addShapeOf(object, 'scalar');
      return result ?? null;
    }
    if (isOpaque(result) || isError(result)) return this.copy(result);

    const json = withOriginals(this.withId(object, result), () => object) as object;
    if (!Array.isArray(json) && isInstance(object)) this.#addShapeOf(object, 'toJson');
    if (!Array.isArray(object) && isInstance(object)) this.#addClasses(this.#watchClasses(object));
    const ownNames = Array.isArray(object) ? [] : Object.keys(object);
    const hidden = [...ownNames, ...this.listLostGetters(object, json)];
    return this.copyFields(
      json,
      object,
      hidden.filter((name) => !(name in json)),
    );
  }

  protected withId(row: object, json: object): object {
    return this.listInherited(row, 'getters').includes('id') ? withId(row, json) : json;
  }

  protected listLostGetters(row: object, json: object): string[] {
    return this.listInherited(row, 'getters').filter(
      (name) => !Object.hasOwn(json, name) && !isUnsetField(row, name),
    );
  }

  protected refuseCollection(object: object): void {
    if (isCollection(object)) throw toLossError(formatPath(this.path) + describeLostPart(object));
  }

  /**
   * Copies the fields of `source`, which is `owner` itself or holds its data. `hidden` names further
   * properties that `owner` loses, unless they are stored after all.
   */
  protected copyFields(source: object, owner: object, hidden: readonly string[] = []): unknown {
    if (this.path.length >= MAX_JSON_DEPTH)
      throw toLossError(`${formatPath(this.path)} nests deeper than ${MAX_JSON_DEPTH} levels`);

    const isArray = Array.isArray(source);
    // PERF: an object without a prototype is slow, and only a field named `__proto__` needs one.
    const empty = Object.hasOwn(source, '__proto__') ? Object.create(null) : {};
    const json: Fields = isArray ? new Array(source.length) : empty;
    const lost: string[] = [];
    const hasRelations = !isArray && this.hasRelations(owner);

    this.#parents.push(owner);
    for (const key of isArray ? source.keys() : listStoredKeys(source as Fields)) {
      const field = (source as Fields)[key];
      this.path.push(key);
      if (this.#isLost(field) || (hasRelations && isThenable(field))) lost.push(String(key));
      else json[key] = this.copy(field);
      this.path.pop();
    }
    if (!isArray && !isInstance(owner)) this.copySymbolFields(source, json);
    this.#parents.pop();

    for (const name of [...listOwnNames(source), ...hidden]) {
      if (!Object.hasOwn(json, name)) lost.push(name);
    }
    this.addLoss(owner, lost);
    return json;
  }

  /** A promise in a field of an instance is an ORM's lazy relation. */
  protected hasRelations(owner: object): boolean {
    return isInstance(owner);
  }

  /** Copies fields such as `[Op.gt]` of Sequelize. Only `Symbol.for` can find a symbol again. */
  protected copySymbolFields(source: object, json: Fields): void {
    for (const key of Object.getOwnPropertySymbols(source)) {
      const symbol = Symbol.keyFor(key);
      if (symbol === undefined || !Object.prototype.propertyIsEnumerable.call(source, key))
        continue;
      const field = (source as Fields)[key];
      if (this.#isLost(field)) continue;

      const name = String(key);
      if (Object.hasOwn(json, name))
        throw toLossError(
          `${formatPath(this.path)} has both a symbol and a string as the key ${name}`,
        );
      this.addPart({ symbol });
      this.path.push(name);
      json[name] = this.copy(field);
      this.path.pop();
    }
  }

  /** JSON cannot hold a cycle, a function or a symbol. */
  #isLost(field: unknown): boolean {
    if (typeof field === 'object') return this.#parents.includes(field);
    if (typeof field === 'function') return !hasToJson(field);
    return typeof field === 'symbol';
  }

  protected listInherited(object: object, wanted: 'getters' | 'all'): string[] {
    const prototype = Object.getPrototypeOf(object);
    if (prototype === Object.prototype || prototype === Array.prototype) return [];
    return this.#membersByPrototype.getOrInsertComputed(prototype, () =>
      listClassMembers(object, wanted),
    );
  }

  #addShapeOf(instance: object, form: 'fields' | 'toJson' | 'scalar'): void {
    const shape = this.#shapes[form].getOrInsertComputed(Object.getPrototypeOf(instance), () =>
      form === 'scalar'
        ? describeScalarShape(this.#step, instance)
        : describeShape(this.#step, instance, form === 'toJson'),
    );
    // An instance that has nothing but its fields arrives as a plain object.
    const hasMembers = shape.getters.length + shape.methods.length > 0 || shape.tag !== undefined;
    if (hasMembers || form === 'scalar') this.#addShape(shape);
  }

  #addShape(shape: Shape): void {
    this.addPart({ shape }, shape);
  }

  /** Records that these properties of the current object must become markers. */
  protected addLoss(object: object, names: readonly string[]): void {
    if (names.length === 0) return;

    const lost = [...new Set(names)].filter((name) => {
      // A promise inside a value must not look as if it had resolved with an empty object.
      if (name === 'then') return types.isPromise(object) || losses.has(object);
      return !NEVER_MARKED.has(name);
    });
    const className = getClassName(object);
    if (lost.length > 0) this.addPart({ step: this.#step, className, ...losses.get(object), lost });
  }

  protected addPart(part: Part, key: string | Shape = JSON.stringify(part)): void {
    const { paths } = this.parts.getOrInsertComputed(key, () => ({ ...part, paths: [] }));
    paths.push([...this.path]);
  }
}

/** Includes the properties that JSON never sees, such as the markers of a restored object. */
function listOwnNames(object: object): string[] {
  const allNames = Object.getOwnPropertyNames(object);
  // PERF: the indexes of an array precede its `length`, and there may be a million of them.
  const names = Array.isArray(object) ? allNames.slice(allNames.lastIndexOf('length')) : allNames;
  const markedSymbols = losses.get(object)?.lost.filter((name) => SYMBOLS.has(name));
  return markedSymbols === undefined ? names : [...names, ...markedSymbols];
}

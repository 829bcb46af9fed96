/*
 * Rebuilds the value of a step from its JSON and its parts (stored-values.ts).
 *
 * A property that could not be stored becomes a *marker*, which fails the task when it is used. For
 * example, a step may return the Response of `fetch`, but reading its `status` afterwards fails
 * instead of giving undefined. An instance of a class gets a prototype of markers in place of its
 * class.
 */
import { types } from 'node:util';
import { defineHidden } from '../../../model/util/class-members.ts';
import { isError } from '../../executors/describe-thrown.ts';
import { codedError } from '../../executors/errors.ts';
import { watchCopy } from './error-classes.ts';
import { createScalarPrototype, restoreScalar, type Scalar, scalars } from './scalars.ts';
import type { StoredError } from './stored-errors.ts';
import { KINDS } from './value-kinds.ts';

export type Path = readonly (string | number)[];
export type Fields = Record<PropertyKey, unknown>;

/** The object that has lost something: its class, and the step that returned it first. */
interface Origin {
  readonly className: string;
  readonly step: string;
}

/** Properties of a single object that were not stored. */
export interface Loss extends Origin {
  readonly lost: readonly string[];
}

/** What all instances of a class have lost. */
export interface Shape extends Origin {
  readonly getters: readonly string[];
  readonly methods: readonly string[];
  /** Whether the stored fields are what the instance means in JSON. */
  readonly hasToJson: boolean;
  /** The `Symbol.toStringTag` of an object such as a Response. */
  readonly tag?: string;
  /** Only for a scalar: `instanceof` with its own class must fail (error-classes.ts). */
  readonly isClassGuarded?: true;
}

export type Part =
  | Loss
  | { readonly shape: Shape }
  | { readonly scalar: Scalar }
  /** The classes of an instance, which its copy lacks (error-classes.ts). */
  | { readonly classes: readonly string[] }
  /** A name in KINDS, `undefined`, `bigint`, or `dictionary` for an object without a prototype. */
  | { readonly kind: string }
  | { readonly error: StoredError; readonly hasToJson: boolean }
  /** The object's field with the name `String(Symbol.for(symbol))` has that symbol as its key. */
  | { readonly symbol: string }
  | { readonly lastIndex: number }
  | { readonly number: string }
  | { readonly bigint: string };
/** Equal parts, such as the getters of many rows, are stored once. */
export type StoredPart = Part & { readonly paths: Path[] };

/** The names under which lost symbols are stored. */
export const SYMBOLS = new Map<string, symbol>(
  [Symbol.iterator, Symbol.asyncIterator, Symbol.toPrimitive].map((symbol) => [
    String(symbol),
    symbol,
  ]),
);

/**
 * What restored objects have lost. If a later step returns such an object, the error must still
 * name the step that originally lost the parts.
 */
export const losses = new WeakMap<object, Loss>();
export const instances = new WeakMap<
  object,
  { readonly shape: Shape; readonly path: Path; readonly scalar?: Scalar }
>();

export interface RestoreOptions {
  restoreError(stored: StoredError): unknown;
  /** A marker calls this before it throws. */
  onLostPartRead(step: string, error: Error): void;
  /** Called instead of answering `instanceof` wrongly for an instance. */
  onClassTested(className: string): void;
}

export const formatPath = (path: Path): string => path.map((key) => `.${key}`).join('');

/** Puts the parts into `json`, which it changes. */
export function restoreParts(
  json: unknown,
  parts: readonly StoredPart[],
  options: RestoreOptions,
): unknown {
  const targets = parts.flatMap(({ paths, ...part }) => {
    const restore = createRestorer(part, options);
    return paths.map((path) => ({ path, restore, rank: getRank(part) }));
  });
  // A Map is built from entries that are complete already, so the deepest parts come first.
  targets.sort((a, b) => b.path.length - a.path.length || a.rank - b.rank);

  const root: Fields = { json };
  for (const { path, restore } of targets) {
    let parent = root;
    let key: PropertyKey = 'json';
    for (const next of path) {
      if (!Object.hasOwn(parent, key)) throw new TypeError(`it lacks value${formatPath(path)}`);
      parent = parent[key] as Fields;
      key = next;
    }
    // JSON leaves out a field that is undefined, and its name may be `__proto__`.
    if (Object.hasOwn(parent, key)) parent[key] = restore(parent[key], path);
    else setField(parent, key, restore(undefined, path));
  }
  return root['json'];
}

/** Among the parts at one path, those that create an object come before those that mark it. */
const getRank = (part: Part): number =>
  'lost' in part || 'shape' in part || 'lastIndex' in part ? 1 : 0;

type Restorer = (json: unknown, path: Path) => unknown;

function createRestorer(part: Part, options: RestoreOptions): Restorer {
  if ('lost' in part) return (json, path) => addMarkers(json as object, part, path, options);
  if ('shape' in part) return createInstanceRestorer(part.shape, options);
  if ('scalar' in part) return (json) => restoreScalar(json, part.scalar);
  if ('classes' in part)
    return (json) => {
      watchCopy(json as object, { lostClasses: part.classes, onTested: options.onClassTested });
      return json;
    };
  if ('symbol' in part) return (json) => restoreSymbolKey(json as Fields, Symbol.for(part.symbol));
  if ('lastIndex' in part) return (json) => Object.assign(json as RegExp, part);
  if ('number' in part) return () => Number(part.number);
  if ('bigint' in part) return () => BigInt(part.bigint);
  if ('error' in part)
    return (json) => {
      const error = options.restoreError(structuredClone(part.error));
      return part.hasToJson && isError(error) ? withJson(error, json) : error;
    };

  if (part.kind === 'undefined') return () => undefined;
  if (part.kind === 'bigint') return (json) => BigInt(json as string);
  if (part.kind === 'dictionary') return (json) => Object.setPrototypeOf(json, null);

  const kind = KINDS[part.kind];
  if (kind === undefined)
    throw new TypeError(`this worker does not know the kind ${part.kind}, so upgrade the worker`);
  return (json) => kind.restore(json as never);
}

function restoreSymbolKey(object: Fields, symbol: symbol): Fields {
  setField(object, symbol, object[String(symbol)]);
  delete object[String(symbol)];
  return object;
}

/** Gives an error the fields and the result of its own `toJSON`. */
function withJson(error: Error, json: unknown): Error {
  const fields = typeof json === 'object' && json !== null ? json : {};
  for (const [name, value] of Object.entries(fields)) {
    if (!(name in error)) Object.assign(error, { [name]: value });
  }
  return Object.defineProperty(error, 'toJSON', { value: () => json, configurable: true });
}

/** PERF: a row of an ORM has a hundred methods, so all rows of a value share their markers. */
function createInstanceRestorer(shape: Shape, options: RestoreOptions): Restorer {
  const prototypes = new Map<'fields' | 'scalar' | 'time', object>();

  return (json, path) => {
    const instance = json as object;
    const scalar = scalars.get(instance);
    instances.set(instance, { shape, path, ...(scalar && { scalar }) });

    const scalarForm = types.isDate(instance) ? 'time' : 'scalar';
    const form = scalar === undefined ? 'fields' : scalarForm;
    // Libraries of dates test a value for their own class first, and then accept a `Date`.
    if (form === 'scalar' && shape.isClassGuarded)
      watchCopy(instance, { lostClasses: [shape.className], onTested: options.onClassTested });

    const prototype = prototypes.getOrInsertComputed(form, () => {
      const markers = createMarkers(shape, options);
      return form === 'fields' ? markers : createScalarPrototype(markers, form);
    });
    return Object.setPrototypeOf(instance, prototype);
  };
}

function createMarkers(shape: Shape, options: RestoreOptions): object {
  const fail = (instance: object, name: string): never =>
    failOnUse(shape, [...(instances.get(instance)?.path ?? []), name], options);

  const { prototype } = Object.defineProperty(class {}, 'name', { value: shape.className });
  for (const name of shape.getters) defineMarker(prototype, name, (self) => fail(self, name));
  for (const name of shape.methods)
    defineHidden(prototype, SYMBOLS.get(name) ?? name, function (this: object) {
      fail(this, name);
    });
  if (shape.tag !== undefined) defineHidden(prototype, Symbol.toStringTag, shape.tag);
  if (shape.hasToJson)
    defineHidden(prototype, 'toJSON', function (this: object) {
      return { ...this };
    });
  return prototype;
}

function addMarkers(target: object, loss: Loss, path: Path, options: RestoreOptions): object {
  losses.set(target, loss);
  for (const name of loss.lost)
    defineMarker(target, name, () => failOnUse(loss, [...path, name], options));
  return target;
}

/**
 * Markers are not enumerable, so a copy such as `{ ...value }` skips them, like a class's getters.
 */
function defineMarker(target: object, name: string, fail: (self: object) => never): void {
  const key = SYMBOLS.get(name) ?? name;
  Object.defineProperty(target, key, {
    enumerable: false,
    configurable: true,
    get() {
      fail(this);
    },
    set(value) {
      setField(this, key, value);
    },
  });
}

function failOnUse({ step, className }: Origin, path: Path, options: RestoreOptions): never {
  const error = codedError(
    'invalidStep',
    `the handler reads value${formatPath(path).slice(-200)} of step '${step}', but JSON has lost that part of the ${className}: read it inside the step, and return it as plain data. A retry runs that step again`,
  );
  options.onLostPartRead(step, error);
  throw error;
}

function setField(target: object, key: PropertyKey, value: unknown): void {
  Object.defineProperty(target, key, {
    value,
    enumerable: true,
    writable: true,
    configurable: true,
  });
}

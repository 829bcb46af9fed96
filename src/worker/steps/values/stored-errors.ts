/**
 * Turns the error of a step into JSON and back. A handler may catch the error and test its class or
 * its `code`. A replay only has the stored copy, and must take the same branch.
 */

import { types } from 'node:util';
import {
  getClassName,
  hasToJson,
  isInstance,
  listClassMembers,
  listPrototypes,
} from '../../../model/util/class-members.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { ErrorClass } from '../../../protocol/handlers.ts';
import {
  isError,
  MAX_MESSAGE_CHARS,
  readMembers,
  readProperty,
} from '../../executors/describe-thrown.ts';
import {
  NonRetryableError,
  RetryAfterError,
  SkipError,
  StoppedError,
} from '../../executors/errors.ts';
import { safeString } from '../../executors/executor.ts';
import type { SecretMask } from '../../executors/secret-mask.ts';
import { hookClasses, listLostClasses, watchCopy } from './error-classes.ts';
import { getLostClass, listMarkedFields, markLostField } from './lost-error-fields.ts';

/** What a step has thrown, as JSON. */
export type StoredError =
  | {
      readonly thrown: unknown;
      /** Like `classes`, for an instance that is no error. */
      readonly thrownClasses?: readonly string[];
      readonly scalars?: readonly StoredScalar[];
    }
  | {
      /** The names of the error's class and of all its superclasses. */
      readonly classes: readonly string[];
      readonly name: string;
      readonly message: string;
      readonly stack: string;
      readonly fields: object;
      readonly scalars?: readonly StoredScalar[];
      /**
       * The error's properties with `Symbol.for` keys, by which libraries recognize their errors.
       */
      readonly symbolMarks?: object;
      readonly cause?: StoredError;
      /** The members of an AggregateError or a SuppressedError. */
      readonly errors?: readonly StoredError[];
    };

/**
 * A value inside `fields` or `thrown` that JSON cannot hold, such as the Date in `retryAt`. An
 * instance of any other class is `lost`, and its text is the name of that class.
 */
type StoredScalar = readonly [
  path: readonly string[],
  kind: keyof typeof SCALARS | 'lost',
  text: string,
];

/** What a handler has asked of an error's copy in vain. Each function throws during a run. */
export interface LossListener {
  onClassTested(className: string): void;
  onFieldRead(path: string, className: string): void;
}

const SCALARS = {
  date: (text: string) => new Date(Number(text)),
  number: Number,
  bigint: BigInt,
  zodTraits: (text: string) => ({ traits: new Set(text.split(' ')) }),
};

const KNOWN_CLASSES: readonly ErrorClass[] = [
  AggregateError,
  DOMException,
  EvalError,
  RangeError,
  ReferenceError,
  SuppressedError,
  SyntaxError,
  TypeError,
  URIError,
  NonRetryableError,
  QuorateError,
  RetryAfterError,
  SkipError,
  StoppedError,
];

/** The limits for one thrown value, with its causes and members. */
const MAX_ERRORS = 16;
const MAX_FIELD_CHARS = 65_536;
const MAX_DEPTH = 8;
/** Fields with a value up to this length are kept even if larger ones have used up the room. */
const SHORT_CHARS = 256;
const MAX_FIELDS = 100;
/** The estimated size of any value other than a string, without its members. */
const NON_STRING_CHARS = 8;

/** HTTP clients attach the request to their errors, with its body and credentials. */
const REQUEST_FIELD = /^(?:config|request)$/;
const CREDENTIAL_FIELD =
  /(?:^auth|authorization|cookie|password|secret|api[-_]?key|(?:access|auth|refresh|session)[-_]?token)$/i;
const STANDARD_FIELDS = new Set(['name', 'message', 'stack', 'cause']);

/** Keeps the fields that are plain data, without secrets and credentials. Never throws. */
export function storeError(
  thrown: unknown,
  mask: SecretMask,
  maxFieldChars = MAX_FIELD_CHARS,
): StoredError {
  try {
    return new ErrorCopier(mask, maxFieldChars).copyThrown(thrown);
  } catch {
    return { thrown: 'something that cannot be described' };
  }
}

/** An error as plain JSON, with its name, its message and its fields, but without credentials. */
export function toErrorJson(error: Error, mask: SecretMask): unknown {
  const stored = storeError(error, mask);
  const shown = hasToJson(error) ? storeError(error.toJSON(''), mask) : stored;
  if ('thrown' in shown) return shown.thrown ?? null;
  return { name: shown.name, message: shown.message, ...shown.fields };
}

/** Copies one thrown value. Its causes and members share the limits on number and size. */
class ErrorCopier {
  readonly #mask: SecretMask;
  #remainingChars: number;
  #errorCount = 0;
  /** The scalars of the error that is being copied, and the keys that lead to the current field. */
  readonly #scalars: StoredScalar[] = [];
  readonly #keys: string[] = [];

  constructor(mask: SecretMask, maxFieldChars: number) {
    this.#mask = mask;
    this.#remainingChars = maxFieldChars;
  }

  copyThrown(thrown: unknown): StoredError {
    this.#errorCount++;
    const isObject = typeof thrown === 'object' && thrown !== null && !Array.isArray(thrown);
    if (!isObject) return { thrown: this.#copyData(thrown, []), ...this.#takeScalars() };

    hookClasses(thrown);
    if (isError(thrown)) return this.#copyError(thrown);
    const classes = listClasses(thrown);
    return {
      thrown: this.#copyFields(listFields(thrown), [thrown]),
      ...(classes.length > 1 && { thrownClasses: classes }),
      ...this.#takeScalars(),
    };
  }

  #takeScalars(): { scalars: StoredScalar[] } | null {
    return this.#scalars.length === 0 ? null : { scalars: this.#scalars.splice(0) };
  }

  #copyError(error: Error): StoredError {
    const copyText = (name: string, maxChars: number): string =>
      this.#mask.text(safeString(readProperty(error, name) ?? '').slice(0, maxChars));
    const members = readMembers(error);
    const isAggregate =
      Array.isArray(members) && (error instanceof AggregateError || members.some(isError));
    const names = listFields(error).filter((name) => !STANDARD_FIELDS.has(name));
    const marks = listMarks(error);
    const symbolMarks = marks.length > 0 && (this.#copyData(Object.fromEntries(marks), []) ?? {});
    // Only the scalars of `fields` are restored.
    this.#takeScalars();

    let stored: StoredError = {
      classes: listClasses(error),
      name: copyText('name', MAX_MESSAGE_CHARS),
      message: copyText('message', MAX_MESSAGE_CHARS),
      stack: copyText('stack', 2 * MAX_MESSAGE_CHARS),
      ...(symbolMarks && { symbolMarks }),
      fields: this.#copyFields(names, [error]),
      ...this.#takeScalars(),
    };

    const hasRoom = (): boolean => this.#errorCount < MAX_ERRORS;
    if (error.cause !== undefined && hasRoom())
      stored = { ...stored, cause: this.copyThrown(error.cause) };
    if (!isAggregate) return stored;

    const errors = members.flatMap((member) => (hasRoom() ? [this.copyThrown(member)] : []));
    return { ...stored, errors };
  }

  /** Copies fields of the last object in `path`. The objects before it are its parents. */
  #copyFields(names: readonly string[], path: readonly unknown[]): object {
    const fields: [name: string, value: unknown][] = [];
    for (const name of names.slice(0, MAX_FIELDS)) {
      if (name.length > SHORT_CHARS || this.#mask.field(name) !== name) continue;

      const value = readProperty(path.at(-1), name);
      const isRequest = typeof value === 'object' && REQUEST_FIELD.test(name);
      if (isRequest || CREDENTIAL_FIELD.test(name)) continue;

      // zod answers `instanceof ZodError` from these names, and ignores the prototype.
      const traits = name === '_zod' && readProperty(value, 'traits');
      if (types.isSet(traits)) {
        this.#scalars.push([[...this.#keys, name], 'zodTraits', [...traits].join(' ')]);
        continue;
      }

      const lostClass = isLostInstance(value)
        ? getClassName(value)
        : getLostClass(path.at(-1), name);
      if (lostClass !== undefined && this.#remainingChars > 0)
        this.#scalars.push([[...this.#keys, name], 'lost', lostClass]);

      fields.push([name, value]);
      this.#remainingChars -= name.length;
    }
    return Object.fromEntries(
      fields.map(([name, value]) => [name, this.#copyField(name, value, path)]),
    );
  }

  #copyField(key: string, value: unknown, parents: readonly unknown[]): unknown {
    this.#keys.push(key);
    const copy = this.#copyData(value, parents);
    this.#keys.pop();
    return copy;
  }

  /** Returns undefined for a value that does not fit, or that is not plain data. */
  #copyData(value: unknown, parents: readonly unknown[]): unknown {
    const chars = typeof value === 'string' ? value.length + '""'.length : NON_STRING_CHARS;
    const isShortTopField = parents.length <= 1 && chars <= SHORT_CHARS;
    if (chars > this.#remainingChars && !isShortTopField) return undefined;
    this.#remainingChars -= chars;

    if (typeof value === 'string') return this.#mask.field(value);
    if (value === null || typeof value === 'boolean' || Number.isFinite(value)) return value;
    if (typeof value === 'number') this.#scalars.push([[...this.#keys], 'number', String(value)]);
    if (typeof value === 'bigint') this.#scalars.push([[...this.#keys], 'bigint', String(value)]);
    if (typeof value !== 'object') return undefined;

    const isCycle = parents.includes(value);
    if (isCycle || parents.length > MAX_DEPTH) return undefined;
    if (types.isDate(value)) {
      this.#scalars.push([[...this.#keys], 'date', String(+value)]);
      return value.toJSON();
    }

    const path = [...parents, value];
    if (Array.isArray(value))
      return value.flatMap((item, index) =>
        this.#remainingChars > 0 ? [this.#copyField(String(index), item, path)] : [],
      );
    if (isInstance(value)) return undefined;
    return this.#copyFields([...Object.keys(value), ...listMarkedFields(value)], path);
  }
}

const isLostInstance = (value: unknown): value is object =>
  typeof value === 'object' &&
  value !== null &&
  !Array.isArray(value) &&
  !types.isDate(value) &&
  isInstance(value);

/**
 * Rebuilds a stored error, without calling its constructor. The error gets the most specific of its
 * original classes that is either `declared` by the handler or in KNOWN_CLASSES.
 */
export function restoreError(
  stored: StoredError,
  declared: readonly ErrorClass[],
  restoreInner = (inner: StoredError): unknown => restoreError(inner, declared),
): unknown {
  if (!('classes' in stored)) return stored.thrown;

  const { classes, fields, scalars: _, symbolMarks = {}, cause, errors, ...texts } = stored;
  const errorClass = findClass(classes, [...declared, ...KNOWN_CLASSES]) ?? Error;
  const error = Object.setPrototypeOf(new Error(), errorClass.prototype);

  const define = (values: object, { enumerable = false } = {}): void => {
    for (const [name, value] of Object.entries(values))
      Object.defineProperty(error, name, { value, enumerable, writable: true, configurable: true });
  };
  define(fields, { enumerable: true });
  define(texts);
  for (const [key, value] of Object.entries(symbolMarks))
    Object.defineProperty(error, Symbol.for(key), { value, writable: true, configurable: true });
  if (cause) define({ cause: restoreInner(cause) });

  const members = errors?.map((member) => restoreInner(member));
  if (members === undefined) return error;
  const [suppressed, ofDisposal] = members;
  define(texts.name === 'SuppressedError'
    ? { suppressed, error: ofDisposal }
    : { errors: members });

  return error;
}

/**
 * Like `restoreError`, for a task with exact values. The fields keep their dates and numbers, and
 * `listener` is told if the handler asks for a class or a field that the copy has lost.
 */
export function restoreExactError(
  stored: StoredError,
  declared: readonly ErrorClass[],
  listener: LossListener,
): unknown {
  const isStoredError = 'classes' in stored;
  const data = restoreScalars(isStoredError ? stored.fields : stored.thrown, stored.scalars);
  const restoreInner = (inner: StoredError) => restoreExactError(inner, declared, listener);
  const copy = isStoredError ? restoreError(stored, declared, restoreInner) : data;
  markLostFields(copy, stored.scalars ?? [], listener);

  const classes = isStoredError ? stored.classes : stored.thrownClasses;
  if (classes === undefined) return copy;
  const thrownClass = isStoredError ? undefined : findClass(classes, declared);
  if (thrownClass !== undefined) Object.setPrototypeOf(copy, thrownClass.prototype);

  const keptClasses = listClasses(copy as object);
  const lostClasses = classes.filter((name) => !keptClasses.includes(name));
  watchCopy(copy as object, { lostClasses, onTested: listener.onClassTested });
  return copy;
}

function markLostFields(
  copy: unknown,
  scalars: readonly StoredScalar[],
  listener: LossListener,
): void {
  for (const [path, kind, className] of scalars) {
    if (kind !== 'lost') continue;
    const owner = path.slice(0, -1).reduce<unknown>(readProperty, copy);
    if (typeof owner !== 'object' || owner === null) continue;
    markLostField(owner, path.at(-1) ?? '', className, () =>
      listener.onFieldRead(path.join('.'), className),
    );
  }
}

/** Changes `data`, and returns it. */
function restoreScalars(data: unknown, scalars: readonly StoredScalar[] = []): unknown {
  const root = { data };
  for (const [path, kind, text] of scalars) {
    if (kind === 'lost') continue;
    const keys = ['data', ...path];
    const parent = keys.slice(0, -1).reduce<unknown>(readProperty, root);
    const field = {
      value: SCALARS[kind](text),
      enumerable: true,
      writable: true,
      configurable: true,
    };
    Object.defineProperty(parent, keys.at(-1) as string, field);
  }
  return root.data;
}

const findClass = (names: readonly string[], candidates: readonly ErrorClass[]) =>
  names.flatMap((name) => candidates.filter((candidate) => candidate.name === name))[0];

/** The names of an object's classes, beginning with the most specific. */
const listClasses = (value: object): string[] => [
  ...listLostClasses(value),
  ...listPrototypes(value).map((prototype) => safeString(prototype.constructor?.name)),
];

/** A thrown value, with its causes and the members of aggregates at any depth. */
export function listWrappedErrors(thrown: unknown): unknown[] {
  const found = [thrown];
  for (let index = 0; index < Math.min(found.length, MAX_ERRORS); index++) {
    const cause = readProperty(found[index], 'cause');
    const members = readMembers(found[index]);
    if (cause != null) found.push(cause);
    if (Array.isArray(members)) found.push(...members.slice(0, MAX_ERRORS));
  }
  return found;
}

/** Lists an error's `symbolMarks`. Only primitive values are kept. */
function listMarks(error: object): [key: string, value: unknown][] {
  const owners = [error, ...listPrototypes(error)];
  const marks: [string, unknown][] = [];
  for (const symbol of owners.flatMap((owner) => Object.getOwnPropertySymbols(owner))) {
    const key = Symbol.keyFor(symbol);
    if (!key) continue;

    const value = readProperty(error, symbol);
    const isPrimitive = value !== Object(value);
    if (isPrimitive) marks.push([key, value]);
  }
  return marks;
}

/**
 * Lists an object's fields and inherited getters. The getters are included because they may read
 * private fields, which a restored copy would lack.
 */
function listFields(value: object): string[] {
  const getters = listClassMembers(value, 'getters');
  return [...new Set([...Object.getOwnPropertyNames(value), ...getters])];
}

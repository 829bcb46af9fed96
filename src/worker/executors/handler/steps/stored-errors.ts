import { QuorateError } from '../../../../protocol/errors.js';
import type { ErrorClass } from '../../../../protocol/handlers.js';
import {
  isError,
  MAX_MESSAGE_CHARS,
  NonRetryableError,
  RetryAfterError,
  readProperty,
  SkipError,
  StoppedError,
} from '../../errors.js';
import { safeString } from '../../executor.js';
import type { SecretMask } from '../../mask.js';

/** What a step has thrown, as JSON. */
export type StoredError =
  | { readonly thrown: unknown }
  | {
      /** The names of the error's class and of all its superclasses. */
      readonly classes: readonly string[];
      readonly name: string;
      readonly message: string;
      readonly stack: string;
      readonly fields: object;
      /**
       * The error's properties with `Symbol.for` keys, by which libraries recognize their errors.
       */
      readonly symbolMarks?: object;
      readonly cause?: StoredError;
      /** The members of an AggregateError. */
      readonly errors?: readonly StoredError[];
    };

const KNOWN_CLASSES: readonly ErrorClass[] = [
  AggregateError,
  DOMException,
  EvalError,
  RangeError,
  ReferenceError,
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
  let errorCount = 0;
  let room = maxFieldChars;

  const copyData = (value: unknown, parents: readonly unknown[]): unknown => {
    const chars = typeof value === 'string' ? value.length + 2 : 8;
    if (chars > room && (parents.length > 1 || chars > SHORT_CHARS)) return undefined;
    room -= chars;

    if (typeof value === 'string') return mask.findLeak(value) === null ? value : mask.text(value);
    if (value === null || typeof value === 'boolean' || Number.isFinite(value)) return value;
    if (typeof value !== 'object' || parents.length > MAX_DEPTH || parents.includes(value)) return;
    if (value instanceof Date) return value.toJSON();

    const path = [...parents, value];
    if (Array.isArray(value))
      return value.flatMap((item) => (room > 0 ? [copyData(item, path)] : []));
    return listPrototypes(value).length > 1 ? undefined : copyFields(Object.keys(value), path);
  };

  const copyFields = (names: readonly string[], path: readonly unknown[]): object => {
    const fields = names
      .slice(0, MAX_FIELDS)
      .filter((name) => name.length <= SHORT_CHARS && mask.findLeak(name) === null)
      .map((name) => [name, readProperty(path.at(-1), name)] as const)
      .filter(([name]) => !CREDENTIAL_FIELD.test(name))
      .filter(([name, value]) => typeof value !== 'object' || !REQUEST_FIELD.test(name));
    for (const [name] of fields) room -= name.length;
    return Object.fromEntries(fields.map(([name, value]) => [name, copyData(value, path)]));
  };

  const store = (error: unknown): StoredError => {
    errorCount++;
    if (typeof error !== 'object' || error === null || Array.isArray(error))
      return { thrown: copyData(error, []) };
    if (!isError(error)) return { thrown: copyFields(listFields(error), [error]) };

    const text = (name: string, maxChars: number): string =>
      mask.text(safeString(readProperty(error, name) ?? '').slice(0, maxChars));
    const members = readProperty(error, 'errors');
    const isAggregate =
      Array.isArray(members) && (error instanceof AggregateError || members.some(isError));
    const names = listFields(error).filter((name) => !STANDARD_FIELDS.has(name));
    const marks = listMarks(error);

    return {
      classes: listPrototypes(error).map((each) => safeString(each.constructor?.name)),
      name: text('name', MAX_MESSAGE_CHARS),
      message: text('message', MAX_MESSAGE_CHARS),
      stack: text('stack', 2 * MAX_MESSAGE_CHARS),
      ...(marks.length > 0 && { symbolMarks: copyData(Object.fromEntries(marks), []) ?? {} }),
      fields: copyFields(names, [error]),
      ...(error.cause !== undefined && errorCount < MAX_ERRORS && { cause: store(error.cause) }),
      ...(isAggregate && {
        errors: members.flatMap((member) => (errorCount < MAX_ERRORS ? [store(member)] : [])),
      }),
    };
  };

  try {
    return store(thrown);
  } catch {
    return { thrown: 'something that cannot be described' };
  }
}

/**
 * Rebuilds a stored error, without calling its constructor. The error gets the most specific of its
 * original classes that is either `declared` by the handler or in KNOWN_CLASSES.
 */
export function restoreError(stored: StoredError, declared: readonly ErrorClass[]): unknown {
  if (!('classes' in stored)) return stored.thrown;

  const { classes, fields, symbolMarks = {}, cause, errors, ...texts } = stored;
  const candidates = [...declared, ...KNOWN_CLASSES];
  const [match = Error] = classes.flatMap((name) =>
    candidates.filter((each) => each.name === name),
  );
  const error = Object.setPrototypeOf(new Error(), match.prototype);

  const define = (values: object, enumerable: boolean): void => {
    for (const [name, value] of Object.entries(values))
      Object.defineProperty(error, name, { value, enumerable, writable: true, configurable: true });
  };
  define(fields, true);
  define(texts, false);
  for (const [key, value] of Object.entries(symbolMarks))
    Object.defineProperty(error, Symbol.for(key), { value, writable: true, configurable: true });
  if (cause) define({ cause: restoreError(cause, declared) }, false);
  if (errors) define({ errors: errors.map((member) => restoreError(member, declared)) }, false);

  return error;
}

/** A thrown value, with its causes and the members of aggregates at any depth. */
export function listWrappedErrors(thrown: unknown): unknown[] {
  const found = [thrown];
  for (let index = 0; index < Math.min(found.length, MAX_ERRORS); index++) {
    const cause = readProperty(found[index], 'cause');
    const members = readProperty(found[index], 'errors');
    if (cause != null) found.push(cause);
    if (Array.isArray(members)) found.push(...members.slice(0, MAX_ERRORS));
  }
  return found;
}

function listMarks(error: object): [key: string, value: unknown][] {
  return [error, ...listPrototypes(error)]
    .flatMap((each) => Object.getOwnPropertySymbols(each))
    .flatMap((symbol): [string, unknown][] => {
      const key = Symbol.keyFor(symbol);
      const value = key && readProperty(error, symbol);
      return key && value !== Object(value) ? [[key, value]] : [];
    });
}

export function listPrototypes(value: object): object[] {
  const prototype = Object.getPrototypeOf(value);
  return prototype === null ? [] : [prototype, ...listPrototypes(prototype)];
}

/**
 * Lists an object's fields and inherited getters. The getters are included because they may read
 * private fields, which a restored copy would lack.
 */
function listFields(value: object): string[] {
  const getters = listPrototypes(value)
    .slice(0, -1)
    .flatMap((prototype) => Object.entries(Object.getOwnPropertyDescriptors(prototype)))
    .flatMap(([name, { get }]) => (get === undefined ? [] : name));
  return [...new Set([...Object.getOwnPropertyNames(value), ...getters])];
}

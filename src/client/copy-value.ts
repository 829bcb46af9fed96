/*
 * Copies an argument that the user's own code will see again, as middleware sees a task. Unlike
 * structuredClone, the copy keeps its classes, so that middleware can still convert an instance, and
 * the check of inputs can still refuse it. What is only sent is converted (copy-request.ts).
 */
import { EventEmitter } from 'node:events';
import { types } from 'node:util';
import { MAX_JSON_DEPTH } from '../model/task.ts';
import {
  defineHidden,
  getTag,
  hasToJson,
  isInstance,
  listClassMembers,
  listPrototypes,
} from '../model/util/class-members.ts';
import { stringifyPayload } from '../model/util/json-numbers.ts';
import { findLostGetter, findLostPrivateField } from './tasks/check-input.ts';

/** A deeper value will be refused, and copying all of it could overflow the stack. */
const MAX_DEPTH = 2 * MAX_JSON_DEPTH;

type Fields = Record<PropertyKey, unknown>;
/** Replaces a value that has `toJSON`. `path` has the keys that lead to the value. */
type Convert = (value: { toJSON(key: string): unknown }, path: readonly string[]) => unknown;

interface Walk {
  /** The copy of each object that has been seen, so that cycles end. */
  readonly copies: Map<object, object>;
  /** PERF: a large input has thousands of literals, and tracking them takes five times as long. */
  tracksLiterals: boolean;
  /** The keys that lead to the current part, by depth. */
  readonly path: (string | number)[];
  readonly convert: Convert | undefined;
}

/**
 * Functions, signals, streams and instances with private state are shared instead of copied. With
 * `convert`, the copy has no classes, but only the fields that JSON would send.
 */
export function copyValue<Value>(value: Value, convert?: Convert): Value {
  const walk: Walk = { copies: new Map(), tracksLiterals: false, path: [], convert };
  const copy = copyPart(value, walk, 0);
  // A cycle of literals was unrolled until the walk noticed it, so copy the value once more.
  if (walk.tracksLiterals) walk.copies.clear();
  return (walk.tracksLiterals ? copyPart(value, walk, 0) : copy) as Value;
}

/** `willBeCompared` is true inside a value whose copy `copyIfFaithful` checks as a whole. */
function copyPart(part: unknown, walk: Walk, depth: number, willBeCompared = false): unknown {
  if (typeof part !== 'object' || part === null || depth > MAX_DEPTH) return part;
  const known = walk.copies.get(part);
  if (known !== undefined) return known;
  if (willBeCompared) return copyObject(part, walk, depth, true);

  if (hasToJson(part)) {
    if (walk.convert) return walk.convert(part, walk.path.slice(0, depth).map(String));
    const isBuiltIn = types.isDate(part) || types.isTypedArray(part);
    if (!isBuiltIn) return copyIfFaithful(part, walk, depth);
  } else if (walk.convert ? !isScalar(part) : isLiteral(part)) {
    return copyLiteral(part, walk, depth);
  }
  return copyObject(part, walk, depth, false);
}

const isLiteral = (part: object): boolean =>
  Object.getPrototypeOf(part) === (Array.isArray(part) ? Array.prototype : Object.prototype);

const isScalar = (part: object): boolean =>
  !isLiteral(part) && (types.isBoxedPrimitive(part) || JSON.isRawJSON(part));

function copyLiteral(part: object, walk: Walk, depth: number): object {
  const copy: unknown[] | Fields = Array.isArray(part) ? [...part] : { ...part };
  walk.tracksLiterals ||= depth > MAX_JSON_DEPTH;
  if (walk.tracksLiterals) walk.copies.set(part, copy);

  const copyChild = (child: unknown, key: string | number): unknown => {
    walk.path[depth] = key;
    return copyPart(child, walk, depth + 1);
  };
  if (Array.isArray(copy)) {
    for (let index = 0; index < copy.length; index++)
      if (typeof copy[index] === 'object') copy[index] = copyChild(copy[index], index);
  } else {
    for (const key in copy)
      if (typeof copy[key] === 'object') copy[key] = copyChild(copy[key], key);
  }
  return copy;
}

/**
 * Middleware must convert a value with `toJSON`, such as the row of an ORM. Such a value may keep its
 * state where no copy reaches, as in a WeakMap or a proxy, and its copy would then send wrong data.
 */
function copyIfFaithful(part: object, walk: Walk, depth: number): object {
  const { copies } = walk;
  const earlierCopies = copies.size;
  try {
    const copy = types.isProxy(part) ? part : copyObject(part, walk, depth, true);
    if (copy === part || stringifyPayload(copy) === stringifyPayload(part)) return copy;
  } catch {
    // For example, the getter of a relation that has not been loaded throws.
  }

  // The copies of its parts may be unfinished, and another field may refer to the same parts.
  for (const seen of copies.keys().drop(earlierCopies)) copies.delete(seen);
  copies.set(part, part);
  return part;
}

function copyObject(part: object, walk: Walk, depth: number, willBeCompared: boolean): object {
  const copy = createShell(part);
  if (copy === null) return part;
  walk.copies.set(part, copy);
  const prototype = Object.getPrototypeOf(part);
  if (Object.getPrototypeOf(copy) !== prototype) Object.setPrototypeOf(copy, prototype);

  const copyChild = (child: unknown): unknown => copyPart(child, walk, depth + 1, willBeCompared);
  if (types.isMap(part))
    for (const [key, item] of part) Map.prototype.set.call(copy, key, copyChild(item));
  else if (types.isSet(part))
    for (const item of part) Set.prototype.add.call(copy, copyChild(item));

  // A subclass of a built-in class has fields too, such as the time zone of a date.
  if (prototype === Array.prototype)
    (part as unknown[]).forEach((item, index) => {
      Reflect.set(copy, index, copyChild(item));
    });
  else if (!types.isTypedArray(part)) copyFields(part as Fields, copy as Fields, copyChild);
  return copy;
}

/** Returns an object of the same built-in kind, without children, or null if it cannot be copied. */
function createShell(part: object): object | null {
  // Raw JSON cannot change, and its copy would be an ordinary object with the field `rawJSON`.
  if (JSON.isRawJSON(part)) return null;
  if (!isInstance(part) && !Array.isArray(part)) return getTag(part) === 'Object' ? {} : null;
  if (part.constructor === URL) return new URL(part as URL);
  if (part.constructor === URLSearchParams) return new URLSearchParams(part as URLSearchParams);
  if (findLostPrivateField(part) !== undefined) return null;

  const shell = createEmptyInstance(part);
  return shell !== null && usesPrivateMembers(part) ? delegateMethods(shell, part) : shell;
}

function createEmptyInstance(part: object): object | null {
  if (Array.isArray(part)) return new Array(part.length);
  // Buffer's own `slice` would share the memory.
  if (types.isTypedArray(part)) return Uint8Array.prototype.slice.call(part);
  if (types.isDate(part) || types.isArrayBuffer(part)) return structuredClone(part);
  if (types.isMap(part)) return new Map();
  if (types.isSet(part)) return new Set();

  // An instance without any field keeps its state elsewhere, such as in a WeakMap.
  const isData = getTag(part) === 'Object' && Reflect.ownKeys(part).length > 0;
  return isData && !(part instanceof EventEmitter) ? {} : null;
}

/**
 * Only the original can run a method that calls a private method, so the copy passes its calls on.
 * With a getter or `toJSON`, the instance is no valid input, and its fields need no copy.
 */
function delegateMethods(shell: object, part: object): object | null {
  if (hasToJson(part) || findLostGetter(part) !== undefined) return null;

  for (const name of listClassMembers(part, 'all')) {
    const method: unknown = Reflect.get(part, name);
    if (typeof method === 'function' && name !== 'constructor')
      defineHidden(shell, name, method.bind(part));
  }
  return shell;
}

/** Also matches the helpers into which TypeScript, esbuild and Babel compile private members. */
const PRIVATE_MEMBER = /\bthis\.#|private\w*\(this\b/i;
const usesPrivateMembersByPrototype = new WeakMap<object, boolean>();

const usesPrivateMembers = (part: object): boolean =>
  usesPrivateMembersByPrototype.getOrInsertComputed(Object.getPrototypeOf(part), () =>
    listPrototypes(part).some(
      ({ constructor: ownClass }) =>
        typeof ownClass === 'function' &&
        PRIVATE_MEMBER.test(Function.prototype.toString.call(ownClass)),
    ),
  );

/** A getter that JSON would read is read now. Other properties keep their kind. */
function copyFields(source: Fields, copy: Fields, copyChild: (child: unknown) => unknown): void {
  for (const key of Reflect.ownKeys(source)) {
    const property = Object.getOwnPropertyDescriptor(source, key) ?? {};
    const { enumerable = false } = property;
    const value = enumerable ? copyChild(source[key]) : undefined;
    const field = { value, enumerable, writable: true, configurable: true };
    Object.defineProperty(copy, key, enumerable ? field : property);
  }
}

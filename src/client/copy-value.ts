/*
 * Copies an argument that the user's own code will see again, as middleware sees a task. Unlike
 * structuredClone, the copy keeps its classes, so that middleware can still convert an instance, and
 * the check of inputs can still refuse it. What is only sent needs copy-request.ts instead.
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
/** Ends a quick copy that has gone too deep, probably because of a cycle. */
const TOO_DEEP = Symbol('too deep');

type Fields = Record<PropertyKey, unknown>;
/** The copy of each object that has been seen, so that cycles end. */
type Copies = Map<object, object>;

/** Functions, signals, streams and instances with private state are shared instead of copied. */
export function copyValue<Value>(value: Value): Value {
  try {
    return copyQuickly(value, new Map(), MAX_JSON_DEPTH) as Value;
  } catch (error) {
    if (error !== TOO_DEEP) throw error;
    return copyPart(value, new Map(), 0) as Value;
  }
}

/** PERF: an input of 128 KiB has thousands of literals and arrays, so this does not track those. */
function copyQuickly(value: unknown, copies: Copies, levels: number): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (levels === 0) throw TOO_DEEP;
  // A spread would drop a hidden `toJSON`, and so reveal the fields that it leaves out.
  if (hasToJson(value)) return copyPart(value, copies, 0);

  const prototype = Object.getPrototypeOf(value);
  if (prototype === Array.prototype) {
    const items = (value as unknown[]).slice();
    for (let index = 0; index < items.length; index++)
      if (typeof items[index] === 'object')
        items[index] = copyQuickly(items[index], copies, levels - 1);
    return items;
  }
  if (prototype !== Object.prototype) return copyPart(value, copies, 0);

  const fields: Fields = { ...value };
  for (const key in fields) {
    const field = fields[key];
    if (typeof field === 'object') fields[key] = copyQuickly(field, copies, levels - 1);
  }
  return fields;
}

/** `willBeCompared` is true inside a value whose copy `copyIfFaithful` checks as a whole. */
function copyPart(part: unknown, copies: Copies, depth: number, willBeCompared = false): unknown {
  if (typeof part !== 'object' || part === null || depth > MAX_DEPTH) return part;
  const known = copies.get(part);
  if (known !== undefined) return known;

  const hasOwnJson = hasToJson(part) && !types.isDate(part) && !types.isTypedArray(part);
  return hasOwnJson && !willBeCompared
    ? copyIfFaithful(part, copies, depth)
    : copyObject(part, copies, depth, willBeCompared);
}

/**
 * Middleware must convert a value with `toJSON`, such as the row of an ORM. Such a value may keep its
 * state where no copy reaches, as in a WeakMap or a proxy, and its copy would then send wrong data.
 */
function copyIfFaithful(part: object, copies: Copies, depth: number): object {
  const earlierCopies = copies.size;
  try {
    const copy = types.isProxy(part) ? part : copyObject(part, copies, depth, true);
    if (copy === part || stringifyPayload(copy) === stringifyPayload(part)) return copy;
  } catch {
    // For example, the getter of a relation that has not been loaded throws.
  }

  // The copies of its parts may be unfinished, and another field may refer to the same parts.
  for (const seen of copies.keys().drop(earlierCopies)) copies.delete(seen);
  copies.set(part, part);
  return part;
}

function copyObject(part: object, copies: Copies, depth: number, willBeCompared: boolean): object {
  const copy = createShell(part);
  if (copy === null) return part;
  copies.set(part, copy);
  const prototype = Object.getPrototypeOf(part);
  if (Object.getPrototypeOf(copy) !== prototype) Object.setPrototypeOf(copy, prototype);

  const copyChild = (child: unknown): unknown => copyPart(child, copies, depth + 1, willBeCompared);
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

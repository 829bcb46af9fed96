/** Checks the handlers that a user has passed to a worker, and describes them to the cluster. */
import { createHash } from 'node:crypto';
import { QuorateError } from '../../../protocol/errors.ts';
import type { CheckedHandler, Handlers } from '../../../protocol/handlers.ts';
import { getBatchSize } from './batches/batched.ts';

/** What the cluster needs to know about a worker's handlers. */
export interface HandlerInfo {
  readonly names: readonly string[];
  /**
   * The most attempts of each handler that may run at once. For handlers in processes, the limit
   * follows the number of ready processes, and is 0 while no process is ready.
   */
  readonly concurrency: { readonly [name: string]: number };
  /** A fingerprint of each input schema, by handler. */
  readonly schemas: { readonly [name: string]: string };
  /** The `size` of each batched handler. Only the worker itself uses these sizes. */
  readonly batchSizes?: { readonly [name: string]: number };
  /** Slots to add to the worker's default, for processes that run several tasks at once. */
  readonly extraSlots?: number;
}

const MAX_CONCURRENCY = 100_000;
const MAX_VISITED_OBJECTS = 10_000;

export const isHandler = (value: unknown): boolean =>
  typeof value === 'function' ||
  (typeof value === 'object' &&
    value !== null &&
    typeof (value as Partial<CheckedHandler>).run === 'function');

/** Throws `invalidRequest` for handlers that would be missed, or would fail every task. */
export function checkHandlers(handlers: Handlers): void {
  const fail = (detail: string): never => {
    throw new QuorateError('invalidRequest', detail);
  };

  if (typeof handlers !== 'object' || handlers === null || inheritsMethods(handlers))
    fail('handlers: expected a plain object of functions by name, as in { resize(input) {} }');

  for (const [name, handler] of Object.entries(handlers)) {
    if (!isHandler(handler)) fail(`handler '${name}': expected a function, or { input, run }`);

    const { errors = [] } = handler as Partial<CheckedHandler>;
    if (
      !Array.isArray(errors) ||
      !errors.every((errorClass) => errorClass?.prototype !== undefined)
    )
      fail(`handler '${name}': errors must be a list of classes`);
    const classNames = new Set(errors.map((errorClass) => errorClass.name));
    if (classNames.size < new Set(errors).size)
      fail(`handler '${name}': two classes in errors have the same name`);

    const schema = typeof handler === 'function' ? undefined : handler.input;
    if (schema !== undefined && typeof schema?.['~standard']?.validate !== 'function')
      fail(`handler '${name}': input must be a Standard Schema, as of zod, valibot or arktype`);
  }
}

/** True for a Map, an array or an instance of a class, whose methods Object.entries misses. */
function inheritsMethods(object: object): boolean {
  const prototype = Object.getPrototypeOf(object);
  // A prototype that has none itself is Object.prototype, perhaps that of another realm.
  if (prototype === null || Object.getPrototypeOf(prototype) === null) return false;
  return Object.getOwnPropertyNames(prototype).some((name) => name !== 'constructor');
}

/** Throws a RangeError if a handler's `concurrency` is invalid. */
export function describeHandlers(handlers: Handlers): HandlerInfo {
  const concurrency: Record<string, number> = {};
  const schemas: Record<string, string> = {};
  const batchSizes: Record<string, number> = {};

  for (const [name, handler] of Object.entries(handlers)) {
    if (typeof handler === 'function') continue;
    const { input, concurrency: max } = handler;
    if (input !== undefined) schemas[name] = fingerprint(input);

    const batchSize = getBatchSize(handler);
    if (batchSize !== undefined) batchSizes[name] = batchSize;

    if (max === undefined) continue;
    if (!Number.isInteger(max) || max < 1 || max > MAX_CONCURRENCY)
      throw new RangeError(
        `concurrency of handler '${name}': expected a whole number from 1 to ${MAX_CONCURRENCY}, got ${max}`,
      );
    concurrency[name] = max;
  }

  return { names: Object.keys(handlers), concurrency, schemas, batchSizes };
}

/** A hash of a value's data and source code. It is only a hint: closures are invisible. */
export function fingerprint(root: unknown): string {
  const hash = createHash('sha256');
  // The loop also visits the objects that it adds to the set, and visits each of them only once.
  const objects = new Set<object>([{ root }]);
  for (const object of objects) {
    for (const [key, value] of readEntries(object)) {
      const isObject = typeof value === 'object' && value !== null && !(value instanceof RegExp);
      hash.update(`${key}=${isObject ? '' : String(value)};`);
      const isObjectOrFunction = Object(value) === value;
      if (isObjectOrFunction && objects.size < MAX_VISITED_OBJECTS) objects.add(value as object);
    }
  }
  return hash.digest('hex').slice(0, 12);
}

function readEntries(object: object): [string, unknown][] {
  try {
    if (object instanceof Set || object instanceof Map) return Object.entries([...object]);
    // An arktype schema references all other schemas, so hash only its own description.
    if ('expression' in object) return [['expression', String(object.expression)]];
    // zod keeps these behind getters that are not enumerable.
    const { shape, _zod } = object as { shape?: unknown; _zod?: { def?: unknown } };
    return Object.entries(_zod?.def ?? { ...object, shape });
  } catch {
    return [];
  }
}

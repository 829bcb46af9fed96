import { isDeepStrictEqual } from 'node:util';
import { deserialize, serialize } from 'node:v8';
import type { AnySchema } from '../../../../protocol/handlers.js';

/**
 * A task's input after its schema has parsed it. A schema can depend on the time or generate a
 * default, so later runs keep every value of this result. `clone` is absent if the schema did not
 * change the input.
 */
export interface ParsedInput {
  /** A structured clone in base64. */
  readonly clone?: string;
}

/**
 * Copies a parsed input before the handler can change it. Returns null if no equal copy can be
 * stored, for example of an instance of a class. The schema must then parse the input in each run.
 */
export function captureInput(raw: unknown, parsed: unknown): ParsedInput | null {
  try {
    if (isDeepStrictEqual(raw, parsed)) return {};
    const bytes = serialize(parsed);
    return isDeepStrictEqual(deserialize(bytes), parsed)
      ? { clone: bytes.toString('base64') }
      : null;
  } catch {
    return null;
  }
}

const restoreInput = (raw: unknown, { clone }: ParsedInput): unknown =>
  clone === undefined ? raw : deserialize(Buffer.from(clone, 'base64'));

export interface ResumedInput {
  /** The input for the handler. */
  readonly input: unknown;
  /** What to store in place of the earlier input, or null if there is nothing new to store. */
  readonly update: ParsedInput | null;
}

/**
 * Returns the input of a task that has begun its steps. A deploy may have changed the schema since
 * then, so the schema parses the original input again, but can only add fields. For example, the
 * stored `{ id: 1 }` and the new `{ id: 2, shipping: 0 }` give `{ id: 1, shipping: 0 }`.
 *
 * If the schema rejects the input or throws, the stored input is used, because the task's work is
 * half done. The result is a promise only if the schema is asynchronous.
 */
export function resumeInput(
  schema: AnySchema,
  raw: unknown,
  stored: ParsedInput,
): ResumedInput | Promise<ResumedInput> {
  const seen = restoreInput(raw, stored);
  const unchanged = { input: seen, update: null };

  const merge = (result: { readonly value?: unknown; readonly issues?: unknown }): ResumedInput => {
    if (result.issues !== undefined) return unchanged;
    const input = addFields(seen, result.value, () => true);
    if (input === seen) return unchanged;

    // A new field that cannot be stored must not keep the other new fields from being stored.
    const storable = addFields(seen, result.value, (field) => captureInput(null, field) !== null);
    return { input, update: storable === seen ? null : captureInput(raw, storable) };
  };

  try {
    // A schema may change its argument, which can be the very object that the handler will get.
    const result = schema['~standard'].validate(seen === raw ? structuredClone(raw) : raw);
    if (!('then' in result)) return merge(result);
    return Promise.resolve(result)
      .then(merge)
      .catch(() => unchanged);
  } catch {
    return unchanged;
  }
}

type Fields = Record<string, unknown>;

/** Adds the fields that only `parsed` has, at any depth. Returns `seen` itself if there are none. */
function addFields(seen: unknown, parsed: unknown, accepts: (field: unknown) => boolean): unknown {
  if (Array.isArray(seen) && Array.isArray(parsed)) {
    if (seen.length !== parsed.length || isReordered(seen, parsed)) return seen;
    const items = seen.map((item, index) => addFields(item, parsed[index], accepts));
    return items.every((item, index) => Object.is(item, seen[index])) ? seen : items;
  }
  if (!hasFields(seen) || !hasFields(parsed)) return seen;

  const changes: [string, unknown][] = [];
  for (const [name, field] of Object.entries(parsed)) {
    if (Object.hasOwn(seen, name)) {
      const merged = addFields(seen[name], field, accepts);
      if (!Object.is(merged, seen[name])) changes.push([name, merged]);
    } else if (accepts(field)) {
      changes.push([name, field]);
    }
  }
  return changes.length === 0 ? seen : { ...seen, ...Object.fromEntries(changes) };
}

const hasFields = (value: unknown): value is Fields =>
  Object.prototype.toString.call(value) === '[object Object]';

/**
 * Whether some field has the same values in both lists, but in another order. The schema has then
 * sorted the list differently, and an item would get the new fields of another item.
 */
function isReordered(seen: readonly unknown[], parsed: readonly unknown[]): boolean {
  const [first] = seen;
  if (!hasFields(first)) return false;

  return Object.keys(first).some((name) => {
    const read = (item: unknown) => (hasFields(item) ? String(item[name]) : '');
    const [before, after] = [seen.map(read), parsed.map(read)];
    return !isDeepStrictEqual(before, after) && isDeepStrictEqual(before.sort(), after.sort());
  });
}

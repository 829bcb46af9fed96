import { isDeepStrictEqual } from 'node:util';
import { deserialize, serialize } from 'node:v8';
import type { AnySchema } from '../../protocol/handlers.ts';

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

type Resuming = ResumedInput | Promise<ResumedInput>;

/**
 * Returns the input of a task that has begun its steps. A deploy may have changed the schema since
 * then, so the schema parses the original input again, but can only add fields. For example, the
 * stored `{ id: 1 }` and the new `{ id: 2, shipping: 0 }` give `{ id: 1, shipping: 0 }`.
 *
 * If the schema rejects the input or throws, the stored input is used, because the task's work is
 * half done. The result is a promise only if the schema is asynchronous.
 */
export function resumeInput(schema: AnySchema, raw: unknown, stored: ParsedInput): Resuming {
  const seen = restoreInput(raw, stored);
  const unchanged = { input: seen, update: null };

  const parse = (next: (parsed: unknown) => Resuming): Resuming => {
    const onResult = (result: { readonly value?: unknown; readonly issues?: unknown }) =>
      result.issues === undefined ? next(result.value) : unchanged;
    try {
      // A schema may change its argument, which can be the very object that the handler will get.
      const result = schema['~standard'].validate(
        Buffer.isBuffer(raw) ? Buffer.from(raw) : structuredClone(raw),
      );
      if (!('then' in result)) return onResult(result);
      return Promise.resolve(result)
        .then(onResult)
        .catch(() => unchanged);
    } catch {
      return unchanged;
    }
  };

  return parse((parsed) => {
    const hasNewFields = addFields(seen, parsed, parsed) !== seen;
    if (!hasNewFields) return unchanged;

    // A schema can generate keys, as when it indexes the lines of an order by random ids. Those
    // keys are not new fields, and would double the lines. A second parse tells the two apart.
    return parse((again) => {
      const input = addFields(seen, parsed, again);
      // A new field that cannot be stored must not keep the other new fields from being stored.
      const storable = addFields(
        seen,
        parsed,
        again,
        (field) => captureInput(null, field) !== null,
      );
      return { input, update: storable === seen ? null : captureInput(raw, storable) };
    });
  });
}

type Fields = Record<string, unknown>;

/**
 * Adds the fields of `parsed` that `seen` lacks, at any depth, if `again` has fields of those names
 * too. Returns `seen` itself if there are none.
 */
function addFields(
  seen: unknown,
  parsed: unknown,
  again: unknown,
  accepts = (_field: unknown) => true,
): unknown {
  if (Array.isArray(seen) && Array.isArray(parsed) && Array.isArray(again)) {
    if (seen.length !== parsed.length || isReordered(seen, parsed)) return seen;
    const items = seen.map((item, index) => addFields(item, parsed[index], again[index], accepts));
    return items.every((item, index) => Object.is(item, seen[index])) ? seen : items;
  }
  if (!hasFields(seen) || !hasFields(parsed) || !hasFields(again)) return seen;

  const changes: [string, unknown][] = [];
  for (const [name, field] of Object.entries(parsed)) {
    if (Object.hasOwn(seen, name)) {
      const merged = addFields(seen[name], field, again[name], accepts);
      if (!Object.is(merged, seen[name])) changes.push([name, merged]);
    } else if (Object.hasOwn(again, name) && accepts(field)) {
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
  if (hasFields(first))
    return Object.keys(first).some((name) => {
      const read = (item: unknown) => (hasFields(item) ? item[name] : undefined);
      return isReordered(seen.map(read), parsed.map(read));
    });

  const [before, after] = [seen.map(String), parsed.map(String)];
  return !isDeepStrictEqual(before, after) && isDeepStrictEqual(before.sort(), after.sort());
}

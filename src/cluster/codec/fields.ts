import { CodecError } from './bytes.js';
import { validateJson, sameJson } from './json.js';
import type { Json } from '../../model/model.js';

/** Compares, writes and reads all fields of a table in model/model.ts. */

const same = (a: unknown, b: unknown): boolean =>
  a === b || (typeof a === 'object' && sameJson(a as Json, b as Json));

type Comparison = (a: object, b: object) => boolean;
type Finder = (a: object, b: object) => string[] | null;
const finders = new Map<object, Finder>();

/**
 * Returns a function that tells whether two objects hold the identical value in each field of the
 * table. They usually do, because defaults are shared objects.
 * PERF: the generated function reads each field with one inline access. A loop over names costs a
 * microsecond a task.
 */
export function compileComparison(table: object): Comparison {
  const tests = Object.keys(table).map((name) => `a.${name} === b.${name}`);
  return new Function('a', 'b', `return ${tests.join(' && ')}`) as Comparison;
}

/** The names of the fields that are not identical, or null. Generated like `compileComparison`. */
function findDifferent<Table extends object>(
  table: Table,
  a: Table,
  b: Table,
): Extract<keyof Table, string>[] | null {
  let finder = finders.get(table);
  if (finder === undefined) {
    const tests = Object.keys(table).map(
      (name) => `if (a.${name} !== b.${name}) (names ??= []).push('${name}');`,
    );
    finder = new Function('a', 'b', `let names = null; ${tests.join(' ')} return names`) as Finder;
    finders.set(table, finder);
  }
  return finder(a, b) as Extract<keyof Table, string>[] | null;
}

/** Whether a and b are equal by value in all fields of the table. */
export function sameFields<Table extends object>(table: Table, a: Table, b: Table): boolean {
  const names = findDifferent(table, a, b);
  if (names === null) return true;
  for (const name of names) if (!same(a[name], b[name])) return false;
  return true;
}

/** The non-default fields, or 0 if none. Throws CodecError `unwritable` for a non-JSON value. */
export function packFields<Table extends object>(table: Table, value: Table): PackedFields {
  const names = findDifferent(table, value, table);
  if (names === null) return 0;
  let packed: Partial<Table> | 0 = 0;
  for (const name of names) {
    const field = value[name];
    if (field === undefined || same(field, table[name])) continue;
    assertJson(field, name);
    if (packed === 0) packed = {};
    packed[name] = field;
  }
  return packed;
}

/** Throws CodecError `unwritable`; `label` names the value in its message. */
export function assertJson(value: unknown, label: string): void {
  const problem = validateJson(value);
  if (problem !== null)
    throw new CodecError('unwritable', `${label} cannot be written to the log: ${problem}`);
}

export type PackedFields = 0 | object;

type OptionalFields<Table> = { readonly [Name in keyof Table]?: Table[Name] | undefined };

/** The fields of the table and no others, with defaults for those that `value` lacks. */
export const pickFields = <Table extends object>(
  table: Table,
  value: OptionalFields<Table>,
): Table => assignFields({ ...table }, table, value);

/** Copies the fields that `value` has to `into`, which must have all of them already. */
export function assignFields<Table extends object, Into extends Table>(
  into: Into,
  table: Table,
  value: OptionalFields<Table>,
): Into {
  // PERF: loops over `value`, because most fields are missing there and V8 is slow to find that.
  for (const name in value) {
    const field = value[name];
    if (field !== undefined && Object.hasOwn(table, name))
      (into as Table)[name] = field as Table[typeof name];
  }
  return into;
}

/** The fields of the table in which `value` differs from it. */
export function nonDefaultFields<Table extends object>(
  table: Table,
  value: { readonly [Name in keyof Table]?: Table[Name] | undefined },
): Partial<Table> {
  const fields: Partial<Table> = {};
  for (const name in table) {
    const field = value[name];
    if (field !== undefined && !same(field, table[name])) fields[name] = field;
  }
  return fields;
}

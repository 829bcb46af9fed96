/*
 * Compares, writes and reads objects by their *table*, which is an object that has the default of
 * each field, such as NEW_STATUS in model/task.ts. Records store only the fields that differ from
 * the table.
 */

import type { Json } from '../../model/task.ts';
import { CodecError } from './bytes.ts';
import { sameJson, validateJson } from './json.ts';

const same = (a: unknown, b: unknown): boolean =>
  a === b || (typeof a === 'object' && sameJson(a as Json, b as Json));

/** Whether a and b are equal by value in all fields of the table. */
export function sameFields<Table extends object>(table: Table, a: Table, b: Table): boolean {
  if (a === b) return true;
  for (const name in table) {
    if (!same(a[name], b[name])) return false;
  }
  return true;
}

/** Whether `value` has the default in all fields of the table. */
export const hasDefaults = <Table extends object>(table: Table, value: Table): boolean =>
  sameFields(table, value, table);

/**
 * The non-default fields in the order of the table, added to `into`; 0 if there are none. Throws
 * CodecError `unwritable` for a non-JSON value.
 */
export function packFields<Table extends object>(
  table: Table,
  value: Table,
  into: PackedFields = 0,
): PackedFields {
  if (value === table) return into;

  let packed = into as Partial<Table> | 0;
  for (const name in table) {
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

/**
 * The fields that differ from their defaults. If there are none, it is 0, which is shorter than
 * `{}`.
 */
export type PackedFields = 0 | object;

type OptionalFields<Table> = { readonly [Name in keyof Table]?: Table[Name] | undefined };

/** The fields of the table and no others, with defaults for those that `value` lacks. */
export function pickFields<Table extends object>(
  table: Table,
  value: OptionalFields<Table>,
): Table {
  const picked = { ...table };
  // PERF: loops over `value`, because most fields are missing there and V8 is slow to find that.
  for (const name in value) {
    const field = value[name];
    if (field !== undefined && Object.hasOwn(table, name))
      picked[name] = field as Table[typeof name];
  }
  return picked;
}

/** Copies the fields of the table from `source` to `target`, which has their defaults so far. */
export function copyFields<Table extends object>(
  table: Table,
  source: OptionalFields<Table>,
  target: Table,
): void {
  for (const name in table) {
    const field = source[name];
    if (field !== undefined && field !== table[name]) target[name] = field as Table[typeof name];
  }
}

/** The fields of the table in which `value` differs from it. */
export function nonDefaultFields<Table extends object>(
  table: Table,
  value: OptionalFields<Table>,
): Partial<Table> {
  const fields: Partial<Table> = {};
  for (const name in table) {
    const field = value[name];
    if (field !== undefined && !same(field, table[name])) fields[name] = field;
  }
  return fields;
}

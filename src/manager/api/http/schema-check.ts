/*
 * TypeBox can interpret a schema, or compile it. For a route, compiling takes up to 20 ms, and the
 * compiled check is then about a hundred times faster. A user's test makes a few small calls and
 * exits, so it would never gain that time back. A schema is therefore compiled only when
 * interpreting it would begin to cost as much.
 *
 * Otherwise a process with one test costs 11 % more CPU time (`testing` in bench/width.ts).
 */

import type { TSchema } from 'typebox';
import { Compile, type Validator } from 'typebox/compile';
import { Check } from 'typebox/schema';

/** PERF: the interpreter needs about 15 us for each field or element. */
const MAX_INTERPRETED_VALUES = 300;

/** Returns a function that says whether a value fits the schema. */
export function createCheck(schema: TSchema): (value: unknown) => boolean {
  let compiled: Validator | null = null;
  let budget = MAX_INTERPRETED_VALUES;

  return (value) => {
    if (compiled === null) {
      budget -= countValues(value, budget);
      if (budget >= 0) return Check(schema, value);
      compiled = Compile(schema);
    }
    return compiled.Check(value);
  };
}

/** Counts a value and all that it contains. Stops with Infinity if those are more than `max`. */
function countValues(root: unknown, max: number): number {
  // The loop also visits the values that it adds.
  const values = [root];
  for (const value of values) {
    if (typeof value !== 'object' || value === null) continue;

    const members = Object.values(value);
    if (values.length + members.length > max) return Number.POSITIVE_INFINITY;
    values.push(...members);
  }
  return values.length;
}

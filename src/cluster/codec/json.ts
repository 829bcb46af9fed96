/* Checks, measures and compares the JSON values that go into the log. */

import { EMPTY_MAP, sortedKeys } from '../../model/options/types.ts';
import type { Json, StoredRun } from '../../model/task.ts';
import { RawNumber } from '../../model/util/json-numbers.ts';

/**
 * The deepest nesting that may enter the log. JSON.parse takes any depth, but JSON.stringify
 * overflows the stack at some thousands: managers could read such a value and never write it again.
 * The API has a lower limit; this one is the last defence.
 */
const MAX_JSON_DEPTH = 128;

/** Why a value would not survive the log unchanged, or null. The recursion is bounded. */
export const validateJson = (value: unknown): string | null =>
  validateNested(value, MAX_JSON_DEPTH);

function validateNested(value: unknown, levels: number): string | null {
  // 1e999 is JSON and parses to Infinity, which JSON.stringify turns into null: the leader would
  // keep another value than its followers.
  if (typeof value === 'number')
    return Number.isFinite(value) ? null : 'a number is too large for JSON';
  if (typeof value !== 'object' || value === null) return null;
  if (value instanceof Uint8Array) return 'bytes are no JSON';
  if (levels === 0) return `a value nests deeper than ${MAX_JSON_DEPTH} levels`;

  if (Array.isArray(value)) {
    for (const item of value) {
      const problem = validateNested(item, levels - 1);
      if (problem !== null) return problem;
    }
    return null;
  }

  for (const key in value) {
    const problem = validateNested((value as Record<string, unknown>)[key], levels - 1);
    if (problem !== null) return problem;
  }
  return null;
}

const LARGE_RUN_CHARS = 2048;
/** The quotes and separators that JSON adds to an argument, and to an environment variable. */
const ARGUMENT_OVERHEAD = 3;
const VARIABLE_OVERHEAD = 6;

/** Whether a run exceeds about 2,048 characters. Must never change: record keys depend on it. */
export function isLargeRun(run: StoredRun): boolean {
  // A large input is not part of its task's record.
  if (run.type === 'handler' || run.type === 'workflow') return false;

  let chars = run.cwd?.length ?? 0;
  if (run.type === 'container') {
    for (const argument of run.entrypoint ?? []) chars += argument.length + ARGUMENT_OVERHEAD;
    for (const { source, target } of run.mounts ?? []) chars += source.length + target.length;
  }

  const command = run.type === 'exec' ? run.argv : run.command;
  for (const argument of command ?? []) chars += argument.length + ARGUMENT_OVERHEAD;
  for (const name in run.env)
    chars += name.length + (run.env[name] as string).length + VARIABLE_OVERHEAD;
  return chars > LARGE_RUN_CHARS;
}

/** Whether two values are equal, whatever the order of their keys. */
export function sameJson(a: Json, b: Json): boolean {
  if (a === b) return true;
  if (typeof a !== 'object' || typeof b !== 'object' || a === null || b === null) return false;

  if (isArray(a)) {
    if (!isArray(b) || a.length !== b.length) return false;
    for (let i = 0; i < a.length; i++) {
      if (!sameJson(a[i] as Json, b[i] as Json)) return false;
    }
    return true;
  }

  if (isArray(b)) return false;
  // A RawNumber wraps the digits of a number that a double cannot hold. It must not equal a plain
  // object with the same fields.
  const isOnlyOneRaw = a instanceof RawNumber !== b instanceof RawNumber;
  if (isOnlyOneRaw) return false;

  const keys = Object.keys(a);
  if (keys.length !== Object.keys(b).length) return false;
  for (const key of keys) {
    if (!Object.hasOwn(b, key) || !sameJson(a[key] as Json, b[key] as Json)) return false;
  }
  return true;
}

/** The map with its keys sorted. All empty maps share one object. */
export const sortedStrings = (map: {
  readonly [key: string]: string;
}): { readonly [key: string]: string } =>
  Object.keys(map).length === 0 ? EMPTY_MAP : sortedKeys(map);

const isArray = (value: Json): value is readonly Json[] => Array.isArray(value);

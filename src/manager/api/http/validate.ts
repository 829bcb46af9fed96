/**
 * Validates requests against their schemas. TypeBox's check decides whether a value is
 * valid. If it is not, the `mismatch` functions walk through the schema again, in order to name the
 * invalid field and say what was expected there.
 */

import type { TSchema } from 'typebox';
import { Guard } from 'typebox/guard';
import { Errors } from 'typebox/value';
import { isFields } from '../../../client/short-forms.ts';
import { didYouMean } from '../../../protocol/did-you-mean.ts';
import type { FieldPath, FieldProblem } from '../../../protocol/errors.ts';
import { describePattern } from '../../../protocol/text/patterns.ts';
import { createCheck } from './schema-check.ts';

/** Returns null if the value is valid, else the first invalid field and what was expected there. */
export type Validator = (value: unknown) => FieldProblem | null;

/** PERF: the compiled check takes 0.8 us for a 360-byte task. Only failures are explained. */
export function compileValidator(schema: TSchema): Validator {
  const check = createCheck(schema);
  return (value) => {
    if (check(value)) return null;
    const found = mismatch(schema as JsonSchema, value, []);
    return found ?? { path: [], reason: Errors(schema, value)[0]?.message ?? 'is not valid' };
  };
}

/** Deletes the fields that a schema does not name, at every level. Takes invalid values too. */
export type Pruner = (value: unknown) => void;

/** Returns null if the schema has no object with named fields. */
export function compilePruner(schema: TSchema): Pruner | null {
  const { anyOf, items, properties, patternProperties = {} } = schema as JsonSchema;
  if (anyOf !== undefined) {
    const pruners = anyOf.map(compilePruner);
    if (pruners.every((prune) => prune === null)) return null;
    const fits = (branch: JsonSchema, value: unknown): boolean =>
      matchesType(branch, value) && (!isFields(value) || tagsMatch(branch, value));
    return (value) => {
      const index = anyOf.findIndex((branch) => fits(branch, value));
      pruners[index]?.(value);
    };
  }

  if (properties !== undefined) {
    const known = new Map(
      Object.entries(properties).map(([name, field]) => [name, compilePruner(field)]),
    );
    return (value) => {
      if (!isFields(value)) return;
      for (const name in value) {
        const prune = known.get(name);
        const isUnknownField = prune === undefined;
        if (isUnknownField) Reflect.deleteProperty(value, name);
        else prune?.(value[name]);
      }
    };
  }

  // An array or a record.
  const element = items ?? Object.values(patternProperties)[0];
  const prune = element === undefined ? null : compilePruner(element);
  if (prune === null) return null;
  return (value) => {
    if (typeof value === 'object' && value !== null) Object.values(value).forEach(prune);
  };
}

/** The part of JSON Schema that this project uses. */
export interface JsonSchema {
  readonly type?: string;
  readonly anyOf?: readonly JsonSchema[];
  readonly enum?: readonly unknown[];
  readonly const?: unknown;
  readonly properties?: { readonly [name: string]: JsonSchema };
  readonly patternProperties?: { readonly [pattern: string]: JsonSchema };
  readonly required?: readonly string[];
  readonly additionalProperties?: boolean;
  readonly items?: JsonSchema;
  readonly minItems?: number;
  readonly maxItems?: number;
  readonly maxProperties?: number;
  readonly minLength?: number;
  readonly maxLength?: number;
  readonly pattern?: string;
  readonly minimum?: number;
  readonly maximum?: number;
  /** The value may be a secret, so no error message may quote it. */
  readonly writeOnly?: boolean;
}

/** The name of a field comes from the caller, so an error repeats only this much of it. */
const MAX_NAME_CHARS = 128;

/** Finds the first invalid field. In a union, follows the most likely branch. */
function mismatch(schema: JsonSchema, value: unknown, path: FieldPath): FieldProblem | null {
  if (schema.writeOnly) {
    const found = mismatch({ ...schema, writeOnly: false }, value, path);
    return found && { ...found, reason: withoutValue(found.reason) };
  }
  if (schema.anyOf !== undefined) return unionMismatch(schema, value, path);

  const fail = (reason: string): FieldProblem => ({ path, reason });
  const allowed = allowedValues(schema);
  if (allowed !== null) return allowed.includes(value) ? null : fail(expected(schema, value));

  switch (schema.type) {
    case 'object':
      return isFields(value)
        ? objectMismatch(schema, value, path)
        : fail(`expected an object, got ${show(value)}`);
    case 'array':
      return Array.isArray(value)
        ? arrayMismatch(schema, value, path)
        : fail(`expected an array, got ${show(value)}`);
    case 'string':
    case 'integer':
    case 'number': {
      const reason =
        schema.type === 'string' ? checkString(schema, value) : checkNumber(schema, value);
      return reason === null ? null : fail(reason);
    }
    case 'boolean':
      return typeof value === 'boolean' ? null : fail(`expected true or false, got ${show(value)}`);
    case 'null':
      return value === null ? null : fail(`expected null, got ${show(value)}`);
    default:
      return null;
  }
}

/** Removes the quoted value from a reason, because that value may be a secret. */
const withoutValue = (reason: string): string => reason.replace(/, got .*/s, '');

const matchesPattern = (pattern: string, text: string): boolean =>
  new RegExp(pattern, 'u').test(text);

function checkString(schema: JsonSchema, value: unknown): string | null {
  if (typeof value !== 'string') return `expected a string, got ${show(value)}`;

  const { minLength = 0, maxLength = Infinity, pattern } = schema;
  // JSON Schema counts an emoji as one character, and so do its patterns.
  const length = Guard.CodePointCount(value);
  if (length < minLength) return `expected at least ${minLength} characters, got ${length}`;
  if (length > maxLength) return `expected at most ${maxLength} characters, got ${length}`;
  if (pattern === undefined || matchesPattern(pattern, value)) return null;
  return `expected ${describePattern(pattern)}, got ${show(value)}`;
}

function checkNumber(schema: JsonSchema, value: unknown): string | null {
  const { type, minimum = -Infinity, maximum = Infinity } = schema;
  const subject = type === 'integer' ? 'an integer' : 'a number';
  const hasType = type === 'integer' ? Number.isInteger(value) : Number.isFinite(value);
  if (typeof value !== 'number' || !hasType) return `expected ${subject}, got ${show(value)}`;

  if (value >= minimum && value <= maximum) return null;
  if (maximum === Infinity) return `expected ${subject} of ${minimum} or more, got ${value}`;
  return `expected ${subject} from ${minimum} to ${maximum}, got ${value}`;
}

function arrayMismatch(schema: JsonSchema, value: unknown[], path: FieldPath): FieldProblem | null {
  const { minItems = 0, maxItems = Infinity, items = {} } = schema;
  const { length } = value;
  if (length < minItems)
    return { path, reason: `expected at least ${minItems} items, got ${length}` };
  if (length > maxItems)
    return { path, reason: `expected at most ${maxItems} items, got ${length}` };

  for (let index = 0; index < length; index += 1) {
    const found = mismatch(items, value[index], [...path, index]);
    if (found !== null) return found;
  }
  return null;
}

function objectMismatch(
  schema: JsonSchema,
  value: { readonly [key: string]: unknown },
  path: FieldPath,
): FieldProblem | null {
  const names = Object.keys(value);
  const known = schema.properties ?? {};
  const patterns = Object.entries(schema.patternProperties ?? {});
  if (names.length > (schema.maxProperties ?? Infinity))
    return { path, reason: `expected at most ${schema.maxProperties} fields, got ${names.length}` };

  const findSchema = (name: string): JsonSchema | undefined =>
    Object.hasOwn(known, name)
      ? known[name]
      : patterns.find(([pattern]) => matchesPattern(pattern, name))?.[1];
  // A misspelt name comes first, because it may be the cause of the other problems.
  const unknown = names.find((name) => findSchema(name) === undefined);
  if (unknown !== undefined && schema.additionalProperties === false) {
    const fields = Object.keys(known);
    // Files and the command line say `send`, and pack the paths themselves.
    const meant = unknown === 'send' && 'archive' in known ? '; did you mean archive?' : '';
    const hint = meant || didYouMean(unknown, fields) || `; known: ${fields.join(', ') || 'none'}`;
    const [pattern] = patterns[0] ?? [];
    const reason = pattern
      ? `the name is not valid: expected ${describePattern(pattern)}`
      : `unknown field${hint}`;
    return { path: [...path, unknown.slice(0, MAX_NAME_CHARS)], reason };
  }

  for (const name of names) {
    if (value[name] === undefined) continue;
    const found = mismatch(findSchema(name) ?? {}, value[name], [
      ...path,
      name.slice(0, MAX_NAME_CHARS),
    ]);
    if (found !== null) return found;
  }

  const missing = schema.required?.find((name) => value[name] === undefined);
  if (missing === undefined) return null;
  return { path: [...path, missing], reason: expected(known[missing] ?? {}, undefined) };
}

function unionMismatch(union: JsonSchema, value: unknown, path: FieldPath): FieldProblem | null {
  const candidates = listBranches(union).filter((branch) => matchesType(branch, value));
  const tag = findTag(candidates);
  if (tag !== null && isFields(value)) {
    const branch = candidates.find((candidate) => tagsMatch(candidate, value));
    if (branch !== undefined) return mismatch(branch, value, path);

    // If the tag is missing, one of the other fields may be its misspelling.
    const names = value[tag.name] === undefined ? Object.keys(value) : [];
    const misspelled = names.find((name) => didYouMean(name, [tag.name]) !== '');
    return misspelled === undefined
      ? { path: [...path, tag.name], reason: expected({ enum: tag.values }, value[tag.name]) }
      : {
          path: [...path, misspelled.slice(0, MAX_NAME_CHARS)],
          reason: `unknown field; did you mean ${tag.name}?`,
        };
  }

  if (candidates.length === 0) return { path, reason: expected(union, value) };
  const found = candidates.map((branch) => mismatch(branch, value, path));
  if (found.includes(null)) return null;
  // The branch that the value follows furthest is probably the intended one.
  return (found as FieldProblem[]).reduce((a, b) => (b.path.length > a.path.length ? b : a));
}

const listBranches = (schema: JsonSchema): readonly JsonSchema[] =>
  schema.anyOf?.flatMap(listBranches) ?? [schema];

/** The field whose value tells several objects apart, such as `type`. */
function findTag(objects: readonly JsonSchema[]) {
  if (objects.length < 2) return null;
  for (const name of objects[0]?.required ?? []) {
    const values = objects.map(({ properties }) => allowedValues(properties?.[name] ?? {}));
    if (!values.includes(null)) return { name, values: [...new Set(values.flat())] };
  }
  return null;
}

const allowedValues = (schema: JsonSchema): readonly unknown[] | null =>
  schema.const !== undefined ? [schema.const] : (schema.enum ?? null);

/** Whether all required fields with fixed values have one of these values. */
function tagsMatch(branch: JsonSchema, value: { readonly [key: string]: unknown }): boolean {
  return (branch.required ?? []).every(
    (name) => allowedValues(branch.properties?.[name] ?? {})?.includes(value[name]) ?? true,
  );
}

function matchesType(schema: JsonSchema, value: unknown): boolean {
  switch (schema.type) {
    case 'object':
      return isFields(value);
    case 'array':
      return Array.isArray(value);
    case 'integer':
    case 'number':
      return typeof value === 'number';
    case 'null':
      return value === null;
    case undefined:
      return allowedValues(schema)?.includes(value) ?? true;
    default:
      return typeof value === schema.type;
  }
}

/** Says what the schema allows. Each alternative is named once. */
function expected(schema: JsonSchema, value: unknown): string {
  const branches = listBranches(schema).filter((branch) => !('x-internal' in branch));
  const tag = findTag(branches.filter(({ type }) => type === 'object'));
  const describe = (branch: JsonSchema): string => {
    const { type = 'value' } = branch;
    const values = allowedValues(branch);
    if (values !== null)
      return values.length === 1 ? show(values[0]) : `one of ${values.join(', ')}`;
    if (type === 'object' && tag !== null)
      return `an object whose ${tag.name} is one of ${tag.values.join(', ')}`;
    if (type === 'null') return type;
    return /^[aeiou]/.test(type) ? `an ${type}` : `a ${type}`;
  };

  const text = `expected ${[...new Set(branches.map(describe))].join(' or ')}`;
  if (value === undefined) return `is missing; ${text}`;
  const words = branches.flatMap((branch) => allowedValues(branch) ?? []).map(String);
  const suggestion = typeof value === 'string' ? didYouMean(value, words) : '';
  return `${text}, got ${show(value)}${suggestion}`;
}

function show(value: unknown): string {
  if (Array.isArray(value)) return 'an array';
  if (typeof value === 'object' && value !== null) return 'an object';
  if (value === undefined) return 'nothing';
  // 1e999 is parsed as Infinity, which JSON.stringify would write as null.
  if (typeof value === 'number' && !Number.isFinite(value)) return 'a number too large for JSON';
  const text = JSON.stringify(value);
  return text.length > 80 ? `${text.slice(0, 76)}..."` : text;
}

/**
 * Converts query strings to the numbers and booleans of the schema. The validator rejects the rest.
 * PERF: it looks only at the fields that a query has, which are few or none.
 */
export function queryCoercion(schema: TSchema): (query: { [name: string]: unknown }) => void {
  const accepts = (name: string, ...types: unknown[]): boolean => {
    const field = (schema as JsonSchema).properties?.[name] ?? {};
    return (field.anyOf ?? [field]).some(({ type }) => types.includes(type));
  };

  return (query) => {
    for (const name in query) {
      const text = query[name];
      const isBoolean = text === 'true' || text === 'false';
      const isNumber = typeof text === 'string' && /^-?\d{1,16}(\.\d{1,16})?$/.test(text);
      if (isBoolean && accepts(name, 'boolean')) query[name] = text === 'true';
      if (isNumber && accepts(name, 'integer', 'number')) query[name] = Number(text);
    }
  };
}

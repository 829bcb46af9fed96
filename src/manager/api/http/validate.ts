import type { TSchema } from 'typebox';
import { Compile } from 'typebox/compile';

/** Returns null if the value is valid, else a message with the path, expected and actual value. */
export type Validator = (value: unknown) => string | null;

/** PERF: the compiled check takes 0.8 us for a 360-byte task. Only failures are explained. */
export function compileValidator(
  schema: TSchema,
  where: 'body' | 'query' | 'path' | 'task',
): Validator {
  const compiled = Compile(schema);
  return (value) => {
    if (compiled.Check(value)) return null;
    const found = mismatch(schema as JsonSchema, value, '');
    if (found !== null) return `${where}${found.path}: ${found.text}`;
    const first = compiled.Errors(value)[0];
    return `${where}${first?.instancePath ?? ''}: ${first?.message ?? 'is not valid'}`;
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
      matchesType(branch, value) && (!isObject(value) || tagsMatch(branch, value));
    return (value) => pruners[anyOf.findIndex((branch) => fits(branch, value))]?.(value);
  }
  if (properties !== undefined) {
    const known = new Map(
      Object.entries(properties).map(([name, field]) => [name, compilePruner(field)]),
    );
    return (value) => {
      if (!isObject(value)) return;
      for (const name in value) {
        const prune = known.get(name);
        if (prune === undefined) Reflect.deleteProperty(value, name);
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
interface JsonSchema {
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
}
interface Mismatch {
  readonly path: string;
  readonly text: string;
}

/** Finds the first invalid field. In a union, follows the most likely branch. */
function mismatch(schema: JsonSchema, value: unknown, path: string): Mismatch | null {
  if (schema.anyOf !== undefined) return unionMismatch(schema.anyOf, value, path);
  const fail = (text: string): Mismatch => ({ path, text });
  if (schema.const !== undefined)
    return value === schema.const
      ? null
      : fail(`expected ${show(schema.const)}, got ${show(value)}`);
  if (schema.enum !== undefined)
    return schema.enum.includes(value)
      ? null
      : fail(`expected one of ${schema.enum.join(', ')}, got ${show(value)}`);
  switch (schema.type) {
    case 'object':
      return isObject(value)
        ? objectMismatch(schema, value, path)
        : fail(`expected an object, got ${show(value)}`);
    case 'array': {
      if (!Array.isArray(value)) return fail(`expected an array, got ${show(value)}`);
      if (value.length < (schema.minItems ?? 0))
        return fail(`expected at least ${schema.minItems} items, got ${value.length}`);
      if (value.length > (schema.maxItems ?? Infinity))
        return fail(`expected at most ${schema.maxItems} items, got ${value.length}`);
      for (let index = 0; index < value.length; index += 1) {
        const found = mismatch(schema.items ?? {}, value[index], `${path}[${index}]`);
        if (found !== null) return found;
      }
      return null;
    }
    case 'string': {
      if (typeof value !== 'string') return fail(`expected a string, got ${show(value)}`);
      if (value.length < (schema.minLength ?? 0))
        return fail(`expected at least ${schema.minLength} characters, got ${value.length}`);
      if (value.length > (schema.maxLength ?? Infinity))
        return fail(`expected at most ${schema.maxLength} characters, got ${value.length}`);
      return schema.pattern === undefined || new RegExp(schema.pattern).test(value)
        ? null
        : fail(`${show(value)} does not match ${schema.pattern}`);
    }
    case 'integer':
    case 'number': {
      const subject = schema.type === 'integer' ? 'an integer' : 'a number';
      if (
        typeof value !== 'number' ||
        !Number.isFinite(value) ||
        (schema.type === 'integer' && !Number.isInteger(value))
      )
        return fail(`expected ${subject}, got ${show(value)}`);
      const { minimum = -Infinity, maximum = Infinity } = schema;
      if (value >= minimum && value <= maximum) return null;
      return fail(
        maximum === Infinity
          ? `expected ${subject} of ${minimum} or more, got ${value}`
          : `expected ${subject} from ${minimum} to ${maximum}, got ${value}`,
      );
    }
    case 'boolean':
      return typeof value === 'boolean' ? null : fail(`expected true or false, got ${show(value)}`);
    case 'null':
      return value === null ? null : fail(`expected null, got ${show(value)}`);
    default:
      return null;
  }
}

function objectMismatch(
  schema: JsonSchema,
  value: { readonly [key: string]: unknown },
  path: string,
): Mismatch | null {
  const names = Object.keys(value);
  const known = schema.properties ?? {};
  const patterns = Object.entries(schema.patternProperties ?? {});
  if (names.length > (schema.maxProperties ?? Infinity))
    return { path, text: `expected at most ${schema.maxProperties} fields, got ${names.length}` };
  for (const name of names) {
    const fieldPath = `${path}.${name.slice(0, 128)}`;
    const own = Object.hasOwn(known, name)
      ? known[name]
      : patterns.find(([pattern]) => new RegExp(pattern).test(name))?.[1];
    if (own !== undefined) {
      const found = value[name] === undefined ? null : mismatch(own, value[name], fieldPath);
      if (found !== null) return found;
    } else if (schema.additionalProperties === false) {
      return {
        path: fieldPath,
        text:
          patterns.length > 0
            ? `the name does not match ${patterns[0]?.[0]}`
            : `unknown field; known: ${Object.keys(known).join(', ') || 'none'}`,
      };
    }
  }
  for (const name of schema.required ?? []) {
    if (value[name] === undefined)
      return {
        path: `${path}.${name}`,
        text: `is missing; expected ${describe(known[name] ?? {})}`,
      };
  }
  return null;
}

function unionMismatch(
  branches: readonly JsonSchema[],
  value: unknown,
  path: string,
): Mismatch | null {
  const open = branches.filter((branch) => matchesType(branch, value));
  const candidates =
    open.length > 1 && isObject(value) ? open.filter((branch) => tagsMatch(branch, value)) : open;
  if (candidates.length === 1) return mismatch(candidates[0] as JsonSchema, value, path);
  if (candidates.length === 0 && open.length > 0 && isObject(value)) {
    for (const tag of Object.keys(open[0]?.properties ?? {})) {
      const allowed = open.flatMap((branch) => allowedValues(branch.properties?.[tag] ?? {}) ?? []);
      if (allowed.length > 0) {
        return {
          path: `${path}.${tag}`,
          text:
            value[tag] === undefined
              ? `is missing; expected one of ${allowed.join(', ')}`
              : `expected one of ${allowed.join(', ')}, got ${show(value[tag])}`,
        };
      }
    }
  }
  if (candidates.some((branch) => mismatch(branch, value, path) === null)) return null;
  return { path, text: `expected ${branches.map(describe).join(' or ')}, got ${show(value)}` };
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
      return isObject(value);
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

function describe(schema: JsonSchema): string {
  if (schema.anyOf !== undefined) return schema.anyOf.map(describe).join(' or ');
  const values = allowedValues(schema);
  if (values !== null) return values.length === 1 ? show(values[0]) : `one of ${values.join(', ')}`;
  if (schema.type === undefined) return 'a value';
  return schema.type === 'null'
    ? 'null'
    : `${/^[aeiou]/.test(schema.type) ? 'an' : 'a'} ${schema.type}`;
}

const isObject = (value: unknown): value is { readonly [key: string]: unknown } =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

function show(value: unknown): string {
  if (Array.isArray(value)) return 'an array';
  if (typeof value === 'object' && value !== null) return 'an object';
  if (value === undefined) return 'nothing';
  // 1e999 is parsed as Infinity, which JSON.stringify would write as null.
  if (typeof value === 'number' && !Number.isFinite(value)) return 'a number too large for JSON';
  const text = JSON.stringify(value);
  return text.length > 80 ? `${text.slice(0, 76)}..."` : text;
}

/** Converts query strings to numbers where the schema says so. The validator rejects the rest. */
export function queryCoercion(schema: TSchema): (query: { [name: string]: unknown }) => void {
  const numbers = Object.entries((schema as JsonSchema).properties ?? {})
    .filter(([, field]) =>
      (field.anyOf ?? [field]).some(({ type }) => type === 'integer' || type === 'number'),
    )
    .map(([name]) => name);
  return (query) => {
    for (const name of numbers) {
      const text = query[name];
      if (typeof text === 'string' && /^-?\d{1,16}(\.\d{1,16})?$/.test(text))
        query[name] = Number(text);
    }
  };
}

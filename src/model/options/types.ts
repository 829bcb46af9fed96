/*
 * The types of value that an option can have (README.md). Each is a ValueType, which has the
 * schemas of the value, and functions to check, store and show it. Types can be combined:
 * `list(duration({ max: '1h' }), 8)` accepts `['90s']`, and stores `[90000]`.
 */

import { ID_PATTERN } from '../ids.ts';
import { PREVIEW } from '../stability.ts';
import { type Duration, formatExactDuration, toMilliseconds } from '../text/durations.ts';
import type { ClusterTime } from '../time.ts';
import {
  documentRow,
  findProblem,
  formatOptions,
  type InputOf,
  type Inputs,
  mapRows,
  type Problem,
  type Row,
  type Rows,
  type Schema,
  type Syntax,
  storeOptions,
  type Trait,
  type Values,
  type ValueType,
} from './option.ts';

const asGiven = <Value>(value: Value): Value => value;

/** A value that is stored as it is given. */
const plain = <Value>(
  syntax: Syntax,
  type: Schema,
  bounds: Schema = {},
): ValueType<Value, Value> => ({
  schema: { ...type, ...bounds },
  viewSchema: type,
  syntax,
  toStored: asGiven,
  format: String,
});

export const boolean: ValueType<boolean, boolean> = {
  ...plain('boolean', { type: 'boolean' }),
  format: (value) => (value ? 'yes' : 'no'),
};
export const integer = (minimum: number, maximum: number) =>
  plain<number>('integer', { type: 'integer' }, { minimum, maximum });
export const number = (minimum: number, maximum: number) =>
  plain<number>('number', { type: 'number' }, { minimum, maximum });
export const text = (bounds: { minLength?: number; maxLength?: number; pattern?: string }) =>
  plain<string>('text', { type: 'string' }, bounds);
export const id = plain<string>('id', { type: 'string' }, { pattern: ID_PATTERN, maxLength: 128 });
export const oneOf = <const Choice extends string>(...choices: Choice[]) =>
  plain<Choice>('choice', { enum: choices });

/** A whole number of MiB. Its flag takes any unit. */
export const size = (minimum: number, maximum: number): ValueType<number, number> => ({
  ...integer(minimum, maximum),
  syntax: 'size',
  hint: 'In MiB',
  format: (value) => `${value}MiB`,
});

const invalid = (value: unknown, advice: string): Problem => ({
  path: [],
  reason: `${JSON.stringify(value)} is not ${advice}`,
});
const numberOrText = (bounds: Schema): Schema => ({
  anyOf: [
    { type: 'number', ...bounds },
    { type: 'string', maxLength: 64 },
  ],
});

/** Milliseconds or a text such as `90s`, stored as whole milliseconds, and never as less than 0. */
export function duration(bounds: {
  readonly min?: string;
  readonly max: string;
  readonly allowsNegative?: boolean;
  /** Accepts 0 although `min` is higher. */
  readonly allowsZero?: boolean;
}): ValueType<Duration, number> {
  const { min = '0', max, allowsNegative, allowsZero } = bounds;
  const [minMs, maxMs] = [toMilliseconds(min), toMilliseconds(max)];
  const span = `from ${min} to ${max}${allowsZero ? ', or 0' : ''}`;
  const range = minMs === 0 ? `at most ${max}` : span;

  return {
    // Only `check` has the bounds, so that numbers and texts get the same error.
    schema: numberOrText({}),
    viewSchema: { type: 'integer' },
    hint: `Milliseconds, or in a request a string like 30s or 1h30m; ${range}`,
    syntax: 'duration',
    check(value) {
      // `toMilliseconds` would turn a negative number into 0, and so hide the mistake.
      const isForbiddenNegative = typeof value === 'number' && value < 0 && !allowsNegative;
      const ms = isForbiddenNegative ? value : toMilliseconds(value);
      if ((ms >= minMs && ms <= maxMs) || (ms === 0 && allowsZero)) return null;

      const advice = `give milliseconds, or a text like 90s, 10m or 1h30m; ${range}`;
      if (Number.isNaN(ms)) return invalid(value, `a valid duration: ${advice}`);
      const given = typeof value === 'number' ? formatExactDuration(value) : value;
      const mayMeanSeconds = allowsZero && typeof value === 'number' && ms > 0 && ms < minMs;
      const hint = mayMeanSeconds ? `. If you mean seconds, write ${ms}s` : '';
      return { path: [], reason: `${given} is out of range: give a duration ${span}${hint}` };
    },
    toStored: toMilliseconds,
    format: formatExactDuration,
  };
}

/**
 * A period after which tasks are deleted or stopped. Somebody who writes 30 means seconds or days,
 * so 1 to 999 ms are refused. 0 means at once.
 */
export const gracePeriod = (max: string) => duration({ min: '1s', max, allowsZero: true });

/** 9999-12-31T23:59:59.999Z */
const YEAR_9999_MS = 253_402_300_799_999;

export const TIME_ADVICE =
  'give milliseconds since 1970 (seconds are too few), or a time with its offset, like 2026-12-24T18:00:00+01:00';

/** A date, stored as a time of the cluster. 0 means none. */
export const time: ValueType<number | string, ClusterTime, 'time'> = {
  schema: numberOrText({ minimum: 0, maximum: YEAR_9999_MS }),
  viewSchema: { type: 'integer' },
  hint: 'Milliseconds since 1970, or in a request an ISO 8601 time with its offset, like 2026-12-24T18:00:00+01:00',
  syntax: 'time',
  traits: ['time'],
  check: (value, parseTime) =>
    Number.isNaN(parseTime(value)) ? invalid(value, `a valid time: ${TIME_ADVICE}`) : null,
  toStored: (value, parseTime) => parseTime(value),
  format: (value, formatTime) => formatTime(value),
};

/** Shared by all empty lists and maps, so that they take no memory and compare by identity. */
export const EMPTY_LIST: readonly never[] = [];
export const EMPTY_MAP: { readonly [key: string]: never } = Object.freeze({});

/** The `check` of a list or map, which checks each item. Empty if the items need no check. */
function checkEach<Input>({ check }: ValueType<Input, unknown>): Pick<ValueType<object>, 'check'> {
  if (check === undefined) return {};
  return {
    check(items, parseTime) {
      for (const [key, item] of Object.entries(items)) {
        const problem = check(item, parseTime);
        if (problem !== null) return { ...problem, path: [key, ...problem.path] };
      }
      return null;
    },
  };
}

export const list = <Input, Stored>(
  itemType: ValueType<Input, Stored>,
  maxItems: number,
): ValueType<readonly Input[], readonly Stored[]> => ({
  schema: { type: 'array', items: itemType.schema, maxItems },
  viewSchema: { type: 'array', items: itemType.viewSchema },
  syntax: 'json',
  ...checkEach(itemType),
  toStored: (items, parseTime) =>
    items.length === 0 ? EMPTY_LIST : items.map((item) => itemType.toStored(item, parseTime)),
  format: (items, formatTime) => items.map((item) => itemType.format(item, formatTime)).join(', '),
});

export type MapOf<Value> = { readonly [key: string]: Value };

/** Values by name. The flag syntax and `format` work only if the values are strings or numbers. */
export const map = <Input, Stored>(
  keyPattern: string,
  itemType: ValueType<Input, Stored>,
  maxProperties: number,
): ValueType<MapOf<Input>, MapOf<Stored>> => ({
  schema: {
    type: 'object',
    patternProperties: { [keyPattern]: itemType.schema },
    maxProperties,
    additionalProperties: false,
  },
  viewSchema: { type: 'object', patternProperties: { '^.*$': itemType.viewSchema } },
  syntax: 'pair',
  ...checkEach(itemType),
  toStored(entries, parseTime) {
    if (Object.keys(entries).length === 0) return EMPTY_MAP;
    // PERF: labels and headers are not copied.
    if (itemType.toStored === asGiven) return entries as MapOf<never>;
    return Object.fromEntries(
      Object.entries(entries).map(([key, item]) => [key, itemType.toStored(item, parseTime)]),
    );
  },
  format: (entries) =>
    Object.entries(entries)
      .map((entry) => entry.join('='))
      .join(' '),
});

/** Keeps unions flat, so that a validation error can name the alternative that was meant. */
const orNull = (schema: Schema): Schema => {
  const branches = (schema['anyOf'] ?? [schema]) as Schema[];
  return { anyOf: [...branches.filter(({ type }) => type !== 'null'), { type: 'null' }] };
};

/** The schema of an option in a request, and in a response. */
export const requestSchemaOf = (row: Row): Schema => ({
  ...row.schema,
  description: documentRow(row),
  ...(row.preview && PREVIEW),
});
export const viewSchemaOf = (row: Row): Schema => ({
  ...(row.default === null ? orNull(row.viewSchema) : row.viewSchema),
  description: documentRow(row),
  ...(row.preview && PREVIEW),
});

type RequiredInputs<Fields extends Rows> = {
  [Name in keyof Fields as undefined extends Fields[Name]['default'] ? Name : never]: InputOf<
    Fields[Name]
  >;
};

/** An object that is stored with all its fields. A field without a default is required. */
export function object<Fields extends Rows>(
  fields: Fields,
): ValueType<Inputs<Fields> & RequiredInputs<Fields>, Values<Fields>> & {
  readonly fields: Fields;
} {
  const names = Object.keys(fields);
  const required = names.filter((name) => fields[name]?.default === undefined);
  const defaults = { ...mapRows(fields, (row) => row.default) } as Values<Fields>;

  return {
    schema: {
      type: 'object',
      ...(required.length > 0 && { required }),
      properties: mapRows(fields, requestSchemaOf),
      additionalProperties: false,
    },
    viewSchema: { type: 'object', required: names, properties: mapRows(fields, viewSchemaOf) },
    fields,
    check: (value, parseTime) => findProblem(fields, value, parseTime),
    toStored: (value, parseTime) => storeOptions({ ...defaults }, fields, value, parseTime),
    format: (value, formatTime) =>
      formatOptions(fields, value, formatTime)
        .map((field) => field.join(' '))
        .join(', '),
  };
}

/** Also accepts null. */
export const nullable = <Input, Stored, Traits extends Trait = never>(
  type: ValueType<Input, Stored, Traits>,
): ValueType<Input | null, Stored | null, Traits> => ({
  ...type,
  schema: orNull(type.schema),
  check: (value, parseTime) => (value === null ? null : (type.check?.(value, parseTime) ?? null)),
  toStored: (value, parseTime) => (value === null ? null : type.toStored(value, parseTime)),
  format: (value, formatTime) => (value === null ? 'none' : type.format(value, formatTime)),
});

/** Also accepts a string in place of an object that has only the field `name`. */
export function shorthand<Input, Stored>(
  type: ValueType<Input, Stored>,
  name: keyof Input & string,
): ValueType<string | Input, Stored> {
  const expand = (value: string | Input) =>
    (typeof value === 'string' ? { [name]: value } : value) as Input;
  return {
    ...type,
    schema: { anyOf: [type.fields?.[name]?.schema, type.schema] },
    check: (value, parseTime) => type.check?.(expand(value), parseTime) ?? null,
    toStored: (value, parseTime) => type.toStored(expand(value), parseTime),
  };
}

/** Changes the stored value, for example to sort it, or for a default that depends on a field. */
export const adjust = <Input, Stored>(
  type: ValueType<Input, Stored>,
  change: (stored: NoInfer<Stored>, input: NoInfer<Input>) => NoInfer<Stored>,
): ValueType<Input, Stored> => ({
  ...type,
  toStored: (value, parseTime) => change(type.toStored(value, parseTime), value),
});

/** Sorts the keys. Uses fromEntries, because assignment would lose a key __proto__. */
export function sortedKeys<Value>(entries: MapOf<Value>): MapOf<Value> {
  if (entries === EMPTY_MAP) return entries;
  const keys = Object.keys(entries).sort();
  return Object.fromEntries(keys.map((key) => [key, entries[key] as Value]));
}

/*
 * Each option, such as a task's `timeout`, is declared once, as a *row* in a table. A row has a
 * type of value (types.ts), a default, a description, and *traits* that say where the option is
 * used. This file defines rows, and the functions that use a table to check a request, to convert
 * the request to its stored form, and to show the options. README.md has an example.
 */

import type { ClusterTime } from '../time.ts';

/** A JSON Schema as plain data, so that a command can read the rows without loading TypeBox. */
export type Schema = { readonly [keyword: string]: unknown };

/** What is wrong with a value, and the path to the wrong part of that value. */
export interface Problem {
  readonly path: readonly string[];
  readonly reason: string;
}

/** Converts a point in time of a request. Returns NaN if it is invalid. */
export type TimeParser = (time: number | string) => ClusterTime;
export type TimeFormatter = (at: number) => string;

/** How a value is written after a flag. The command line has a parser for each. */
export type Syntax =
  | 'boolean'
  | 'choice'
  | 'constraint'
  | 'cpu'
  | 'device'
  | 'duration'
  | 'entrypoint'
  | 'exitCodes'
  | 'id'
  | 'integer'
  | 'json'
  | 'mount'
  | 'number'
  | 'pair'
  | 'pattern'
  | 'rate'
  | 'secret'
  | 'signal'
  | 'size'
  | 'text'
  | 'time'
  | 'volume';

/** The uses of an option beyond being stored and shown. */
export type Trait =
  /** Each assignment carries the option to the worker. */
  | 'toWorker'
  /** The option decides which nodes can run a task, so it is part of the scheduling class. */
  | 'placement'
  /** A queue can have a default for the option. */
  | 'queueDefault'
  /** The definition of a service can set the option for the service's instances. */
  | 'service'
  /** The manager sets the option. A request cannot set it. */
  | 'readOnly'
  /** The option is a point in time. This trait comes from the option's type. */
  | 'time';

/** A type of value, such as a duration. A request gives `Input`, and the cluster keeps `Stored`. */
export interface ValueType<Input = unknown, Stored = unknown, Traits extends Trait = never> {
  readonly schema: Schema;
  /** The schema of the stored value in a response. */
  readonly viewSchema: Schema;
  /** A sentence about the type's units or bounds, for the reference pages. */
  readonly hint?: string;
  /** How the value is written after a flag. If missing, each of the `fields` gets its own flag. */
  readonly syntax?: Syntax | undefined;
  readonly fields?: Rows | undefined;
  readonly traits?: readonly Traits[];
  /** Checks the rules that the schema cannot express. The value already matches the schema. */
  check?(value: Input, parseTime: TimeParser): Problem | null;
  /** Converts a value that has passed `check` to its stored form. */
  toStored(value: Input, parseTime: TimeParser): Stored;
  /** Formats a stored value for people, on one line. */
  format(value: Stored, formatTime: TimeFormatter): string;
}

/** What a row says besides the type and the default. */
interface Details {
  /** Used in the help of the option's flag, OpenAPI, the SDK's docstring and the references. */
  readonly description: string;
  /** Describes a default that is not a plain value. */
  readonly defaultText?: string;
  /** The page in docs/ that explains the option. */
  readonly see?: string;
  /**
   * The option's flag without the leading dashes, or null if the option has no flag. By default,
   * the flag is derived from the option's path, as in `backoff-jitter`.
   */
  readonly flag?: string | null;
  /** The name of the flag's value in the help. By default, the syntax provides the name. */
  readonly placeholder?: string;
  /** `hint` and `syntax` override the values from the option's type. */
  readonly hint?: string;
  readonly syntax?: Syntax | undefined;
  /** The cluster version that the option needs (versions.ts), if that is not the oldest. */
  readonly since?: number;
  /** The option belongs to the preview (docs/stability.md). */
  readonly preview?: true;
}

/** One option. `Default` is undefined for a required field of an object. */
export interface Row<
  Input = unknown,
  Stored = unknown,
  Default = unknown,
  Traits extends Trait = Trait,
> extends ValueType<Input, Stored, Traits>,
    Details {
  readonly default: Default;
  readonly traits: readonly Traits[];
}
export type Rows = { readonly [name: string]: Row };

/**
 * Makes a row. Its default is written as in a request, or is null for no value. Records omit values
 * that equal the default, so a released default must never change.
 */
export function option<
  Input,
  Stored,
  const Default extends NoInfer<Input> | null | undefined = undefined,
  Own extends Trait = never,
  Traits extends Trait = never,
>(
  type: ValueType<Input, Stored, Own>,
  details: Details & { readonly default?: Default; readonly traits?: readonly Traits[] },
): NoInfer<Row<Input, Stored, Stored | Extract<Default, null | undefined>, Own | Traits>> {
  const given = details.default as Input | null | undefined;
  // `Number` serves as the TimeParser, because the default of a time is never a date.
  const storedDefault =
    given === null || given === undefined ? given : type.toStored(given, Number);
  return {
    ...type,
    ...details,
    default: storedDefault as Stored,
    traits: [...(type.traits ?? []), ...(details.traits ?? [])],
  };
}

export type InputOf<Type extends Pick<ValueType, 'toStored'>> = Parameters<Type['toStored']>[0];
/** These options as a request gives them. */
export type Inputs<Table extends Rows> = { -readonly [Name in keyof Table]?: InputOf<Table[Name]> };
/** These options as they are stored and shown. */
export type Values<Table extends Rows> = {
  readonly [Name in keyof Table]: Exclude<Table[Name]['default'], undefined>;
};
/** The rows of a table that have a trait. `Lacking` is the rest of the table. */
export type Having<Table extends Rows, Wanted extends Trait> = {
  [Name in keyof Table as Wanted extends Table[Name]['traits'][number] ? Name : never]: Table[Name];
};
export type Lacking<Table extends Rows, Unwanted extends Trait> = Omit<
  Table,
  keyof Having<Table, Unwanted>
>;

export const mapRows = <Value>(rows: Rows, map: (row: Row, name: string) => Value) =>
  Object.fromEntries(Object.entries(rows).map(([name, row]) => [name, map(row, name)]));

const filterRows = (rows: Rows, keep: (row: Row) => boolean): object =>
  Object.fromEntries(Object.entries(rows).filter(([, row]) => keep(row)));
export const having = <Table extends Rows, Wanted extends Trait>(rows: Table, trait: Wanted) =>
  filterRows(rows, ({ traits }) => traits.includes(trait)) as Having<Table, Wanted>;
export const lacking = <Table extends Rows, Unwanted extends Trait>(rows: Table, trait: Unwanted) =>
  filterRows(rows, ({ traits }) => !traits.includes(trait)) as Lacking<Table, Unwanted>;

/**
 * The defaults of a table. A call does not compile if a row has no default. PERF: the object is
 * copied, because the copy gets V8's fast layout.
 */
export const defaultsOf = <Table extends Rows>(
  rows: Table & { readonly [name: string]: { readonly default: NonNullable<unknown> | null } },
) => ({ ...mapRows(rows, (row) => row.default) }) as Values<Table>;

/*
 * PERF: `findProblem` and `storeOptions` run for each submitted task. They loop over the request
 * instead of the table, because a request has few options. Fields without a row are left alone.
 */

/** Returns the first problem of a request that already matches the rows' schemas, or null. */
export function findProblem(rows: Rows, request: object, parseTime: TimeParser): Problem | null {
  for (const name in request) {
    const row = rows[name];
    if (row?.check === undefined) continue;
    const value = request[name as keyof object];
    const problem = value === undefined ? null : row.check(value, parseTime);
    if (problem !== null) return { path: [name, ...problem.path], reason: problem.reason };
  }
  return null;
}

/** Writes the options of a checked request to `into`, in their stored form. */
export function storeOptions<Into extends object>(
  into: Into,
  rows: Rows,
  request: object,
  parseTime: TimeParser,
): Into {
  for (const name in request) {
    const row = rows[name];
    if (row?.toStored === undefined) continue;
    const value = request[name as keyof object];
    if (value !== undefined)
      (into as Record<string, unknown>)[name] = row.toStored(value, parseTime);
  }
  return into;
}

/** The words of a name: `stopTimeout` gives `stop timeout`. */
export const toWords = (name: string): string =>
  name.replace(/MiB$/, '').replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);

/** The label and text of each option in a view that differs from its default. */
export function formatOptions(
  rows: Rows,
  view: object,
  formatTime: TimeFormatter,
  except: readonly string[] = [],
): [label: string, text: string][] {
  return Object.entries(rows).flatMap(([name, row]) => {
    const value = view[name as keyof object];
    if (value === undefined || except.includes(name)) return [];
    if (JSON.stringify(value) === JSON.stringify(row.default)) return [];
    return [[toWords(name), row.format(value, formatTime)]];
  });
}

/** The default for people, or null if there is nothing to say. */
export function formatDefault(row: Row): string | null {
  if (row.defaultText !== undefined) return row.defaultText;
  if (typeof row.default === 'number' || typeof row.default === 'string')
    return row.format(row.default, String) || null;
  return null;
}

/** The description of a row with its units and default, for OpenAPI and docstrings. */
export function documentRow(row: Row): string {
  const defaultText = formatDefault(row);
  return [row.description, row.hint, defaultText && `Default: ${defaultText}`]
    .filter(Boolean)
    .join('. ');
}

/** The rows that need a later cluster version than the first, by path: `{ 'run.user': 2 }`. */
export function versionsOf(rows: Rows, prefix = ''): { readonly [path: string]: number } {
  const versions: Record<string, number> = {};
  for (const [name, { since, fields = {} }] of Object.entries(rows)) {
    const path = prefix + name;
    if (since !== undefined) versions[path] = since;
    Object.assign(versions, versionsOf(fields, `${path}.`));
  }
  return versions;
}

/**
 * Derives command-line flags from the options of tasks, queues and schedules.
 *
 * Each option is defined once, as a row in a table of model/options/. For example, the row
 * `maxAttempts` has the syntax `integer`, so it gets the flag `--max-attempts <n>`. A row without a
 * syntax groups other rows, and each of those gets its own flag. `listFlags` finds the flags of a
 * table, `addFlags` adds them to a command, and `parseFlags` turns their values into options.
 *
 * The flags of `quorate queues set` form a patch, which changes existing settings. In a patch, the
 * value `none` removes a setting.
 */
import { type Command, Option } from 'commander';
import {
  formatDefault,
  type Inputs,
  type Row,
  type Rows,
  toWords,
} from '../../../model/options/option.ts';
import type { Patch } from '../../../model/options/queue.ts';
import { UsageError } from '../../../terminal/exit.ts';
import { collect } from '../command.ts';
import { type FlagSyntax, SYNTAXES } from './syntaxes.ts';

/** The values of a command's flags, under the names that commander gives them. */
export interface FlagValues {
  readonly [name: string]: unknown;
}

export interface Flag {
  /** With its dashes. */
  readonly name: string;
  /** Its key in FlagValues. */
  readonly key: string;
  /** The option or field that it sets, such as `['backoff', 'jitter']`. */
  readonly path: readonly string[];
  readonly row: Row;
  readonly syntax: FlagSyntax;
}

/** Lists the flags of the rows. `prefix` and `parents` are set for the fields of a group. */
export function listFlags(rows: Rows, prefix = '', parents: readonly string[] = []): Flag[] {
  const flags: Flag[] = [];
  for (const [field, row] of Object.entries(rows)) {
    const hasNoFlag = row.flag === null;
    if (hasNoFlag) continue;

    const derivedName = prefix + toWords(field).replaceAll(' ', '-');
    const bareName = row.flag ?? derivedName;
    const path = [...parents, field];
    if (row.syntax === undefined) {
      flags.push(...listFlags(row.fields ?? {}, `${bareName}-`, path));
    } else {
      const name = `--${bareName}`;
      const key = new Option(name).attributeName();
      flags.push({ name, key, path, row, syntax: SYNTAXES[row.syntax] });
    }
  }
  return flags;
}

const placeholderOf = ({ row, syntax }: Flag): string => row.placeholder ?? syntax.placeholder;

export function addFlags(command: Command, flags: readonly Flag[], isPatch = false): Command {
  for (const flag of flags) {
    const option = new Option(formatUsage(flag, isPatch), formatHelp(flag));
    if (isRepeatable(flag.syntax)) option.argParser(collect);
    if (flag.row.syntax === 'choice') {
      const choices = flag.row.schema['enum'] as string[];
      option.choices(isPatch ? [...choices, 'none'] : choices);
    }
    command.addOption(option);
  }
  return command;
}

const isRepeatable = (syntax: FlagSyntax) => 'parseAll' in syntax;

/** The flag in the notation of commander, where `<value>` is required and `[value]` is optional. */
function formatUsage(flag: Flag, isPatch: boolean): string {
  const withValue = `${flag.name} <${placeholderOf(flag)}>`;
  if (flag.row.syntax !== 'boolean') return withValue;

  // A boolean takes a value only where the user may need to turn it off.
  if (isPatch) return `${flag.name} [boolean]`;
  return flag.row.default === true ? withValue : flag.name;
}

function formatHelp({ row, syntax }: Flag): string {
  const defaultText = formatDefault(row);
  let help = row.description.replace(/^./, (letter) => letter.toLowerCase());
  if (syntax.example) help += `, such as ${syntax.example}`;
  if (isRepeatable(syntax)) help += '; may be repeated';
  if (defaultText) help += ` (default: ${defaultText})`;
  return help;
}

/** The options whose flags were given. The manager has the defaults. Throws UsageError. */
export function parseFlags<Table extends Rows>(rows: Table, values: FlagValues): Inputs<Table>;
export function parseFlags<Table extends Rows>(
  rows: Table,
  values: FlagValues,
  isPatch: true,
): Patch<Table>;
export function parseFlags(rows: Rows, values: FlagValues, isPatch = false): object {
  const flags = listFlags(rows);
  const given = flags.filter(({ key }) => values[key] !== undefined);
  checkRequiredFields(flags, given);

  const options: Record<string, unknown> = {};
  for (const flag of given) {
    const value = values[flag.key];
    const removesSetting = isPatch && String(value) === 'none';
    setAtPath(options, flag.path, removesSetting ? null : parseValue(flag, value));
  }
  return options;
}

/**
 * If any field of a group is given, the fields of that group without a default must be given too.
 */
function checkRequiredFields(flags: readonly Flag[], given: readonly Flag[]): void {
  const missing = flags.filter((flag) => flag.row.default === undefined && !given.includes(flag));
  for (const required of missing) {
    const [group] = required.path;
    const sibling = given.find(({ path }) => path[0] === group);
    if (sibling === undefined) continue;

    const placeholder = placeholderOf(required).toUpperCase();
    throw new UsageError(`${sibling.name} goes with ${required.name} ${placeholder}`);
  }
}

function parseValue({ name, row, syntax }: Flag, value: unknown): unknown {
  if (isRepeatable(syntax)) return syntax.parseAll(value as string[], name);
  return syntax.parse(String(value), name, row);
}

/** Sets a nested field such as `backoff.jitter`, and creates the objects that lead to it. */
function setAtPath(root: Record<string, unknown>, path: readonly string[], value: unknown): void {
  let parent = root;
  for (const field of path.slice(0, -1)) {
    parent[field] ??= {};
    parent = parent[field] as typeof root;
  }
  parent[path.at(-1) as string] = value;
}

/**
 * Throws UsageError if one of these flags was given. The message is the flag's name, followed by
 * `reason`.
 */
export function rejectFlags(
  flags: readonly Pick<Flag, 'name' | 'key'>[],
  values: FlagValues,
  reason: string,
): void {
  const given = flags.find(({ key }) => values[key] !== undefined);
  if (given !== undefined) throw new UsageError(`${given.name} ${reason}`);
}

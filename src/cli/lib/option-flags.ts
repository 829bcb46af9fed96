/** Derives flags, their help and their parsers from the rows of model/options/. */
import { type Command, Option } from 'commander';
import {
  formatDefault,
  type Inputs,
  type Row,
  type Rows,
  type Syntax,
  toWords,
} from '../../model/options/option.js';
import type { Patch } from '../../model/options/queue.js';
import { UsageError } from '../../terminal/exit.js';
import { RTMIN, signalName, signalNumber } from '../../worker/executors/signals.js';
import { collect } from './command.js';
import * as parse from './parse.js';

/** The values of a command's flags, under the names that commander gives them. */
export interface FlagValues {
  readonly [name: string]: unknown;
}

/** Both parsers throw UsageError. A flag with `parseAll` may be repeated. */
type FlagSyntax = { readonly placeholder: string; readonly example?: string } & (
  | { readonly parse: (text: string, flag: string, row: Row) => unknown }
  | { readonly parseAll: (texts: string[], flag: string) => unknown }
);

const asText = (text: string): string => text;
const boundsOf = ({ schema }: Row) => [schema['minimum'], schema['maximum']] as [number, number];

const SYNTAXES: { readonly [Name in Syntax]: FlagSyntax } = {
  boolean: { placeholder: 'boolean', parse: parse.parseJson },
  choice: { placeholder: 'choice', parse: asText },
  constraint: {
    placeholder: 'rule',
    example: "'zone in a,b', 'zone notin a,b', 'zone=a', 'zone!=a', 'gpu', '!gpu'",
    parseAll: (texts) => texts.map(parse.parseConstraint),
  },
  cpu: { placeholder: 'amount', example: '2 or 0.5 cores, or 500m', parse: parse.parseCpuMillis },
  device: { placeholder: 'kind=count', example: 'gpu=2', parseAll: parse.parseDeviceCounts },
  duration: { placeholder: 'duration', parse: parse.parseDurationFlag },
  entrypoint: {
    placeholder: 'program',
    example: `sh, '["sh","-c"]', or ''`,
    // The manager checks the items of a list.
    parse: (text, flag) =>
      text.startsWith('[') ? parse.parseJson(text, flag) : text ? [text] : [],
  },
  exitCodes: {
    placeholder: 'codes',
    example: '64,78',
    parse: (text, flag) => text.split(',').map((code) => parse.parseInteger(code, flag, 1, 255)),
  },
  id: { placeholder: 'name', parse: parse.parseId },
  integer: {
    placeholder: 'n',
    parse: (text, flag, row) => parse.parseInteger(text, flag, ...boundsOf(row)),
  },
  json: { placeholder: 'json', parse: parse.parseJson },
  mount: { placeholder: 'SOURCE:TARGET[:ro]', parseAll: (texts) => texts.map(parseMount) },
  number: {
    placeholder: 'number',
    parse: (text, flag, row) => parse.parseNumber(text, flag, ...boundsOf(row)),
  },
  pair: { placeholder: 'NAME=VALUE', parseAll: parse.parsePairs },
  rate: { placeholder: 'rate', example: '100/1m or 100/1m,burst=10', parse: parseRate },
  secret: { placeholder: 'name', parseAll: (texts) => texts.map(parse.parseSecretName) },
  signal: { placeholder: 'name', parse: parseSignal },
  size: { placeholder: 'amount', example: '512MiB or 2GiB', parse: parse.parseMemoryMiB },
  text: { placeholder: 'name', parse: asText },
  time: { placeholder: 'time', example: '2026-12-24T18:00:00+01:00', parse: asText },
  volume: {
    placeholder: 'NAME[:TARGET][:ro|:shared]',
    parseAll: (texts) => texts.map(parseVolume),
  },
};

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

/** The flags of the rows, and of their fields. */
export function listFlags(rows: Rows, prefix = '', parents: readonly string[] = []): Flag[] {
  return Object.entries(rows).flatMap(([field, row]) => {
    const { flag = prefix + toWords(field).replaceAll(' ', '-'), syntax, fields = {} } = row;
    const path = [...parents, field];
    if (flag === null) return [];
    if (syntax === undefined) return listFlags(fields, `${flag}-`, path);
    const name = `--${flag}`;
    return { name, key: new Option(name).attributeName(), path, row, syntax: SYNTAXES[syntax] };
  });
}

const placeholderOf = ({ row, syntax }: Flag): string => row.placeholder ?? syntax.placeholder;

/** Adds these flags. With `isPatch`, each also takes `none`, and a boolean takes a value. */
export function addFlags(command: Command, flags: readonly Flag[], isPatch = false): Command {
  for (const flag of flags) {
    const { name, row, syntax } = flag;
    const isRepeated = 'parseAll' in syntax;
    const usual = formatDefault(row);
    const help = [
      row.description.replace(/^./, (letter) => letter.toLowerCase()),
      syntax.example && `, such as ${syntax.example}`,
      isRepeated && '; may be repeated',
      usual && ` (default: ${usual})`,
    ];

    const value =
      row.syntax !== 'boolean' || (row.default === true && !isPatch)
        ? ` <${placeholderOf(flag)}>`
        : isPatch
          ? ' [boolean]'
          : '';
    const option = new Option(name + value, help.filter(Boolean).join(''));
    if (isRepeated) option.argParser(collect);
    if (row.syntax === 'choice')
      option.choices([...(row.schema['enum'] as string[]), ...(isPatch ? ['none'] : [])]);
    command.addOption(option);
  }
  return command;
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
  for (const required of flags.filter(({ row }) => row.default === undefined)) {
    const other = given.find(({ path }) => path[0] === required.path[0]);
    if (other !== undefined && !given.includes(required))
      throw new UsageError(
        `${other.name} goes with ${required.name} ${placeholderOf(required).toUpperCase()}`,
      );
  }

  const options: Record<string, unknown> = {};
  for (const { name, key, path, row, syntax } of given) {
    let parent = options;
    for (const field of path.slice(0, -1)) {
      parent[field] ??= {};
      parent = parent[field] as typeof options;
    }

    const value = values[key];
    parent[path.at(-1) as string] =
      isPatch && String(value) === 'none'
        ? null
        : 'parseAll' in syntax
          ? syntax.parseAll(value as string[], name)
          : syntax.parse(String(value), name, row);
  }
  return options;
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

/** Accepts SIGINT, INT, int and 2. */
function parseSignal(text: string, flag: string): string {
  const number = signalNumber(text);
  if (number === null)
    throw new UsageError(`${flag} ${text}: there is no such signal; use a name such as SIGINT`);
  return signalName(number) ?? `SIGRTMIN+${number - RTMIN}`;
}

/** `/data:/data:ro` */
function parseMount(text: string): object {
  const [source = '', target = '', mode, ...more] = text.split(':');
  if (
    source === '' ||
    target === '' ||
    (mode !== undefined && !['ro', 'rw', 'shared'].includes(mode)) ||
    more.length > 0
  )
    throw new UsageError(
      `--mount ${text}: expected SOURCE:TARGET, or SOURCE:TARGET:ro, or SOURCE:TARGET:shared`,
    );
  if (!source.startsWith('/') || !target.startsWith('/'))
    throw new UsageError(`--mount ${text}: expected two absolute paths, such as /data:/data`);

  return {
    source,
    target,
    ...(mode === 'ro' ? { readOnly: true } : {}),
    ...(mode === 'shared' && { shared: true }),
  };
}

/** `db`, `db:/data`, `db:/data:ro` */
function parseVolume(text: string): object {
  const [, name, target, mode] = /^([^:/]+)(?::(\/[^:]+))?(?::(ro|shared))?$/.exec(text) ?? [];
  if (name === undefined)
    throw new UsageError(`--volume ${text}: expected NAME, then :/TARGET, then :ro or :shared`);
  return { name, target, readOnly: mode === 'ro', shared: mode === 'shared' };
}

function parseRate(text: string, flag: string): unknown {
  const [, max, per, burst] = /^(\d+)\/([^,]+)(?:,burst=(\d+))?$/.exec(text) ?? [];
  if (per === undefined)
    throw new UsageError(`${flag} ${text}: write it as 100/1m, or as 100/1m,burst=10`);
  return {
    max: Number(max),
    per: parse.parseDurationFlag(per.replace(/^(?=[a-z])/, '1'), flag),
    ...(burst !== undefined && { burst: Number(burst) }),
  };
}

/**
 * How each kind of value is written on the command line. For example, the option `timeout` has the
 * syntax `duration`, so its flag takes `30s`. from-options.ts builds the flags from these syntaxes.
 */
import type { Row, Syntax } from '../../../model/options/option.ts';
import { UsageError } from '../../../terminal/exit.ts';
import { RTMIN, signalName, signalNumber } from '../../../worker/executors/signals.ts';
import * as parse from './parse.ts';

/** Both parsers throw UsageError. A flag with `parseAll` may be repeated. */
export type FlagSyntax = { readonly placeholder: string; readonly example?: string } & (
  | { readonly parse: (text: string, flag: string, row: Row) => unknown }
  | { readonly parseAll: (texts: string[], flag: string) => unknown }
);

const asText = (text: string): string => text;
const boundsOf = ({ schema }: Row) => [schema['minimum'], schema['maximum']] as [number, number];

export const SYNTAXES: { readonly [Name in Syntax]: FlagSyntax } = {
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
    parse: parseEntrypoint,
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
  pattern: { placeholder: 'pattern', example: "'out/*.csv'", parseAll: (texts) => texts },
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

function parseEntrypoint(text: string, flag: string): unknown {
  // The manager checks the items of a list.
  if (text.startsWith('[')) return parse.parseJson(text, flag);
  return text === '' ? [] : [text];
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
  const [source = '', target = '', mode = 'rw', ...more] = text.split(':');
  const hasBothPaths = source !== '' && target !== '';
  const hasValidMode = ['ro', 'rw', 'shared'].includes(mode) && more.length === 0;
  if (!hasBothPaths || !hasValidMode)
    throw new UsageError(
      `--mount ${text}: expected SOURCE:TARGET, or SOURCE:TARGET:ro, or SOURCE:TARGET:shared`,
    );
  if (!source.startsWith('/') || !target.startsWith('/'))
    throw new UsageError(`--mount ${text}: expected two absolute paths, such as /data:/data`);

  return {
    source,
    target,
    ...(mode === 'ro' && { readOnly: true }),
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
    // `100/m` means `100/1m`.
    per: parse.parseDurationFlag(per.replace(/^(?=[a-z])/, '1'), flag),
    ...(burst !== undefined && { burst: Number(burst) }),
  };
}

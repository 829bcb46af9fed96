/** Parses the values of flags. Everything here is pure, and throws a UsageError with an example. */

import {
  DEVICE_ID_PATTERN,
  DEVICE_KIND_PATTERN,
  isId,
  SECRET_NAME_PATTERN,
} from '../../../model/ids.ts';
import { parseDurationMs } from '../../../model/text/durations.ts';
import { parsePayload } from '../../../model/util/json-numbers.ts';
import type { TaskRequest } from '../../../protocol/schemas/task-requests.ts';
import { parseBytes } from '../../../protocol/sizes.ts';
import { type Endpoint, parseEndpoint } from '../../../shared/endpoint.ts';
import { UsageError } from '../../../terminal/exit.ts';

/** Parses a flag if it was given. */
export const parseOptional = <Rest extends unknown[], Value>(
  parse: (text: string, ...rest: Rest) => Value,
  text: string | undefined,
  ...rest: Rest
): Value | undefined => (text === undefined ? undefined : parse(text, ...rest));

/** Leaves out the fields whose flags were not given. */
export const omitUndefined = <Fields extends object>(fields: Fields) =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as {
    [Name in keyof Fields]?: Exclude<Fields[Name], undefined>;
  };

/** Parses 250ms, 30s, 5m, 2h, 1d, 1m30s or 0 into milliseconds. */
export function parseDurationFlag(text: string, flag: string): number {
  const ms = parseDurationMs(text);
  if (Number.isNaN(ms))
    throw new UsageError(
      `${flag} ${text}: not a duration; write it with a unit, such as 250ms, 30s, 5m or 1h30m`,
    );
  return ms;
}

/** Parses 512Mi, 2GiB, 2G or a number of MiB into MiB, rounded up. */
export function parseMemoryMiB(text: string, flag: string): number {
  const bytes = parseBytes(/\d$/.test(text) ? `${text}Mi` : text);
  if (Number.isNaN(bytes))
    throw new UsageError(
      `${flag} ${text}: not a size; write 512MiB, 512Mi, 2G, or a number of MiB`,
    );
  return Math.ceil(bytes / 2 ** 20);
}

/** Like `parseMemoryMiB`, but returns bytes. */
export const parseSizeBytes = (text: string, flag: string): number =>
  parseMemoryMiB(text, flag) * 2 ** 20;

/** Parses cores as in Docker and Kubernetes (2, 0.5 or 500m), and also 2cores, into millicores. */
export function parseCpuMillis(text: string, flag: string): number {
  // Either cores with up to three decimals, or a whole number followed by `m`.
  const [, cores, millis] = /^(?:(\d+(?:\.\d{1,3})?)(?:cores?)?|(\d+)m)$/.exec(text) ?? [];
  if (cores !== undefined) return Math.round(Number(cores) * 1000);
  if (millis !== undefined) return Number(millis);
  throw new UsageError(
    `${flag} ${text}: not an amount of processor time; write cores, such as 2 or 0.5, or thousandths of one, such as 500m`,
  );
}

export function parseInteger(text: string, flag: string, min: number, max: number): number {
  const value = /^-?\d+$/.test(text) ? Number(text) : Number.NaN;
  if (!(value >= min && value <= max))
    throw new UsageError(`${flag} ${text}: not a whole number from ${min} to ${max}`);
  return value;
}

/** Parses the maximum number of things to show or read. 0 means all. */
export const parseLimit = (text: string, flag = '--limit'): number =>
  parseInteger(text, flag, 0, 1_000_000_000) || Number.POSITIVE_INFINITY;

export function parseNumber(text: string, flag: string, min: number, max: number): number {
  const value = /^-?\d*\.?\d+(e[+-]?\d+)?$/i.test(text) ? Number(text) : Number.NaN;
  if (!(value >= min && value <= max))
    throw new UsageError(`${flag} ${text}: not a number from ${min} to ${max}`);
  return value;
}

export function parseId(text: string, what: string): string {
  if (!isId(text))
    throw new UsageError(
      `${what} ${JSON.stringify(text)}: not an id; use a letter or digit, then up to 127 letters, digits and . _ : -`,
    );
  return text;
}

type Constraint = NonNullable<TaskRequest['constraints']>[number];

/** `zone in a,b` or `zone notin a,b` */
function matchSet(text: string): Constraint | null {
  const match = /^(\S+?)\s+(in|not\s?in)\s+(.+)$/i.exec(text);
  if (match === null) return null;

  const [, label = '', operator = '', list = ''] = match;
  const values = splitList(list);
  if (values.length === 0) return null;
  return { label, operator: operator.toLowerCase() === 'in' ? 'in' : 'notIn', values };
}

/** `zone=a` or `zone!=a` */
function matchComparison(text: string): Constraint | null {
  const match = /^([^\s!=]+)\s*(!?=)\s*([^\s=]+)$/.exec(text);
  if (match === null) return null;

  const [, label = '', operator, value = ''] = match;
  return { label, operator: operator === '=' ? 'in' : 'notIn', values: [value] };
}

/** `zone`, `zone exists`, `!zone` or `zone notexists` */
function matchPresence(text: string): Constraint | null {
  const match = /^(!?)([^\s!=,]+)(?:\s+(exists|not\s?exists))?$/i.exec(text);
  if (match === null) return null;

  const [, prefix, label = '', keyword = ''] = match;
  if (prefix === '!' && keyword !== '') return null;
  const isNegated = prefix === '!' || keyword.toLowerCase().startsWith('not');
  return { label, operator: isNegated ? 'notExists' : 'exists' };
}

const splitList = (text: string): string[] =>
  text
    .split(',')
    .map((item) => item.trim())
    .filter((item) => item !== '');

export function parseConstraint(text: string): Constraint {
  const trimmed = text.trim();
  const constraint = matchSet(trimmed) ?? matchComparison(trimmed) ?? matchPresence(trimmed);
  if (constraint !== null) return constraint;

  throw new UsageError(
    `--constraint ${JSON.stringify(text)}: not understood; write 'zone in a,b', 'zone notin a,b', 'zone=a', 'zone!=a', 'gpu' or '!gpu'`,
  );
}

/** Parses NAME=VALUE. The value can be empty, and can have more = signs. */
export function parsePair(
  text: string,
  flag: string,
  advice = 'write it as NAME=VALUE',
): [name: string, value: string] {
  const index = text.indexOf('=');
  if (index < 1) throw new UsageError(`${flag} ${text}: ${advice}`);
  return [text.slice(0, index), text.slice(index + 1)];
}

export function parsePairs(texts: readonly string[], flag: string): Record<string, string> {
  return Object.fromEntries(texts.map((text) => parsePair(text, flag)));
}

const parseDeviceKind = (text: string, kind: string, flag = '--device'): string => {
  if (!new RegExp(DEVICE_KIND_PATTERN).test(kind))
    throw new UsageError(
      `${flag} ${text}: ${JSON.stringify(kind)} is not a valid device kind; use a lowercase letter, then lowercase letters, digits and -, such as gpu`,
    );
  return kind;
};

/** The devices that a task asks for: gpu=2. */
export const parseDeviceCounts = (texts: readonly string[]): Record<string, number> =>
  Object.fromEntries(
    texts.map((text) => {
      const [kind, count] = text.split('=', 2) as [string, string | undefined];
      if (count === undefined || !/^[1-9]\d{0,3}$/.test(count))
        throw new UsageError(
          `--device ${text}: give a number from 1 to 9999, such as gpu=2; the worker chooses the devices`,
        );
      return [parseDeviceKind(text, kind), Number(count)];
    }),
  );

/** The devices that a worker offers: gpu=0,1,2,3, or gpu=none. */
export const parseDeviceIds = (
  texts: readonly string[],
  flag = '--device',
): Record<string, string[]> =>
  Object.fromEntries(
    texts.map((text) => {
      const [kind, list] = text.split('=', 2) as [string, string | undefined];
      const ids = list === 'none' ? [] : (list ?? '').split(',').map((id) => id.trim());
      if (ids.some((id) => !new RegExp(DEVICE_ID_PATTERN).test(id)))
        throw new UsageError(
          `${flag} ${text}: name each device, with commas between, such as gpu=0,1,2,3; gpu=none if there is none`,
        );
      if (new Set(ids).size < ids.length)
        throw new UsageError(`${flag} ${text}: one device is named twice`);
      return [parseDeviceKind(text, kind, flag), ids];
    }),
  );

export function parseSecretName(text: string): string {
  if (!new RegExp(SECRET_NAME_PATTERN).test(text))
    throw new UsageError(
      `--secret ${JSON.stringify(text)}: not the name of a secret; use letters, digits and _ . -, such as DB_PASSWORD`,
    );
  return text;
}

export function parseJson(text: string, flag: string): unknown {
  try {
    // trim() also removes the byte order mark of "$(cat input.json)".
    return parsePayload(text.trim());
  } catch (error) {
    throw new UsageError(
      `${flag}: not JSON (${(error as Error).message}); quote it for the shell, such as '{"path":"/etc/hosts"}'`,
    );
  }
}

/** HOST:PORT */
export function parseEndpointFlag(text: string, flag: string): Endpoint {
  const parsed = parseEndpoint(text);
  if (parsed === null)
    throw new UsageError(`${flag} ${text}: expected HOST:PORT, such as 10.0.0.2:9464`);
  return parsed;
}

function isHttpOrigin({ protocol, pathname, search, hash }: URL): boolean {
  const isHttp = protocol === 'http:' || protocol === 'https:';
  const endsAfterHost = pathname === '/' && search === '' && hash === '';
  return isHttp && endsAfterHost;
}

/** Parses a comma-separated list of URL or HOST:PORT into origins. `baseUrl` adds the scheme. */
export function parseManagerAddresses(
  text: string,
  flag: string,
  baseUrl = (address: string): string => `http://${address}`,
): string[] {
  const addresses = splitList(text);
  if (addresses.length === 0)
    throw new UsageError(`${flag}: name at least one manager, such as 127.0.0.1:7101`);

  return addresses.map((address) => {
    const whole = parseEndpoint(address) === null ? address : baseUrl(address);
    const url = URL.canParse(whole) ? new URL(whole) : null;
    if (url === null || !isHttpOrigin(url)) {
      throw new UsageError(
        `${flag} ${address}: not the address of a manager; write HOST:PORT, several with commas between`,
      );
    }
    return url.origin;
  });
}

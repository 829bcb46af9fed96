import type { TSchema } from 'typebox';
import type { Contract } from '../../src/protocol/contracts/common.ts';
import { contracts } from '../../src/protocol/http.ts';
import type { Route } from '../../src/protocol/routes/route.ts';
import { routes } from '../../src/protocol/routes.ts';
import type { Random } from '../../src/shared/random.ts';

/**
 * Requests that a buggy or malicious client might send. Each is partly valid, so that its invalid
 * part is reached.
 */

export interface RandomSource {
  /** 0 <= value < bound */
  below(bound: number): number;
  chance(share: number): boolean;
  one<T>(of: readonly T[]): T;
}

export const createRandomSource = (random: Random): RandomSource => {
  const below = (bound: number): number => Math.floor((random.uint32() / 2 ** 32) * bound);
  return {
    below,
    chance: (share) => random.uint32() / 2 ** 32 < share,
    one: (of) => of[below(of.length)] as (typeof of)[number],
  };
};

export const IDS = ['a', 'b', 't-1', 'n1', 'n2', 'm1', 'job:7', '0'];
const JUNK_TEXT = [
  '',
  ' ',
  '..',
  '../..',
  '%00',
  '\u0000',
  '\ud800',
  'é'.repeat(40),
  '\u202e',
  "'; DROP",
  '{{7*7}}',
  '__proto__',
  'constructor',
  'NaN',
  'x'.repeat(3000),
];
const JUNK = [
  null,
  true,
  -1,
  0,
  1.5,
  2 ** 53,
  1e308,
  '',
  'x',
  [],
  [[]],
  {},
  { type: 'exec' },
  JSON.parse('{"__proto__":{"polluted":1},"toString":1}'),
  deep(200),
];

function deep(levels: number): unknown {
  let value: unknown = 1;
  for (let level = 0; level < levels; level += 1) value = [value];
  return value;
}

/** A value that matches the schema, on a best-effort basis. */
export function fitting(dice: RandomSource, schema: TSchema): unknown {
  const {
    const: only,
    enum: names,
    anyOf,
    type,
    properties = {},
    required = [],
    items,
    minItems = 0,
    patternProperties,
  } = schema as unknown as Rules;
  if (only !== undefined) return only;
  if (names !== undefined) return dice.one(names);
  // A random string is never a valid duration or time, so prefer the number.
  const numeric = anyOf?.find((each) => (each as unknown as Rules).type === 'integer');
  if (numeric !== undefined && dice.chance(0.9)) return fitting(dice, numeric);
  if (anyOf !== undefined) return fitting(dice, dice.one(anyOf));

  switch (type) {
    case 'object': {
      const fields = Object.entries(properties).filter(
        ([name]) => required.includes(name) || dice.chance(0.4),
      );
      const more = Object.values(patternProperties ?? {}).flatMap((inner) =>
        dice.chance(0.5) ? [['zone', inner] as const] : [],
      );
      return Object.fromEntries(
        [...fields, ...more].map(([name, inner]) => [name, fitting(dice, inner)]),
      );
    }
    case 'array':
      return Array.from({ length: minItems + dice.below(3) }, () =>
        fitting(dice, items as TSchema),
      );
    case 'string':
      return dice.one(IDS);
    case 'integer':
    case 'number': {
      const { minimum = 0, maximum = 100 } = schema as unknown as {
        minimum?: number;
        maximum?: number;
      };
      return dice.chance(0.2)
        ? dice.one([minimum, maximum])
        : minimum + dice.below(Math.min(100, maximum - minimum + 1));
    }
    case 'boolean':
      return dice.chance(0.5);
    case 'null':
      return null;
    default:
      return dice.one(JUNK);
  }
}

interface Rules {
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly anyOf?: readonly TSchema[];
  readonly type?: string;
  readonly properties?: { readonly [name: string]: TSchema };
  readonly patternProperties?: { readonly [pattern: string]: TSchema };
  readonly required?: readonly string[];
  readonly items?: TSchema;
  readonly minItems?: number;
}

/** Returns `value` with one part replaced. */
export function corrupted(dice: RandomSource, value: unknown): unknown {
  if (
    typeof value !== 'object' ||
    value === null ||
    Object.keys(value).length === 0 ||
    dice.chance(0.2)
  )
    return dice.one(JUNK);

  const copy = (Array.isArray(value) ? [...value] : { ...value }) as Record<string, unknown>;
  const key = dice.one(Object.keys(copy));
  if (dice.chance(0.15)) copy[dice.one(JUNK_TEXT)] = copy[key];
  else copy[key] = corrupted(dice, copy[key]);
  return copy;
}

const METHODS = [
  'GET',
  'POST',
  'DELETE',
  'PUT',
  'PATCH',
  'HEAD',
  'OPTIONS',
  'TRACE',
  'PROPFIND',
  'get',
  'BREW',
];
const OTHER_PATHS = [
  '/',
  '/healthz',
  '/readyz',
  '/metrics',
  '/v1/openapi.json',
  '/v1/workers/connect',
  '/v1',
  '//',
  '/v1/tasks/',
  '/%',
  '/v1/tasks/%ff',
  '*',
  '/v1/../etc/passwd',
];
const HEADERS = [
  'content-type: text/plain',
  'content-type: application/x-ndjson',
  'content-type: application/json; charset=utf-16',
  'content-type:',
  'content-encoding: gzip',
  'accept: */*;q=nonsense',
  `authorization: Bearer quorate_admin_00000000_aaaaaaaa_${'b'.repeat(40)}`,
  'authorization: Quorate e30',
  'authorization: Basic Og==',
  'origin: http://evil.example',
  'host: evil.example',
  'expect: 100-continue',
  'expect: the worst',
  'upgrade: websocket\r\nconnection: upgrade',
  'upgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==',
  'upgrade: h2c\r\nconnection: upgrade, http2-settings\r\nhttp2-settings: AAMAAABkAARAAAAAAAIAAAAA',
  'x-quorate-forwarded: 1',
  `x-long: ${'y'.repeat(9000)}`,
  'range: bytes=0-',
  'te: trailers',
  'no colon here',
  'transfer-encoding: gzip, chunked',
  'content-length: 99999999999999999999',
  'content-length: -1',
];

function getPath(dice: RandomSource, { path }: Route, contract: Contract): string {
  const text = (): string => (dice.chance(0.75) ? dice.one(IDS) : dice.one(JUNK_TEXT));
  const filled = path.replace(/:\w+/g, () => encoded(text()));
  const query = fitting(dice, contract.query) as Record<string, unknown>;
  // wait would only slow the run down.
  delete query['wait'];
  if (dice.chance(0.2))
    query[dice.one(['limit', 'cursor', 'consistency', 'session', 'state', 'x'])] =
      dice.one(JUNK_TEXT);
  const pairs = Object.entries(query).map(([name, value]) => `${name}=${encoded(String(value))}`);
  return pairs.length === 0 ? filled : `${filled}?${pairs.join('&')}`;
}

function encoded(text: string): string {
  try {
    return encodeURIComponent(text);
  } catch {
    return '%ED%A0%80';
  }
}

const NAMES = Object.keys(routes) as (keyof typeof routes)[];

/** The bytes of one request. Some are truncated or too long. */
export function hostileRequest(dice: RandomSource, host: string): Buffer {
  const name = dice.one(NAMES);
  const route: Route = routes[name];
  const contract: Contract = contracts[name];
  const method = dice.chance(0.85) ? route.method : dice.one(METHODS);
  const path = dice.chance(0.95) ? getPath(dice, route, contract) : dice.one(OTHER_PATHS);

  let body =
    contract.body === null && dice.chance(0.9)
      ? ''
      : (JSON.stringify(getBody(dice, contract.body)) ?? '');
  if (body !== '' && dice.chance(0.1)) body = body.slice(0, dice.below(body.length));
  if (body !== '' && dice.chance(0.05)) body += dice.one(['}', '\n{}', '\u0000', ' '.repeat(5000)]);
  const bytes = Buffer.from(body);
  if (bytes.length > 0 && dice.chance(0.05)) bytes[dice.below(bytes.length)] = dice.below(256);

  const strange = Array.from({ length: dice.chance(0.3) ? 1 + dice.below(2) : 0 }, () =>
    dice.one(HEADERS),
  );
  const length = dice.chance(0.97) ? bytes.length : dice.below(200);
  const chunked = dice.chance(0.1);
  const framing = chunked ? 'transfer-encoding: chunked' : `content-length: ${length}`;
  const head = [
    `${method} ${path} HTTP/1.1`,
    `host: ${host}`,
    ...(bytes.length > 0 ? ['content-type: application/json', framing] : []),
    ...strange,
  ];

  const sent =
    chunked && bytes.length > 0
      ? Buffer.concat([
          Buffer.from(`${bytes.length.toString(16)}\r\n`),
          bytes,
          Buffer.from(dice.one(['\r\n0\r\n\r\n', '\r\n0\r\n\r\n', 'zz'])),
        ])
      : bytes;
  return Buffer.concat([Buffer.from(`${head.join('\r\n')}\r\n\r\n`, 'latin1'), sent]);
}

function getBody(dice: RandomSource, schema: TSchema | null): unknown {
  const value = schema === null ? dice.one(JUNK) : fitting(dice, schema);
  return dice.chance(0.5) ? value : corrupted(dice, value);
}

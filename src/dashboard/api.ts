/** The dashboard's requests to the HTTP API, with their retries and paging. */
import { parseDocument, stringifyJson } from '../model/util/json-numbers.js';
import { type FieldProblem, formatFieldProblem, type Problem } from '../protocol/errors.js';
import type { BodyOf, ParamsOf, QueryOf, ResponseOf } from '../protocol/http.js';
import { takesStamp, toStampHeaders } from '../protocol/late-write-headers.js';
import { type JsonRoute, routes } from '../protocol/routes.js';
import { loginHeader } from '../protocol/token.js';

/** `code` is `unreachable` without a response, otherwise one from protocol/errors.ts. */
export class ApiError extends Error {
  readonly code: string;
  /** Set if the error is about one field of the request. */
  readonly problem: FieldProblem | null;
  constructor(code: string, detail: string, problem: FieldProblem | null = null) {
    super(detail);
    this.code = code;
    this.problem = problem;
  }
}

export interface ApiInput<Name extends JsonRoute> {
  readonly params?: ParamsOf<Name>;
  /** A parameter that is undefined or empty is left out. */
  readonly query?: { [Key in keyof QueryOf<Name>]: QueryOf<Name>[Key] | undefined };
  readonly body?: BodyOf<Name>;
}

const TIMEOUT_MS = 30_000;

export const formatQuery = (query: object): string => {
  const parameters = Object.entries(query)
    .filter(([, value]) => value !== undefined && value !== '')
    .map(([name, value]) => [name, String(value)]);
  return parameters.length === 0 ? '' : `?${new URLSearchParams(parameters)}`;
};

/** The tries of one call, which are numbered so that the leader can refuse a try that is late. */
export class Tries {
  // A page without HTTPS has no `crypto.randomUUID`.
  readonly #id = crypto.getRandomValues(new Uint16Array(10)).join('-');
  #count = 0;

  next() {
    return { id: this.#id, tryNumber: ++this.#count };
  }
}

/**
 * Calls the manager that served this page. Rejects with ApiError. To repeat a write, pass the
 * `tries` from `callWithRetries`.
 */
export async function callApi<Name extends JsonRoute>(
  name: Name,
  { params, query, body }: ApiInput<Name> = {},
  tries = new Tries(),
): Promise<ResponseOf<Name>> {
  const { method, path } = routes[name];
  const { id = '' } = (params ?? {}) as { readonly id?: string };
  const url = path.replace(':id', encodeURIComponent(id)) + formatQuery(query ?? {});
  const send = (headers = {}) =>
    request(method, url, body ?? undefined, { ...getLoginHeaders(), ...headers }) as Promise<
      ResponseOf<Name>
    >;
  // The proxy of `quorate dashboard` handles a logout by itself, even if no manager responds.
  if (!takesStamp(name) || name === 'deleteLogin') return send();

  // A page stays open through many elections and seldom writes, so each write asks for the term.
  const sendWithStamp = async () => {
    const { term } = await callApi('getLeader');
    return send(toStampHeaders({ term, call: tries.next() }));
  };
  return sendWithStamp().catch((error: ApiError) => {
    if (error.code !== 'wrongTerm') throw error;
    return sendWithStamp();
  });
}

export const sleep = (ms: number): Promise<void> =>
  new Promise((resolve) => setTimeout(resolve, ms));

/** Errors after which a call is repeated, as the SDK does. */
const TRANSIENT = [
  'unreachable',
  'noLeader',
  'notReady',
  'outcomeUnknown',
  'shuttingDown',
  'overloaded',
  'wrongTerm',
];
export const isTransient = (error: ApiError | null): boolean =>
  TRANSIENT.includes(error?.code ?? '');
const MAX_CALLS = 15;
const RETRY_MS = 1000;

/** Repeats an idempotent call through a failover, until `signal` aborts. Rejects with ApiError. */
export async function callWithRetries<Data>(
  call: (tries: Tries) => Promise<Data>,
  signal: AbortSignal,
): Promise<Data> {
  const tries = new Tries();
  for (let calls = 1; ; calls++) {
    try {
      return await call(tries);
    } catch (error) {
      if (!isTransient(error as ApiError) || calls === MAX_CALLS) throw error;
      await sleep(RETRY_MS);
      if (signal.aborted) throw error;
    }
  }
}

/** Some items of a list, and the cursor for the next items, which is null at the end. */
type Found<Item> = [items: Item[], cursor: string | null];
const MAX_PAGES = 10;

/** Reads pages until it has `limit` items, because a manager ends a long search with a short page. */
export async function collect<Item extends { readonly id: string }>(
  limit: number,
  read: (paging: { readonly limit: number; readonly cursor?: string }) => Promise<Found<Item>>,
): Promise<Found<Item>> {
  let [items, cursor] = await read({ limit });
  for (let pages = 1; pages < MAX_PAGES && cursor !== null && items.length < limit; pages++) {
    const [more, next]: Found<Item> = await read({ limit: limit - items.length, cursor });
    // An item that finishes between two requests is found twice.
    items = uniqueById([...items, ...more]);
    cursor = next;
  }
  return [items, cursor];
}

/** If several items have the same id, the last of them takes the place of the first. */
export function uniqueById<Item extends { readonly id: string }>(items: readonly Item[]): Item[] {
  const byId = new Map(items.map((item) => [item.id, item]));
  return [...byId.values()];
}

/** Exchanges a token or a key for a login, which all tabs of this origin then use. */
export async function logIn(authorization: string): Promise<void> {
  const { method, path } = routes.createLogin;
  const login = await request(method, path, undefined, { authorization });
  localStorage.setItem(STORAGE_KEY, (login as ResponseOf<'createLogin'>).credential);
}

/** Resolves once the login is invalid. */
export async function logOut(): Promise<void> {
  await callApi('deleteLogin').catch((error: ApiError) => {
    const hasEnded = error.code === 'tokenInvalid' || error.code === 'tokenMissing';
    if (!hasEnded) throw error;
  });
  localStorage.removeItem(STORAGE_KEY);
}

async function request(
  method: string,
  url: string,
  body: unknown,
  headers = getLoginHeaders(),
): Promise<unknown> {
  const json =
    body === undefined
      ? {}
      : { headers: { ...headers, 'content-type': 'application/json' }, body: stringifyJson(body) };
  const response = await fetch(url, {
    method,
    headers,
    ...json,
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch((error: Error) => {
    throw new ApiError('unreachable', `no response: ${error.message}`);
  });

  const data = await response
    .text()
    .then(parseDocument)
    .catch(() => null);

  // If the body breaks off, `data` is null, and the manager is treated as unreachable.
  if (response.ok && data !== null) return data;

  const {
    code = 'unreachable',
    detail = `status ${response.status}`,
    path = [],
    reason,
  } = (data ?? {}) as Partial<Problem>;
  // Only an error about one field of the request has a `reason`.
  if (reason === undefined) throw new ApiError(code, detail);
  throw new ApiError(code, formatFieldProblem({ path, reason }), { path, reason });
}

/**
 * The credential of a login is kept in localStorage, which belongs to one origin. A cookie would
 * also be sent to every other port of the host.
 */
const STORAGE_KEY = 'quorate-login';

/** The header that carries this browser's login, if it has one. */
export function getLoginHeaders(): Record<string, string> {
  try {
    const credential = localStorage.getItem(STORAGE_KEY);
    return credential === null ? {} : { authorization: loginHeader(credential) };
  } catch {
    // The browser blocks localStorage. The dashboard still works if the cluster needs no tokens.
    return {};
  }
}

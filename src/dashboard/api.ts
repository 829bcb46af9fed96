/** The dashboard's requests to the HTTP API, and their paging. Writes go through write.ts. */
import { parseDocument, stringifyJson } from '../model/util/json-numbers.ts';
import { type FieldProblem, formatFieldProblem, type Problem } from '../protocol/errors.ts';
import type { BodyOf, ParamsOf, QueryOf, ResponseOf } from '../protocol/http.ts';
import { RETRYABLE_CODES } from '../protocol/repeats.ts';
import { type JsonRoute, routes } from '../protocol/routes.ts';
import { loginHeader } from '../protocol/token.ts';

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

/** An error that a form has found itself, in the same shape as an error from a manager. */
export const invalid = (path: readonly string[], reason: string): ApiError =>
  new ApiError('invalidRequest', formatFieldProblem({ path, reason }), { path, reason });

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

export interface RequestOptions {
  readonly headers?: Record<string, string>;
  readonly timeoutMs?: number;
}

/** Sends one request to the manager that served this page. Rejects with ApiError. */
export function callApi<Name extends JsonRoute>(
  name: Name,
  { params, query, body }: ApiInput<Name> = {},
  options: RequestOptions = {},
): Promise<ResponseOf<Name>> {
  const { method, path } = routes[name];
  const { id = '' } = (params ?? {}) as { readonly id?: string };
  const url = path.replace(':id', encodeURIComponent(id)) + formatQuery(query ?? {});
  return request(method, url, body ?? undefined, options) as Promise<ResponseOf<Name>>;
}

/** Downloads the files of a task. The manager cuts the response off if their checksum is wrong. */
export async function fetchFiles(id: string, allowFailed: boolean): Promise<Blob> {
  const path = routes.getFiles.path.replace(':id', encodeURIComponent(id));
  const url = allowFailed ? `${path}?allowFailed=true` : path;
  const broken = (): never => {
    throw new ApiError('unreachable', 'the download was cut off, or the files are damaged');
  };

  const headers = { ...getLoginHeaders(), accept: 'application/x-tar' };
  const response = await fetch(url, { headers }).catch(broken);
  if (response.ok) return response.blob().catch(broken);

  const { code, detail } = (await response.json().catch(broken)) as Problem;
  throw new ApiError(code, detail);
}

export const sleep = (ms: number): Promise<void> =>
  new Promise((resolve) => setTimeout(resolve, ms));

/** Whether the same call may succeed a little later. */
export const isTransient = ({ code }: ApiError): boolean =>
  code === 'unreachable' || code === 'wrongTerm' || RETRYABLE_CODES.has(code);

const REPEAT_FOR_MS = 20_000;
const RETRY_MS = 1000;

/** Repeats a call through a failover, until `signal` aborts. Rejects with the last ApiError. */
export async function callWithRetries<Data>(
  call: () => Promise<Data>,
  signal?: AbortSignal,
): Promise<Data> {
  const deadlineAt = Date.now() + REPEAT_FOR_MS;
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (!isTransient(error as ApiError)) throw error;
      await sleep(RETRY_MS);
      if (signal?.aborted || Date.now() > deadlineAt) throw error;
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

/**
 * A full page has a cursor even if no item follows. This looks ahead, and returns null in that case,
 * so that no link leads to an empty page. After a long search in vain, the cursor is kept.
 */
export async function keepIfMore(
  cursor: string | null,
  read: (paging: { readonly limit: number; readonly cursor: string }) => Promise<Found<unknown>>,
  maxPages = MAX_PAGES,
): Promise<string | null> {
  let position = cursor;
  for (let pages = 0; pages < maxPages && position !== null; pages++) {
    const [items, next] = await read({ limit: 1, cursor: position });
    if (items.length > 0) return cursor;
    position = next;
  }
  return position === null ? null : cursor;
}

/** If several items have the same id, the last of them takes the place of the first. */
export function uniqueById<Item extends { readonly id: string }>(items: readonly Item[]): Item[] {
  const byId = new Map(items.map((item) => [item.id, item]));
  return [...byId.values()];
}

/** Exchanges a token or a key for a login, which all tabs of this origin then use. */
export async function logIn(authorization: string): Promise<void> {
  const { method, path } = routes.createLogin;
  const login = await request(method, path, undefined, { headers: { authorization } });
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
  { headers: given, timeoutMs = TIMEOUT_MS }: RequestOptions,
): Promise<unknown> {
  const headers = { ...getLoginHeaders(), ...given };
  const json =
    body === undefined
      ? {}
      : { headers: { ...headers, 'content-type': 'application/json' }, body: stringifyJson(body) };
  const response = await fetch(url, {
    method,
    headers,
    ...json,
    signal: AbortSignal.timeout(timeoutMs),
  }).catch(() => {
    throw new ApiError('unreachable', 'the manager does not respond');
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
  // The manager's own text advises programs, for example to send `?consistency=stale`.
  if (code === 'noLeader') throw new ApiError(code, 'the cluster has no leader at the moment');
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

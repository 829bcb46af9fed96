import type { Problem } from '../protocol/errors.js';
import type { AnswerOf, BodyOf, ParamsOf, QueryOf } from '../protocol/http.js';
import { type AnsweringRoute, routes } from '../protocol/routes.js';

/**
 * The code is `unreachable` without an answer, otherwise that of the problem (protocol/errors.ts).
 */
export class Refused extends Error {
  readonly code: string;
  constructor(code: string, detail: string) {
    super(detail);
    this.code = code;
  }
}

export interface Given<Name extends AnsweringRoute> {
  readonly params?: ParamsOf<Name>;
  readonly query?: QueryOf<Name>;
  readonly body?: BodyOf<Name>;
}

const ANSWER_MS = 30_000;

export const queryText = (query: object): string => {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== '');
  return given.length === 0
    ? ''
    : `?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}`;
};

/** Calls the manager that served this page. Rejects with Refused. */
export async function ask<Name extends AnsweringRoute>(
  name: Name,
  { params, query, body }: Given<Name> = {},
): Promise<AnswerOf<Name>> {
  const { method, path } = routes[name];
  const { id = '' } = (params ?? {}) as { readonly id?: string };
  return request(
    method,
    path.replace(':id', encodeURIComponent(id)) + queryText(query ?? {}),
    body ?? undefined,
  ) as Promise<AnswerOf<Name>>;
}

export async function request(method: string, url: string, body?: unknown): Promise<unknown> {
  const json =
    body === undefined
      ? {}
      : { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
  const response = await fetch(url, {
    method,
    ...json,
    signal: AbortSignal.timeout(ANSWER_MS),
  }).catch((error: Error) => {
    throw new Refused('unreachable', `no answer: ${error.message}`);
  });
  const answer = await response.json().catch(() => null);
  if (response.ok) return answer;
  const { code = 'unreachable', detail = `status ${response.status}` } = (answer ??
    {}) as Partial<Problem>;
  throw new Refused(code, detail);
}

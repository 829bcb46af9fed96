import { stringifyJson } from '../../model/util/json-numbers.ts';
import type { Problem } from '../../protocol/errors.ts';
import type { RequestInput } from '../../protocol/http.ts';
import type { Route } from '../../protocol/routes/route.ts';
import { type RouteName, routes } from '../../protocol/routes.ts';
import type { WithDates } from '../handler-types.ts';
import { toEpochMs } from '../temporal.ts';
import { errorMessage, rejected } from './response.ts';

/** An encoded HTTP request. */
export interface EncodedRequest {
  readonly kind: 'request';
  readonly method: Route['method'];
  /** Path and query. */
  readonly target: string;
  readonly body: string | null;
  /** For error messages, such as `GET /v1/tasks/:id`. */
  readonly label: string;
}

/** Returns the request of a call, or why its input cannot be encoded. */
export function encodeRequest<Name extends RouteName>(
  name: Name,
  input: RequestInput<Name>,
): EncodedRequest | { readonly kind: 'rejected'; readonly problem: Problem } {
  const { method, path } = routes[name];
  const label = `${method} ${path}`;
  let body: string | null = null;
  if (input.body !== null) {
    try {
      body = stringifyJson(input.body) ?? null;
    } catch (error) {
      const detail = `the body of ${label} cannot be written as JSON: ${errorMessage(error)}`;
      return rejected('invalidRequest', detail);
    }
  }

  try {
    return { kind: 'request', method, target: encodeTarget(name, input), body, label };
  } catch {
    // encodeURIComponent throws a URIError for half of a surrogate pair.
    const detail = `${label}: an id or a value is not valid Unicode: it has half of a surrogate pair`;
    return rejected('invalidRequest', detail);
  }
}

/** Replaces each point in time of a filter with its milliseconds. */
export const toQuery = <Query extends object>(filter: WithDates<NoInfer<Query>>): Query =>
  Object.fromEntries(
    Object.entries(filter).map(([name, value]) => [name, toEpochMs(value)]),
  ) as Query;

/** The encoded path and query of a call. */
export function encodeTarget(
  name: RouteName,
  input: { readonly params: unknown; readonly query: unknown },
): string {
  const params = input.params as Record<string, string>;
  let target = routes[name].path.replace(/:([^/]+)/g, (_, parameter: string) =>
    encodeURIComponent(String(params[parameter])),
  );

  const query = input.query as Record<string, unknown>;
  let separator = '?';
  for (const key of Object.keys(query)) {
    if (query[key] === undefined) continue;
    target += `${separator}${encodeURIComponent(key)}=${encodeURIComponent(String(query[key]))}`;
    separator = '&';
  }
  return target;
}

import { types } from 'node:util';
import type { WithDates } from './handler-types.js';
import { type Problem, problem } from '../protocol/errors.js';
import type { RequestInput } from '../protocol/http.js';
import type { Route } from '../protocol/routes/route.js';
import { type RouteName, routes } from '../protocol/routes.js';
import { errorMessage } from './response.js';
import { stringifyJson } from '../model/json-numbers.js';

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
  const { method, label } = compiled[name];
  let body: string | null = null;
  if (input.body !== null) {
    try {
      body = stringifyJson(input.body) ?? null;
    } catch (error) {
      return {
        kind: 'rejected',
        problem: problem(
          'invalidRequest',
          `the body of ${label} cannot be written as JSON: ${errorMessage(error)}`,
        ),
      };
    }
  }
  try {
    return { kind: 'request', method, target: encodeTarget(name, input), body, label };
  } catch {
    // encodeURIComponent throws a URIError for half of a surrogate pair.
    return {
      kind: 'rejected',
      problem: problem(
        'invalidRequest',
        `${label}: an id or a value is not valid Unicode: it has half of a surrogate pair`,
      ),
    };
  }
}

/** Replaces each Date of a filter with its milliseconds. */
export const toQuery = <Query extends object>(filter: WithDates<NoInfer<Query>>): Query =>
  Object.fromEntries(
    Object.entries(filter).map(([name, value]) => [name, types.isDate(value) ? +value : value]),
  ) as Query;

interface CompiledRoute {
  readonly method: Route['method'];
  readonly parts: readonly string[];
  readonly names: readonly string[];
  readonly label: string;
}

const compiled = Object.fromEntries(
  Object.entries(routes).map(([name, route]) => [name, compile(route)]),
) as Record<RouteName, CompiledRoute>;

function compile(route: Route): CompiledRoute {
  const names: string[] = [];
  const parts = route.path.split('/').reduce<string[]>(
    (done, segment) => {
      const last = done.length - 1;
      if (segment.startsWith(':')) {
        names.push(segment.slice(1));
        done[last] += '/';
        done.push('');
      } else if (segment !== '') done[last] += `/${segment}`;
      return done;
    },
    [''],
  );
  return { method: route.method, parts, names, label: `${route.method} ${route.path}` };
}

/** The encoded path and query of a call. */
export function encodeTarget(
  name: RouteName,
  input: { readonly params: unknown; readonly query: unknown },
): string {
  const route = compiled[name];
  const params = input.params as Record<string, string>;
  let target = route.parts[0] as string;
  for (let index = 0; index < route.names.length; index++)
    target +=
      encodeURIComponent(String(params[route.names[index] as string])) + route.parts[index + 1];
  const query = input.query as Record<string, unknown>;
  let separator = '?';
  for (const key of Object.keys(query)) {
    if (query[key] === undefined) continue;
    target += `${separator}${encodeURIComponent(key)}=${encodeURIComponent(String(query[key]))}`;
    separator = '&';
  }
  return target;
}

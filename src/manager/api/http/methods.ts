import type { FastifyInstance, FastifyReply, FastifyRequest, HTTPMethods } from 'fastify';
import { QuorateError } from '../../../protocol/errors.js';
import type { Route } from '../../../protocol/routes/route.js';
import { routes } from '../../../protocol/routes.js';
import { DASHBOARD_FILES } from './dashboard.js';
import type { Replies } from './replies.js';

/** The paths outside of the table of routes. */
const OTHER_PATHS = [
  '/healthz',
  '/readyz',
  '/metrics',
  '/v1/openapi.json',
  ...Object.keys(DASHBOARD_FILES),
];

const METHODS_BY_PATH: ReadonlyMap<string, ReadonlySet<string>> = methodsByPath();

function methodsByPath(): Map<string, Set<string>> {
  const byPath = new Map<string, Set<string>>(
    OTHER_PATHS.map((path) => [path, new Set(['GET', 'HEAD'])]),
  );
  for (const route of Object.values(routes) as Route[])
    byPath.set(route.path, (byPath.get(route.path) ?? new Set()).add(route.method));
  return byPath;
}

/** Returns 405 with the allowed methods for a known path, and 404 for an unknown one. */
export function registerFallbacks(app: FastifyInstance, replies: Replies): void {
  for (const [url, methods] of METHODS_BY_PATH) {
    const allow = [...methods].join(', ');
    const reject = (request: FastifyRequest, reply: FastifyReply): void => {
      reply.header('allow', allow);
      throw new QuorateError(
        'methodNotAllowed',
        `${request.method} is not allowed here: use ${allow}`,
      );
    };
    const method = (
      ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS', 'TRACE'] satisfies HTTPMethods[]
    ).filter((item) => !methods.has(item));
    app.route({
      method,
      url,
      config: { name: 'other', need: 'anybody' } as object,
      onRequest: async (request, reply) => reject(request, reply),
      handler: reject,
    });
  }
  app.setNotFoundHandler((request, reply) => {
    const { method, url } = request;
    const allow = findAllowedMethods(url);
    if (allow !== null) reply.header('allow', allow);
    const error =
      allow === null
        ? new QuorateError(
            'routeNotFound',
            `there is no ${method} ${url.slice(0, 200)}; see /v1/openapi.json`,
          )
        : new QuorateError('methodNotAllowed', `${method} is not allowed here: use ${allow}`);
    replies.fail(error, request, reply);
  });
}

/** Null for an unknown path. Needed for methods that fastify does not route, such as WebDAV's. */
function findAllowedMethods(url: string): string | null {
  const [path] = url.split('?', 1) as [string];
  for (const [pattern, methods] of METHODS_BY_PATH) {
    const parts = pattern.split('/');
    const actual = path.split('/');
    if (
      parts.length === actual.length &&
      parts.every(
        (part, index) => part === actual[index] || (part.startsWith(':') && actual[index] !== ''),
      )
    )
      return [...methods].join(', ');
  }
  return null;
}

import type { FastifyInstance } from 'fastify';
import { asksForPage } from '../../../protocol/dashboard-pages.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { Route } from '../../../protocol/routes/route.ts';
import { routes } from '../../../protocol/routes.ts';
import { DASHBOARD_FILES, sendNotFoundPage } from './dashboard.ts';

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

/**
 * Answers 405 with the allowed methods for a known path, and 404 for an unknown path. Both are sent
 * from `onRequest`, because these requests need no token, and fastify would read their whole body
 * before it called a not-found handler.
 */
export function registerFallbacks(app: FastifyInstance): void {
  app.addHook('onRequest', (request, reply, done) => {
    if (!request.is404) return done();
    const { method, url } = request;
    const allow = getAllowedMethods(url).join(', ');
    if (allow === '') {
      if (asksForPage(method, url, request.headers.accept)) return sendNotFoundPage(reply);
      const detail = `there is no ${method} ${url.slice(0, 200)}; see /v1/openapi.json`;
      return done(new QuorateError('routeNotFound', detail));
    }

    reply.header('allow', allow);
    done(new QuorateError('methodNotAllowed', `${method} is not allowed here: use ${allow}`));
  });
}

/** The methods of all routes that match: `/v1/tasks/batch` is also the path of a task `batch`. */
function getAllowedMethods(url: string): string[] {
  const [path] = url.split('?', 1) as [string];
  const actual = path.split('/');
  const matches = (parts: readonly string[]): boolean =>
    parts.length === actual.length &&
    parts.every(
      (part, index) => part === actual[index] || (part.startsWith(':') && actual[index] !== ''),
    );
  const matching = [...METHODS_BY_PATH].filter(([pattern]) => matches(pattern.split('/')));
  return [...new Set(matching.flatMap(([, methods]) => [...methods]))];
}

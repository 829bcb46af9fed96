import type { FastifyInstance, FastifyRequest } from 'fastify';
import type { Route } from '../../../protocol/routes/route.js';
import { type RouteName, routes } from '../../../protocol/routes.js';
import type { WorkClass, WorkQueue } from '../../shared/work-queue.js';
import { JsonBody, type OpenResponse } from './bodies.js';
import { getRouteName } from './replies.js';

/** Requests wait for their turn before they are parsed, so that rejecting one is cheap. */
export function queueRequests(app: FastifyInstance, work: WorkQueue): void {
  app.server.on('connection', () => work.onConnection());
  // One scrape at a time goes first, so that an overloaded manager can be observed. Further ones are
  // ordinary requests, or they could keep reports waiting.
  let isScraping = false;
  app.addHook('preValidation', (request, reply, done) => {
    let workClass = classify(request);
    if (request.routeOptions.url === '/metrics' && !isScraping && !reply.raw.destroyed) {
      workClass = 'worker';
      isScraping = true;
      reply.raw.once('close', () => {
        isScraping = false;
      });
    }
    parseInTurn(work, workClass, request, reply.raw, done);
  });
}

/** Replaces a JsonBody by its value when it is the request's turn. A closed response gets no `done`. */
export function parseInTurn(
  work: WorkQueue,
  workClass: WorkClass | null,
  request: { body: unknown },
  response: OpenResponse,
  done: (error?: Error) => void,
): void {
  const run = (): void => {
    // The caller has given up.
    if (response.destroyed) return;
    const { body } = request;
    if (body instanceof JsonBody && body.isLarge) {
      body
        .parseInParts(response, () => work.resume(workClass ?? 'worker'))
        .then((parsed) => {
          request.body = parsed;
          if (!response.destroyed) done();
        }, done);
      return;
    }
    try {
      if (body instanceof JsonBody) request.body = body.parse(response);
    } catch (error) {
      done(error as Error);
      return;
    }
    done();
  };
  if (workClass !== null) work.add(workClass, run, workClass === 'worker' ? null : done);
  else {
    work.serveConsensus();
    run();
  }
}

/**
 * The work class of a request. Returns null for cheap probes, which bypass the queue because a
 * delayed response would be mistaken for a failure.
 */
function classify(request: FastifyRequest): WorkClass | null {
  const route: Route | undefined = routes[getRouteName(request) as RouteName];
  if (route !== undefined) return classifyRoute(route);
  const { url } = request.routeOptions;
  return url === '/healthz' || url === '/readyz' ? null : 'request';
}

export function classifyRoute(route: Route): WorkClass | null {
  if (route.admission !== undefined) return route.admission === 'submit' ? 'submit' : null;
  if (route.role === 'worker' || route.role === 'manager') return 'worker';
  return 'request';
}

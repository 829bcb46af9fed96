import type { FastifyInstance, FastifyRequest } from 'fastify';
import { type Route, type RouteName, routes } from '../../../protocol/routes.js';
import type { WorkClass, WorkQueue } from '../../shared/work-queue.js';
import { JsonBody } from './bodies.js';
import { getRouteName } from './replies.js';

/** Requests wait for their turn before they are parsed, so that rejecting one is cheap. */
export function queueRequests(app: FastifyInstance, work: WorkQueue): void {
  app.server.on('connection', () => work.onConnection());
  app.addHook('preValidation', (request, reply, done) => {
    const run = (): void => {
      // The caller has given up.
      if (reply.raw.destroyed) return;
      try {
        if (request.body instanceof JsonBody) request.body = request.body.parse(reply.raw);
      } catch (error) {
        done(error as Error);
        return;
      }
      done();
    };
    const workClass = classify(request);
    if (workClass !== null) work.add(workClass, run, workClass === 'worker' ? null : done);
    else {
      work.serveConsensus();
      run();
    }
  });
}

/** Null for cheap requests that never wait, because their silence would be taken for a failure. */
function classify(request: FastifyRequest): WorkClass | null {
  const name = getRouteName(request);
  if (name === 'submitTasks') return 'submit';
  if (name === 'heartbeatNodes' || name === 'getLeader') return null;
  const route: Route | undefined = routes[name as RouteName];
  if (route?.role === 'worker' || route?.role === 'manager') return 'worker';
  const { url } = request.routeOptions;
  if (url === '/healthz' || url === '/readyz') return null;
  return url === '/metrics' ? 'worker' : 'request';
}

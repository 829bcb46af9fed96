import fastify, { type FastifyReply } from 'fastify';
import { routes } from '../../protocol/routes.ts';
import { WORKER_CONNECT_PATH } from '../../protocol/worker-messages.ts';
import { sendProblem } from '../api/http/errors.ts';
import type { Endpoint } from '../shared/config.ts';
import type { Bootstrapper } from './bootstrapper.ts';

/** The id comes from an unauthenticated request, and ends up in log messages. */
const MAX_CLUSTER_ID_LENGTH = 128;

/**
 * Serves the API port while this manager belongs to no cluster. It reports the manager's identity
 * and what it is waiting for, and rejects everything else. Rejects with the socket's error. The
 * returned function closes the port.
 */
export async function serveBootstrap(
  bootstrapper: Bootstrapper,
  listen: Endpoint,
): Promise<() => Promise<void>> {
  const reject = (reply: FastifyReply): void =>
    sendProblem(reply.headers({ 'retry-after': '1', connection: 'close' }), bootstrapper.rejection);
  const app = fastify({
    requestTimeout: 10_000,
    http: { headersTimeout: 5000 },
    forceCloseConnections: true,
    return503OnClosing: false,
    frameworkErrors: (_error, _request, reply) => reject(reply),
  });

  // A hook runs before the body is parsed, so every body gets the same error.
  app.addHook('onRequest', (request, reply, done) => {
    const [path, query] = request.url.split('?');
    // Clients and workers that know a cluster name it when they look for its leader.
    const clusterId = new URLSearchParams(query).get('cluster');
    const looksForLeader = path === routes.getLeader.path || path === WORKER_CONNECT_PATH;
    if (looksForLeader && clusterId)
      bootstrapper.clusterRequested(clusterId.slice(0, MAX_CLUSTER_ID_LENGTH));

    // The real server takes over this port soon.
    reply.header('connection', 'close');
    if (request.is404) reject(reply);
    else done();
  });
  app.get(routes.getManager.path, async () => bootstrapper.identity);
  app.get('/healthz', async () => ({ status: 'ok' }));

  await app.listen({ host: listen.host, port: listen.port });
  return () => app.close();
}

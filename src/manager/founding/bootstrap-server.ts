import { createServer, type ServerResponse } from 'node:http';
import type { Problem } from '../../protocol/errors.js';
import { LINE_PATH } from '../../protocol/line.js';
import { routes } from '../../protocol/routes.js';
import type { Endpoint } from '../shared/config.js';
import type { Bootstrapper } from './bootstrapper.js';

/**
 * Serves the API port while this manager belongs to no cluster. It reports the manager's identity and what it is waiting for, and refuses everything else.
 * Rejects with the socket's error. The returned function closes the port.
 */
export async function serveBootstrap(bootstrapper: Bootstrapper, listen: Endpoint): Promise<() => Promise<void>> {
  const server = createServer({ requestTimeout: 10_000, headersTimeout: 5000 }, (request, response) => {
    request.resume();
    const [path, query] = (request.url ?? '').split('?');
    // Clients and workers that know a cluster name it when they look for its leader.
    const clusterId = new URLSearchParams(query).get('cluster');
    if ((path === routes.getLeader.path || path === LINE_PATH) && clusterId) bootstrapper.clusterRequested(clusterId.slice(0, 128));
    if (path === routes.getManager.path) json(response, 200, bootstrapper.identity);
    else if (path === '/healthz') json(response, 200, { status: 'ok' });
    else refuse(response, bootstrapper.refusal);
  });
  await new Promise<void>((resolve, reject) => {
    server.once('error', reject);
    server.listen({ host: listen.host, port: listen.port }, resolve);
  });
  return () =>
    new Promise((resolve) => {
      server.close(() => resolve());
      server.closeAllConnections();
    });
}

function json(response: ServerResponse, status: number, value: unknown, type = 'application/json'): void {
  response.writeHead(status, { 'content-type': type, connection: 'close' });
  response.end(JSON.stringify(value));
}

function refuse(response: ServerResponse, problem: Problem): void {
  response.setHeader('retry-after', '1');
  json(response, problem.status, problem, 'application/problem+json');
}

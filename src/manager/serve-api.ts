/** The last stage of a manager's start: the ports of the API. */
import type { AddressInfo } from 'node:net';
import { getSocketPath } from '../client/transport/unix-socket.ts';
import type { Authorizer } from './api/access/authorizer.ts';
import { restrictToProxyPort } from './api/access/proxy-port.ts';
import { newestCaFingerprint } from './api/handlers/access/certificates.ts';
import type { Health } from './api/http/health-and-metrics.ts';
import { HostCheck } from './api/http/host-check.ts';
import { serveOnDemand } from './api/http/lazy-server.ts';
import type { HttpServer } from './api/http/server.ts';
import type { Api } from './create-api.ts';
import type { Lifecycle, ManagerContext } from './lifecycle.ts';
import { Readiness } from './replica/readiness.ts';
import type { Replica } from './replica/replica.ts';
import type { Endpoint } from './shared/config.ts';
import { listenError } from './shared/listen-error.ts';
import { LocalToken } from './shared/local-token.ts';
import { createApiUsers, type UserCheck } from './shared/local-users.ts';

/** Creates the server of the API or, with `proxyPort`, the server for proxies that end TLS. */
type HttpLoader = (proxyPort?: Endpoint) => Promise<HttpServer>;

/** An agent without a port loads this code only when a command connects to its socket. */
export const importHttp = () =>
  Promise.all([import('./api/http/server.ts'), import('./api/workers/websocket.ts')]);

/** Resolves with the base URL of the API, with its actual port. Rejects with ListenError. */
export async function serveApi(
  context: ManagerContext,
  replica: Replica,
  api: Api,
): Promise<string> {
  const { config, lifecycle, logger } = context;
  const { gateway, local, metrics } = api;
  const socketPath = getSocketPath(config.at.api);
  const localUsers = createApiUsers(config, () => replica.state, context.clock);
  const localToken = localUsers instanceof LocalToken ? localUsers : null;
  const loadHttp = createHttpLoader(context, replica, api, localUsers);
  const cannotListen = (error: unknown): never => {
    throw listenError(error, 'the API', config.listen.api, '--listen');
  };

  let apiAddress = config.at.api;
  try {
    if (socketPath !== null)
      lifecycle.onStop(await serveOnDemand(socketPath, loadHttp, logger).catch(cannotListen));
    else {
      const server = await loadHttp();
      lifecycle.onStop(() => localToken?.withdraw());
      lifecycle.onStop(() => server.close());
      // The code for metrics is loaded on demand. Load it before the port accepts requests.
      await metrics();
      apiAddress = await server.listen().catch(cannotListen);
      localToken?.publish(server.app.addresses() as AddressInfo[]);
    }

    const { listenProxy } = config;
    if (listenProxy !== undefined) await serveProxyPort(listenProxy, loadHttp, lifecycle);
  } finally {
    // Cleanups run in reverse order. These are registered last, even after an error, so that they
    // close before the server, which waits for the connections of workers.
    lifecycle.onStop(
      () => gateway.close(),
      () => local.close(),
    );
  }

  if (api.shared.authorizer !== null) publishConsoleKey(context, api, apiAddress);
  return apiAddress;
}

async function serveProxyPort(
  listenProxy: Endpoint,
  loadHttp: HttpLoader,
  lifecycle: Lifecycle,
): Promise<void> {
  const server = await loadHttp(listenProxy);
  lifecycle.onStop(() => server.close());
  await server.listen().catch((error: unknown) => {
    throw listenError(error, 'the port for proxies', listenProxy, '--listen-proxy');
  });
}

function createHttpLoader(
  { config, keyring, lifecycle, logger, clock, version }: ManagerContext,
  replica: Replica,
  { shared, gateway, metrics, servers }: Api,
  localUsers: UserCheck | null,
): HttpLoader {
  const { authorizer, work } = shared;
  const health = createHealth(new Readiness(replica, clock), lifecycle);

  return async (proxyPort) => {
    const [{ createHttpServer }, { acceptWorkerConnections }] = await importHttp();
    const isForProxies = proxyPort !== undefined;
    // A proxy may rewrite the Host header, so it is not checked on the port for proxies. A foreign
    // web page cannot exploit that, because it has no token.
    const access = isForProxies
      ? {
          // The setting `listenProxy` needs tokens, so there is an authorizer.
          authorizer: restrictToProxyPort(authorizer as Authorizer),
          hostCheck: { check: () => null },
        }
      : {
          authorizer,
          localUsers,
          hostCheck: new HostCheck(replica.members, config.allowHosts, {
            usesTls: keyring !== null,
          }),
        };

    const http = await createHttpServer({
      ...shared,
      ...access,
      isForProxies,
      tls:
        keyring === null || isForProxies
          ? null
          : { ring: keyring, own: config.apiCertificate ?? null, address: config.at.api },
      limits: config.limits,
      listen: proxyPort ?? config.listen.api,
      health,
      metrics,
      logger,
      version,
      dateMs: () => replica.dateMs(),
    });

    acceptWorkerConnections(http.app.server, gateway, {
      ...access,
      work,
      submitSockets: http.submitSockets,
      maxMessageBytes: config.limits.maxBodyBytes,
    });
    servers.push(http.stats);
    return http;
  };
}

/**
 * Writes the key with which commands on this machine reach the API, and again when the CA changes.
 */
function publishConsoleKey(
  { config, keyring }: ManagerContext,
  { consoleKey }: Api,
  apiAddress: string,
): void {
  const write = (): void =>
    consoleKey.write(
      config.directory,
      apiAddress,
      keyring === null ? null : newestCaFingerprint(keyring.cas),
    );
  write();
  keyring?.onChange(write);
}

/** Each check returns what is wrong, or null if all is well. */
function createHealth(readiness: Readiness, lifecycle: Lifecycle): Health {
  return {
    alive: () => {
      const error = lifecycle.fatal;
      return error === null ? null : `this manager has stopped itself: ${error.message}`;
    },
    ready: () => readiness.check(),
  };
}

/**
 * Assembles the HTTP server from the other files of this folder.
 *
 * The API accepts only the methods in its table, and rejects others with 405 and `Allow`. HEAD
 * works only for `/healthz`, `/readyz`, `/metrics`, `/v1/openapi.json` and the dashboard's files.
 * Bodies are uncompressed JSON in UTF-8; a byte order mark is ignored.
 */

import type { Server, Socket } from 'node:net';
import type { Server as TlsServer } from 'node:tls';
import fastify, { type FastifyInstance, type FastifyReply, type FastifyRequest } from 'fastify';
import type { WallTime } from '../../../model/time.ts';
import { OLDEST_PEER_VERSION } from '../../../model/versions.ts';
import { asksForPage } from '../../../protocol/dashboard-pages.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import { FORWARDED_HEADER, PAYLOADS_HEADER, ZSTD_HEADER } from '../../../protocol/routes.ts';
import { type Clock, sleep } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import { type Endpoint, formatEndpoint, type Limits } from '../../shared/config.ts';
import type { UserCheck } from '../../shared/local-users.ts';
import { LimitedLog } from '../../shared/log-limit.ts';
import { reauthorizePeriodically } from '../access/reauthorize.ts';
import type { LocalServerOptions } from '../local.ts';
import {
  admitLocalUsers,
  admitRequests,
  getAccessRule,
  getCaller,
  reauthorize,
} from './admission.ts';
import { AssignmentStreams } from './assignments.ts';
import { registerBodies } from './bodies.ts';
import { limitBodies } from './body-budget.ts';
import { Connections } from './connections.ts';
import type { RequestContext } from './context.ts';
import { registerDashboard, sendNotFoundPage } from './dashboard.ts';
import { closeIfBodyIsLarge } from './errors.ts';
import { EventStreams } from './events.ts';
import { type OperationsOptions, registerOperations } from './health-and-metrics.ts';
import type { HostCheck } from './host-check.ts';
import { registerFallbacks } from './methods.ts';
import { queueRequests } from './queueing.ts';
import { registerRoutes } from './routes.ts';
import { SubmitSockets } from './submit-sockets.ts';
import { rejectPlainHttp, type ServerTls, tlsOptions, watchCertificates } from './tls.ts';

const MAX_DATE_ERROR_MS = 1000;
const CLOSE_POLL_MS = 20;
const REPEAT_WARNING_MS = 300_000;

export interface HttpOptions extends LocalServerOptions, OperationsOptions {
  /** Missing or null for plain HTTP. */
  readonly tls?: ServerTls | null;
  readonly hostCheck: Pick<HostCheck, 'check'>;
  /** Missing or null if the users of this machine are not told apart. */
  readonly localUsers?: UserCheck | null;
  readonly listen: Endpoint;
  /** Whether this is the port for proxies, to which no manager forwards a call. */
  readonly isForProxies?: boolean;
  readonly limits: Pick<Limits, 'maxBodyBytes' | 'maxConnections' | 'maxWorkers'>;
  readonly logger: Logger;
  /** The date of the cluster, in milliseconds since 1970. */
  dateMs(): WallTime;
}

/** Numbers for metrics. */
export interface HttpStats {
  /** Open streams of assignments. */
  readonly watchers: number;
  /** Open streams of events. */
  readonly readers: number;
  readonly connectionsDropped: number;
  connections(): number;
  /** The certificates as PEM, by their use. Empty without TLS. */
  readonly certificates: { readonly [use: string]: string };
}

export interface HttpServer {
  readonly app: FastifyInstance;
  readonly stats: HttpStats;
  /** Null on the port for proxies. */
  readonly submitSockets: SubmitSockets | null;
  /** Rejects with the socket's error (EADDRINUSE, ...). Resolves to the base URL. */
  listen(): Promise<string>;
  /** Ends all streams, waits up to `graceMs` for open requests, and closes all connections. */
  close(graceMs?: number): Promise<void>;
}

/** Serves the API: host check, authorizer, body budget, work queue, parser, validation, handler. */
export async function createHttpServer(options: HttpOptions): Promise<HttpServer> {
  const { handlers, work, authorizer, bodies, replies, limits, logger, clock } = options;
  // Counts a response outside of the table of routes, for the metrics.
  const count = (status: number): void => replies.count('other', status);
  const connections = new Connections(count);
  const assignments = new AssignmentStreams(handlers.watchAssignments, replies, limits.maxWorkers);
  const events = new EventStreams(handlers.watchEvents, replies, clock);
  // The open long polls and streams.
  const inFlight = new Set<RequestContext>();
  let closing = false;

  const { tls = null } = options;
  const submitSockets =
    options.isForProxies === true
      ? null
      : new SubmitSockets(options, connections, limits.maxConnections);

  const fail = (error: unknown, request: FastifyRequest, reply: FastifyReply): void => {
    if (authorizer !== null && getCaller(request) == null) closeIfBodyIsLarge(reply);
    // Most rejections bypass the work queue, which would normally let Raft's messages go first.
    work.serveConsensus();
    replies.fail(error, request, reply);
  };

  const app = createApp(options, connections, fail);
  connections.watch(app.server, {
    maxConnections: limits.maxConnections,
    usesTls: tls !== null,
    isAuthenticated: authorizer === null ? null : (socket) => authorizer.knows(socket),
  });
  warnOfDroppedConnections(app.server, options);
  const certificateWatcher =
    tls === null ? null : watchCertificates(app.server as unknown as TlsServer, tls, clock, logger);
  const closeSilentConnections =
    tls === null
      ? () => {}
      : rejectPlainHttp(app.server as unknown as TlsServer, tls, clock, limits.maxConnections);

  app.setErrorHandler(fail);
  app.addHook('onRequest', (request, reply, done) => {
    if (options.isForProxies === true) delete request.raw.headers[FORWARDED_HEADER];
    connections.onRequest(request.raw, reply.raw);
    correctDate(options, reply);

    const validationError = checkHost(options, request) ?? checkPayloadHeaders(request);
    if (validationError !== null) done(new QuorateError('invalidRequest', validationError));
    else if (closing)
      done(
        new QuorateError('shuttingDown', 'this manager is shutting down: use another one', 1000),
      );
    else done();
  });

  // A request passes these steps in this order, so that a rejected request costs little.
  if (options.localUsers != null) admitLocalUsers(app, options.localUsers);
  admitRequests(app, authorizer);
  limitBodies(app, bodies);
  registerBodies(app, bodies.parsed);
  queueRequests(app, work, clock);

  registerRoutes(app, { ...options, assignments, events, submitSockets, inFlight });
  registerOperations(app, options, count);
  registerDashboard(app, count);
  registerFallbacks(app);

  const reauthorization = reauthorizePeriodically(clock, inFlight, (context) =>
    reauthorize(context.reply.request).catch((error: unknown) => {
      if (!inFlight.has(context)) return;
      // A long poll gets the error now. A stream is cut off, and gets the error when it reconnects.
      replies.fail(error, context.reply.request, context.reply);
      context.abort();
    }),
  );

  return {
    app,
    submitSockets,
    stats: {
      get watchers() {
        return assignments.open;
      },
      get readers() {
        return events.open;
      },
      get connectionsDropped() {
        return connections.dropped;
      },
      connections: () => connections.open,
      get certificates() {
        return certificateWatcher?.certificates ?? {};
      },
    },
    async listen(): Promise<string> {
      const { listen } = options;
      await app.listen({ ...listen, backlog: 1024 });
      const address = app.server.address();
      const port = typeof address === 'object' && address !== null ? address.port : listen.port;
      return `${tls === null ? 'http' : 'https'}://${formatEndpoint({ ...listen, port })}`;
    },
    async close(graceMs = 5000): Promise<void> {
      closing = true;
      reauthorization.cancel();
      certificateWatcher?.close();
      closeSilentConnections();
      assignments.end();
      submitSockets?.close();
      for (const context of [...inFlight]) context.abort();
      connections.destroyUnused();

      await closeGracefully(app, connections, inFlight, clock, graceMs);
    },
  };
}

function warnOfDroppedConnections(server: Server, { limits, logger, clock }: HttpOptions): void {
  const log = new LimitedLog(logger, clock, REPEAT_WARNING_MS);
  const text = `a connection was refused, because ${limits.maxConnections} connections are open. To allow more, raise the limit of open files (ulimit -n) or --max-connections`;
  server.on('drop', () => log.log('drop', 'warn', text));
}

function createApp(
  { limits, tls = null }: HttpOptions,
  connections: Connections,
  fail: (error: unknown, request: FastifyRequest, reply: FastifyReply) => void,
) {
  const http = {
    headersTimeout: 10_000,
    connectionsCheckingInterval: 5000,
    maxHeaderSize: 16_384,
    noDelay: true,
    requireHostHeader: false,
  };
  return fastify({
    logger: false,
    bodyLimit: limits.maxBodyBytes,
    // Limits for slow clients: 10 s for the headers, 5 minutes for a request, and 90 s without a
    // byte (long polls end after 60 s). requireHostHeader is off, because `checkHost`
    // rejects a request without that header with a problem document.
    ...(tls === null ? { http } : { https: { ...http, ...tlsOptions(tls) } as object }),
    requestTimeout: 300_000,
    connectionTimeout: 90_000,
    keepAliveTimeout: 72_000,
    forceCloseConnections: false,
    return503OnClosing: false,
    exposeHeadRoutes: false,
    routerOptions: { maxParamLength: 1024, ignoreTrailingSlash: false },
    clientErrorHandler: (error, socket) => connections.onInvalidRequest(error, socket as Socket),
    // The router refuses an address such as /tasks/100% before any hook runs, and catches nothing.
    frameworkErrors(error, request, reply) {
      const { method, url, headers } = request;
      if (!asksForPage(method, url, headers.accept)) return fail(error, request, reply);
      try {
        sendNotFoundPage(reply);
      } catch (missingPage) {
        fail(missingPage, request, reply);
      }
    },
  });
}

/** Node.js sends the local date. If that is wrong, this sends the date of the cluster instead. */
function correctDate(options: HttpOptions, reply: FastifyReply): void {
  if (Math.abs(options.dateMs() - options.clock.wallMs()) > MAX_DATE_ERROR_MS)
    reply.header('date', new Date(options.dateMs()).toUTCString());
}

/** Returns what is wrong with the headers `host` and `origin`, or null. */
function checkHost({ hostCheck }: HttpOptions, request: FastifyRequest): string | null {
  const { host, origin } = request.headers;
  // HTTP/1.1 requires a host (RFC 9112, section 3.2).
  if (host === undefined && request.raw.httpVersionMinor > 0) return 'header host: is missing';
  return hostCheck.check(host, origin);
}

/**
 * Refuses before the call has any effect, because its response may have a payload in zstd. An old
 * client or worker must still get the leader and its certificates, or it would report an outage and
 * keep trying, instead of showing that it is too old.
 */
function checkPayloadHeaders(request: FastifyRequest): string | null {
  const { headers } = request;
  if (headers[PAYLOADS_HEADER] !== '1' || headers[ZSTD_HEADER] === '1') return null;

  const { role } = getAccessRule(request);
  if (role === 'anybody' || role === 'certificate') return null;
  return `this caller cannot read zstd: upgrade it to Quorate ${OLDEST_PEER_VERSION.release} or newer. Your own client must send ${ZSTD_HEADER}: 1 with ${PAYLOADS_HEADER}, or neither header`;
}

async function closeGracefully(
  app: FastifyInstance,
  connections: Connections,
  inFlight: ReadonlySet<RequestContext>,
  clock: Clock,
  graceMs: number,
): Promise<void> {
  let closed = false;
  const done = app.close().then(() => {
    closed = true;
  });
  const deadline = clock.nowMs() + graceMs;
  // A kept-alive connection can be closed only when it is idle, after its last response.
  while (!closed && clock.nowMs() < deadline) {
    // Abort again on each pass, because a submit with `wait` becomes a long poll only some time
    // after its commit.
    for (const context of [...inFlight]) context.abort();
    app.server.closeIdleConnections();
    await Promise.race([done, sleep(clock, CLOSE_POLL_MS)]);
  }

  connections.destroyAll();
  await done;
}

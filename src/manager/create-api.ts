/** The second stage of a manager's start: the API around a running replica, without any port. */

import { createHttpTransport } from '../client/transport/http-call.ts';
import type { MetricsPage } from '../metrics/page.ts';
import { readLastWriteAlert } from './alerts/damaged-write.ts';
import type { AlertSources } from './alerts/sources.ts';
import { Authorizer } from './api/access/authorizer.ts';
import type { CallContext } from './api/api.ts';
import { createHandlers } from './api/handlers/handlers.ts';
import { BodyBudget } from './api/http/body-budget.ts';
import { Replies } from './api/http/replies.ts';
import type { HttpStats } from './api/http/server.ts';
import { LocalServer, type LocalServerOptions } from './api/local.ts';
import { WorkerGateway } from './api/workers/gateway.ts';
import { createGatewaySource } from './api/workers/relay.ts';
import { WorkerRequests } from './api/workers/requests.ts';
import { scheduleBackups } from './backups/schedule.ts';
import { StoreBackups } from './backups/store-backups.ts';
import { startDiscovery } from './bootstrap/discovery.ts';
import { commitInitialAccess } from './bootstrap/initial-access.ts';
import { syncCas } from './bootstrap/keyring.ts';
import { newConsoleKey } from './keys/console-key.ts';
import type { ManagerContext } from './lifecycle.ts';
import type { MetricsSources } from './metrics/create-metrics.ts';
import { createNoticeFile } from './notify/leaderless.ts';
import { Notifier } from './notify/notifier.ts';
import { createHttpSend } from './notify/send.ts';
import type { Replica } from './replica/replica.ts';
import type { ManagerConfig } from './shared/config.ts';
import { ANONYMOUS } from './shared/roles.ts';
import type { ReplicaParts } from './start-replica.ts';

export interface Api {
  /** What all servers of the API share. */
  readonly shared: LocalServerOptions;
  /** Serves clients in this process. */
  readonly local: LocalServer;
  /** Serves the connections of workers. */
  readonly gateway: WorkerGateway;
  /** An admin token for whoever can read this manager's files. */
  readonly consoleKey: ReturnType<typeof newConsoleKey>;
  /** Each HTTP server adds its counts here, for the metrics. */
  readonly servers: HttpStats[];
  /** The page of /metrics. Its code is loaded on the first call. */
  metrics(): Promise<MetricsPage>;
}

/** `hints` are API addresses to try for managers that are not where the address book says. */
export function createApi(
  context: ManagerContext,
  parts: ReplicaParts,
  hints: readonly string[],
): Api {
  const { config, keyring, lifecycle, logger, clock, random, version } = context;
  const { replica } = parts;
  const { retire } = lifecycle;

  const call = connectToManagers(context, replica, hints);
  const consoleKey = newConsoleKey(random, config.clusterId);
  const authorizer = startAuthorizer(context, replica, consoleKey.token);

  const { backups, storeBackups } = startBackups(context, replica);
  const workerRequests = new WorkerRequests(clock);
  const lastWriteAlert = reportLastWrite(context, replica);
  const alertSources = {
    replica,
    config,
    backups,
    storeBackups,
    ...(lastWriteAlert !== null && { lastWriteAlert }),
  };
  const notifier = startNotifier(context, alertSources);

  const handlers = createHandlers({
    ...context,
    ...alertSources,
    notifier,
    call,
    workerRequests,
    retire,
    ring: keyring,
  });
  if (keyring !== null) {
    const record = (serial: string) =>
      handlers.recordCertificate({ params: {}, query: {}, body: { serial } }, asManager(config));
    lifecycle.onStop(syncCas(keyring, { replica, record, clock, logger }));
  }

  const gateway = new WorkerGateway({
    handlers,
    ...createGatewaySource(replica, call, { retire, ring: keyring }),
    workerRequests,
    limits: config.limits,
    clock,
    logger,
  });

  const bodies = new BodyBudget(config.limits.maxBodyBytes);
  const { work } = replica;
  const replies = new Replies(logger, clock, work, config.limits.maxBodyBytes);
  const shared = { handlers, work, authorizer, bodies, replies, clock };
  const servers: HttpStats[] = [];
  const http = () => (servers.length === 0 ? null : servers.reduce(addStats));
  const metrics = loadMetricsOnDemand(
    { ...parts, ...alertSources, notifier, http, responses: replies.counts, version, clock },
    replies,
  );
  return { shared, local: new LocalServer(shared), gateway, consoleKey, servers, metrics };
}

/** Starts the automatic backups to a directory, if the flags ask for them, and to a store. */
function startBackups(
  { config, lifecycle, logger, clock, random, version }: ManagerContext,
  replica: Replica,
) {
  const backups =
    config.backups === undefined
      ? null
      : scheduleBackups({ replica, clock, version, logger }, config.backups);
  lifecycle.onStop(() => backups?.stop());

  const storeBackups = new StoreBackups({ replica, clock, version, logger, random });
  lifecycle.onStop(() => storeBackups.stop());
  return { backups, storeBackups };
}

function startNotifier(
  { config, lifecycle, logger, clock, version }: ManagerContext,
  sources: AlertSources,
): Notifier {
  const notifier = new Notifier({
    sources,
    send: createHttpSend(version),
    notices: createNoticeFile(config.directory),
    clock,
    logger,
  });
  lifecycle.onStop(() => notifier.stop());
  return notifier;
}

/** The context of a call that this manager makes to its own handlers. */
export function asManager(config: ManagerConfig, authorization: string | null = null): CallContext {
  const caller = {
    ...ANONYMOUS,
    name: `manager ${config.name}`,
    role: 'manager',
    boundTo: String(config.serverId),
    authorization,
  } as const;
  return { forwarded: false, signal: new AbortController().signal, caller };
}

/** Returns the transport for calls to the other managers, and looks for those that have moved. */
function connectToManagers(
  { config, keyring, lifecycle, clock }: ManagerContext,
  replica: Replica,
  hints: readonly string[],
) {
  const call = createHttpTransport({
    clock,
    // Responses are passed on to clients, so their payloads must stay encoded.
    decodePayloads: () => {},
    // Each waiting client has a long poll, which must not queue behind the polls of other clients.
    maxPollConnections: config.limits.maxConnections,
    ...(keyring === null ? {} : { trust: keyring.trust, usesLastAnswer: true }),
  });
  lifecycle.onStop(() => call.close());

  lifecycle.onStop(
    startDiscovery({
      hints,
      ownAddress: config.at.api,
      clusterId: config.clusterId,
      members: replica.members,
      silentMs: (server) => replica.membership.health.silentMs(server),
      transport: call,
      clock,
    }),
  );

  // An open connection keeps its old certificate, which will expire or lose its CA.
  keyring?.onChange(() => call.reconnect());
  return call;
}

/** Commits the first credentials of a new cluster. Returns null if all callers are allowed. */
function startAuthorizer(
  { config, keyring, lifecycle, clock }: ManagerContext,
  replica: Replica,
  consoleToken: Api['consoleKey']['token'],
): Authorizer | null {
  const initialAccess = commitInitialAccess(replica, config.directory, keyring?.cas[0], clock);
  lifecycle.onStop(() => initialAccess.close());
  if (config.tokens !== true) return null;

  const authorizer = new Authorizer({
    replica,
    clock,
    console: consoleToken,
    isPending: initialAccess.isPending,
    ring: keyring,
  });
  lifecycle.onStop(() => authorizer.close());
  return authorizer;
}

/**
 * If the last write to the disk was damaged, logs that and returns the source of the corresponding
 * alert. Otherwise returns null.
 */
function reportLastWrite({ config, logger, clock }: ManagerContext, replica: Replica) {
  const isOnlyVoter = () => replica.status().configuration.voters.length === 1;
  const lastWriteAlert = () => readLastWriteAlert(config, isOnlyVoter(), clock.wallMs());
  const damage = lastWriteAlert();
  if (damage === null) return null;

  logger.log(damage.level === 'bad' ? 'error' : 'warn', damage.text);
  return lastWriteAlert;
}

function loadMetricsOnDemand(sources: MetricsSources, replies: Replies): Api['metrics'] {
  let page: MetricsPage | null = null;
  return async () => {
    const { createMetrics } = await import('./metrics/create-metrics.ts');
    if (page !== null) return page;

    page = createMetrics(sources);
    page.register(replies.seconds);
    return page;
  };
}

/** Adds up the statistics of two servers. */
const addStats = (a: HttpStats, b: HttpStats): HttpStats => ({
  ...a,
  watchers: a.watchers + b.watchers,
  readers: a.readers + b.readers,
  connectionsDropped: a.connectionsDropped + b.connectionsDropped,
  connections: () => a.connections() + b.connections(),
});

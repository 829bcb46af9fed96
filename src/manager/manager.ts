import { openFailed } from '../../storage/directory.ts';
import { getSocketPath } from '../client/transport/unix-socket.ts';
import { residentBytes } from '../cluster/state/usage.ts';
import { bearer } from '../protocol/token.ts';
import type { Socket, SocketEvents } from '../protocol/worker-messages.ts';
import { type Clock, systemClock } from '../shared/clock.ts';
import { type Logger, stderrLogger } from '../shared/logger.ts';
import { packageVersion } from '../shared/package.ts';
import { systemRandom } from '../shared/random.ts';
import { openLocalSocket } from './api/workers/local-socket.ts';
import { type Api, asManager, createApi } from './create-api.ts';
import { trimHeap } from './heap-trim.ts';
import type { Keyring } from './keys/keyring.ts';
import { Lifecycle, type ManagerContext } from './lifecycle.ts';
import type { Replica } from './replica/replica.ts';
import { importHttp, serveApi } from './serve-api.ts';
import type { ManagerConfig } from './shared/config.ts';
import { fitToMachine } from './sizing.ts';
import { type FirstStart, startReplica } from './start-replica.ts';

export interface RunningManager extends Pick<Api, 'local' | 'metrics'> {
  /** Base URL of the API, with its actual port. */
  readonly apiAddress: string;
  readonly replica: Replica;
  readonly config: ManagerConfig;
  /** Null without TLS. */
  readonly keyring: Keyring | null;
  /**
   * Resolves with a new token for this manager's agent. Without TLS, a follower has no certificate
   * to show the leader, and needs `adminToken`. Rejects with a QuorateError.
   */
  createAgentToken(secret: string, adminToken: string | undefined): Promise<string>;
  /** Connects a worker whose connections run in this thread. */
  dial(authorization: string | undefined, events: SocketEvents): Socket;
  /** Hands leadership over, ends calls, persists the state and closes everything. Idempotent. */
  stop(): Promise<void>;
  /** Resolves if the manager stops itself on a disk failure or broken invariant. Never rejects. */
  readonly failed: Promise<Error>;
}

interface StartOptions {
  readonly logger?: Logger;
  readonly clock?: Clock;
  /** Null or absent without TLS. */
  readonly ring?: Keyring | null;
  /** API addresses to try for managers that are not where the address book says. */
  readonly hints?: readonly string[];
  /** Given at the first start only. */
  readonly first?: FirstStart;
}

/**
 * Opens the data directory, the peer port, the replica and the API, in this order. Resolves when
 * the API is served, which may be before there is a leader (see /readyz). Rejects with ConfigError,
 * StorageError, ListenError or RetiredError, after closing whatever was opened.
 */
export async function startManager(
  configured: ManagerConfig,
  options: StartOptions = {},
): Promise<RunningManager> {
  const config = fitToMachine(configured);
  const {
    logger = stderrLogger('info', { manager: config.name }),
    clock = systemClock,
    ring: keyring = null,
    first,
  } = options;

  const { listen } = config;
  const version = packageVersion();
  const lifecycle = new Lifecycle(logger);
  const context = { config, keyring, lifecycle, logger, clock, random: systemRandom, version };
  lifecycle.onStop(() => keyring?.close());

  try {
    // Load these modules now. Once the manager takes part in elections, it must not block that
    // long.
    if (getSocketPath(config.at.api) === null)
      await Promise.all([importHttp(), import('./metrics/create-metrics.ts')]);

    const parts = await startReplica(context, first);
    const { replica } = parts;
    lifecycle.onStop(startHeapTrim(replica, clock));
    const api = createApi(context, parts, options.hints ?? []);
    const apiAddress = await serveApi(context, replica, api);

    // Added last so that it runs first: clients find the new leader while this manager still
    // responds.
    lifecycle.onStop(async () => {
      await replica.handOver();
    });
    lifecycle.requireAlive();

    logger.log('info', 'the manager serves', {
      api: apiAddress,
      peer: config.isAlone === true ? null : `${listen.peer.host}:${listen.peer.port}`,
      cluster: config.clusterId,
      directory: config.directory,
      version,
      server: config.serverId,
    });

    return toRunningManager(context, replica, api, apiAddress);
  } catch (error) {
    await lifecycle.stop().catch(() => undefined);
    throw (error as NodeJS.ErrnoException).code === 'ENOSPC'
      ? openFailed(config.directory, error)
      : error;
  }
}

function toRunningManager(
  { config, keyring, lifecycle }: ManagerContext,
  replica: Replica,
  api: Api,
  apiAddress: string,
): RunningManager {
  return {
    apiAddress,
    replica,
    config,
    keyring,
    async createAgentToken(secret, adminToken) {
      const authorization =
        keyring === null && adminToken !== undefined ? bearer(adminToken) : null;
      const input = { params: {}, query: {}, body: { manager: config.name, secret } };
      const created = await api.shared.handlers.createAgentToken(
        input,
        asManager(config, authorization),
      );
      return created.token;
    },
    local: api.local,
    dial: (authorization, events) =>
      openLocalSocket(api.gateway, api.shared, authorization, events),
    metrics: api.metrics,
    stop: lifecycle.stop,
    failed: lifecycle.failed,
  };
}

function startHeapTrim(replica: Replica, clock: Clock): () => void {
  return trimHeap(
    {
      commandsApplied: () => replica.stats.commandsApplied,
      liveBytes: () => residentBytes(replica.state) + replica.state.finished.headBytes,
      hasPeers: () => replica.members.managers.length > 1,
    },
    clock,
  );
}

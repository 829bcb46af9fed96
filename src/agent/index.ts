/** `quorate/agent`: a whole installation inside an application (docs/operations/agent.md). */
import { checkName, checkOptions, type OptionNames } from '../client/check-options.js';
import { createHttpTransport } from '../client/http-call.js';
import { createTrust } from '../client/trust.js';
import { type ClientMiddleware, QuorateClient } from '../client/quorate-client.js';
import { type ExternalLogger, type Logger, toLogger } from '../shared/logger.js';
import { DEFAULT_LIMITS, DEFAULT_TIMING } from '../manager/shared/config.js';
import type { Handlers } from '../protocol/handlers.js';
import type { WorkerCloseOptions, WorkerOptions } from '../worker/options.js';
import type { Worker } from '../worker/worker.js';
import { RunningAgent } from './agent.js';
import { InProcessWorker } from './worker.js';

/** The options of `startAgent`. Only `dataDir` is required. */
export interface AgentOptions<HandlerMap extends Handlers = Handlers> {
  /** The directory for all data, on a local disk. It is created if it is missing. */
  readonly dataDir: string;
  /** The functions that tasks can run, as for `Worker`. Nothing else runs here. */
  readonly handlers?: HandlerMap | URL;
  /** The name of its manager and its node. The first start stores it. Default: the host name. */
  readonly name?: string | undefined;
  /**
   * HOST:PORT of the API. Beyond loopback, it has TLS. Default: the agent's address in
   * `initialCluster`, or else only a Unix socket in `dataDir`.
   */
  readonly listen?: string | undefined;
  /** All agents of a cluster, this one too: `'a=10.0.0.1:7101,b=10.0.0.2:7101,c=10.0.0.3:7101'`. */
  readonly initialCluster?: string | readonly string[] | undefined;
  /** The admin token with which an empty `dataDir` joins `initialCluster`. */
  readonly token?: string | undefined;
  /**
   * Further flags of `quorate manager`, in camel case and as text: `{ backupEvery: '1h', backupTo:
   * '/backups' }`. TLS and tokens cannot be turned off.
   */
  readonly manager?: { readonly [flag: string]: string | readonly string[] | boolean | undefined };
  /** Further options of its `Worker`. */
  readonly worker?: Pick<WorkerOptions, (typeof WORKER_OPTIONS)[number]>;
  /** The middleware of `client`. */
  readonly middleware?: readonly ClientMiddleware[];
  /** `console`, pino or a similar logger. Default: warnings and errors go to stderr. */
  readonly logger?: Logger | ExternalLogger;
  /**
   * Called if a handler blocks the event loop beyond `worker.maxBlock` or its task's timeout. It
   * interrupts that handler, so only synchronous code has an effect, such as `process.exit(1)`. The
   * error is logged in any case.
   */
  readonly onBlocked?: (error: Error) => void;
  /** Ends a start that is still waiting, for example for other agents. No effect afterwards. */
  readonly signal?: AbortSignal;
}

/** A running agent. It keeps the process alive until `close`. */
export interface Agent<HandlerMap extends Handlers = Handlers> {
  /** A client with the role admin. It closes with the agent. */
  readonly client: QuorateClient<HandlerMap>;
  /** The worker that runs the handlers, for its events, counts, `pause` and `setSlots`. */
  readonly worker: Worker;
  /** The base URL of the API, for the `managers` of other clients and workers. */
  readonly address: string;
  /** The admin token of `client`. If it is revoked, the agent creates another, which appears here. */
  readonly token: string;
  /**
   * Resolves with the reason if the agent has stopped by itself, for example on a disk failure.
   * `dataDir` is free by then. Never rejects, and stays pending after `close`. If only the worker
   * stops, `worker.failed` resolves instead, and the manager keeps running.
   */
  readonly failed: Promise<Error>;
  /** Stops the worker as `Worker.close` does, then the manager, and frees `dataDir`. Idempotent. */
  readonly close: (options?: WorkerCloseOptions) => Promise<void>;
}

const OPTION_NAMES: OptionNames<AgentOptions> = {
  dataDir: true,
  handlers: true,
  name: true,
  listen: true,
  initialCluster: true,
  token: true,
  manager: true,
  worker: true,
  middleware: true,
  logger: true,
  onBlocked: true,
  signal: true,
};
const WORKER_OPTIONS = [
  'labels',
  'capacity',
  'secrets',
  'volumes',
  'threads',
  'maxBlock',
  'maxLogSize',
  'imageRetention',
] as const;
const MANAGER_FLAGS = [
  ...['advertise', 'listenPeer', 'advertisePeer', 'allowHost', 'tls', 'tlsCert', 'tlsKey'],
  ...['backupEvery', 'backupTo', 'backupKeep'],
  ...['label', 'replaceAfter', 'eventRetention', 'disableController'],
  ...Object.keys({ ...DEFAULT_TIMING, ...DEFAULT_LIMITS }).map((name) => name.replace(/Ms$/, '')),
];

function checkNames(owner: string, options: object, names: readonly string[]): void {
  const known = Object.fromEntries(names.map((name) => [name, true]));
  for (const name of Object.keys(options)) checkName(owner, 'option', name, known);
}

/**
 * Starts a durable manager in a thread, and a worker for `handlers`. An empty `dataDir` becomes a
 * new cluster, or joins `initialCluster`. Resolves when tasks can run, so with `initialCluster` it
 * waits for a majority. It listens to no signal of the process, and never ends the process.
 *
 * @throws An error with a `code` of docs/reference/errors.md, such as storageLocked, invalidConfig or
 * addressInUse; the reason of `signal`. `dataDir` is free then.
 */
export async function startAgent<HandlerMap extends Handlers = Handlers>(
  options: AgentOptions<HandlerMap>,
): Promise<Agent<HandlerMap>> {
  checkOptions('startAgent', options, OPTION_NAMES);
  const { dataDir, name, listen, initialCluster, handlers, signal } = options;
  const { manager = {}, worker = {}, middleware = [], onBlocked = () => {} } = options;
  checkNames('startAgent manager', manager, MANAGER_FLAGS);
  checkNames('startAgent worker', worker, WORKER_OPTIONS);
  signal?.throwIfAborted();
  const logger = toLogger(options.logger);
  let token = '';
  let trust = createTrust(undefined);
  const transport = createHttpTransport({ trust: (address) => trust(address) });
  const agent = new RunningAgent({
    manager: {
      flags: { ...manager, dataDir, name, listen, initialCluster },
      token: options.token?.trim(),
      usesSocket: listen === undefined && initialCluster === undefined,
      logsDebug: false,
    },
    volumes: worker.volumes,
    createWorker: (setup) =>
      new InProcessWorker(
        setup,
        {
          ...worker,
          ...(handlers === undefined ? {} : { handlers }),
          exec: false,
          containers: false,
          devices: { gpu: [] },
          embedded: { onBlocked },
        },
        logger,
      ),
    onToken(latest) {
      token = latest;
      trust = createTrust(latest);
      transport.setToken(latest);
    },
    logger,
  });
  const abort = (): void => void agent.close();
  signal?.addEventListener('abort', abort);
  try {
    const started = await agent.startWorker();
    const { address } = await agent.serving;
    signal?.throwIfAborted();
    const client = new QuorateClient<HandlerMap>({
      managers: [address],
      transport,
      middleware,
      ...(handlers === undefined || handlers instanceof URL ? {} : { handlers }),
    });
    const closeClient = () => client.close().then(() => transport.close());
    return {
      client,
      worker: started.worker,
      address,
      get token() {
        return token;
      },
      failed: agent.failed.finally(closeClient),
      // The client closes last, because handlers may use it until they end.
      close: (closeOptions) => agent.close(closeOptions).then(closeClient),
    };
  } catch (error) {
    await agent.close();
    throw signal?.aborted === true ? signal.reason : error;
  } finally {
    signal?.removeEventListener('abort', abort);
  }
}

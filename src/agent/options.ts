import { checkName, checkOptions, type OptionNames } from '../client/check-options.js';
import type { ClientMiddleware } from '../client/quorate-client.js';
import { DEFAULT_LIMITS, DEFAULT_TIMING } from '../manager/shared/config.js';
import type { Handlers } from '../protocol/handlers.js';
import type { ExternalLogger, Logger } from '../shared/logger.js';
import type { WorkerOptions } from '../worker/options.js';

/** The options of `startAgent`. Only `dataDir` is required. */
export interface AgentOptions<HandlerMap extends Handlers = Handlers> {
  /** The directory for all data, on a local disk. It is created if it is missing. */
  readonly dataDir: string;
  /** The functions that tasks can run, as for `Worker`. Nothing else runs here. */
  readonly handlers?: HandlerMap | URL | readonly (Handlers | URL)[];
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
   * '/backups' }`. TLS and tokens cannot be turned off. `dataDir` keeps the flags for backups and
   * retention for agents that omit them, until one gives `false`.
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
  'processes',
  'maxTasksPerProcess',
  'python',
  'maxBlock',
  'maxLogSize',
  'printTaskOutput',
  'imageRetention',
] as const;
const MANAGER_FLAGS = [
  'listenProxy',
  ...['advertise', 'listenPeer', 'advertisePeer', 'allowHost', 'tls', 'tlsCert', 'tlsKey'],
  ...['backupEvery', 'backupTo', 'backupKeep'],
  ...['label', 'replaceAfter', 'eventRetention', 'disableController'],
  ...Object.keys({ ...DEFAULT_TIMING, ...DEFAULT_LIMITS }).map((name) => name.replace(/Ms$/, '')),
];

function checkNames(owner: string, options: object, names: readonly string[]): void {
  const known = Object.fromEntries(names.map((name) => [name, true]));
  for (const name of Object.keys(options)) checkName(owner, 'option', name, known);
}

/** Throws `invalidRequest` for an unknown option. */
export function checkAgentOptions(options: AgentOptions): void {
  checkOptions('startAgent', options, OPTION_NAMES);
  checkNames('startAgent manager', options.manager ?? {}, MANAGER_FLAGS);
  checkNames('startAgent worker', options.worker ?? {}, WORKER_OPTIONS);
}

import { checkName, checkOptions, type OptionNames } from '../client/check-options.ts';
import { parseDurationOption } from '../client/duration.ts';
import type { ClientMiddleware } from '../client/quorate-client.ts';
import { DEFAULT_LIMITS, DEFAULT_TIMING } from '../manager/shared/config.ts';
import { isTemporalDuration, type TemporalDuration } from '../model/temporal.ts';
import type { Handlers } from '../protocol/handlers.ts';
import type { ExternalLogger, Logger } from '../shared/logger.ts';
import type { WorkerOptions } from '../worker/options.ts';

/** The options of `startAgent`. Only `dataDir` is required. */
export interface AgentOptions<HandlerMap extends Handlers = Handlers> {
  /** The directory for all data, on a local disk. It is created if it is missing. */
  readonly dataDir: string;
  /** The functions that tasks can run, as for `Worker`. The agent runs no other kind of task. */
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
   * Further flags of `quorate manager`, with names in camel case and values as text: `{
   * backupEvery: '1h', backupTo: '/backups' }`. A duration may be a `Temporal.Duration`.
   * TLS and tokens cannot be turned off. The flags for
   * backups and retention are stored in `dataDir`, so they also apply to agents that omit them,
   * until an agent sets them to `false`.
   */
  readonly manager?: {
    readonly [flag: string]: string | readonly string[] | boolean | TemporalDuration | undefined;
  };
  /** Further options of its `Worker`. */
  readonly worker?: Pick<WorkerOptions, (typeof WORKER_OPTIONS)[number]>;
  /** The middleware of `client`. */
  readonly middleware?: readonly ClientMiddleware[];
  /** `console`, pino or a similar logger. Default: warnings and errors go to stderr. */
  readonly logger?: Logger | ExternalLogger;
  /**
   * Called if a handler blocks the event loop for longer than `worker.maxBlock` or its task's
   * timeout. The callback interrupts the blocking handler, so only synchronous code has any effect,
   * such as `process.exit(1)`. The error is logged in any case. A native call, such as `execSync`,
   * cannot be interrupted, and is only reported on stderr.
   */
  readonly onBlocked?: (error: Error) => void;
  /**
   * Aborts a start that is still waiting, for example for other agents. Once the agent has started,
   * the signal has no effect.
   */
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
  'prefetch',
  'maxLogSize',
  'printTaskOutput',
  'imageRetention',
] as const;
const MANAGER_FLAGS = [
  'listenProxy',
  ...['advertise', 'listenPeer', 'advertisePeer', 'allowHost', 'tls', 'tlsCert', 'tlsKey'],
  ...['backupEvery', 'backupTo', 'backupKeep'],
  ...['label', 'replaceAfter', 'eventRetention', 'disableController'],
  // The flag for a duration has no unit in its name: `taskRetention` sets `taskRetentionMs`.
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

  // The manager would get a negative duration as milliseconds, and could not quote what was given.
  for (const [name, value] of Object.entries(options.manager ?? {}))
    if (isTemporalDuration(value)) parseDurationOption(name, value);
}

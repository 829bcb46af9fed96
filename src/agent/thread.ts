import type { Socket } from 'node:net';
import { resolve } from 'node:path';
import type { MessagePort } from 'node:worker_threads';
import { getSocketPath } from '../client/unix-socket.js';
import type { RunningManager } from '../manager/manager.js';
import { type ManagerOptions, parseManagerOptions } from '../manager/options.js';
import { ConfigError } from '../manager/shared/config.js';
import { systemClock } from '../shared/clock.js';
import type { Logger } from '../shared/logger.js';
import { hostConnections } from '../worker/connection/host.js';
import { AgentDialer } from './dialer.js';
import { watchDirectory } from './directory-watch.js';
import { getApiSocket, toRealPath, unmarkServing } from './files.js';
import { recordInstallation } from './installed.js';
import { type HolderMessage, lockDirectory, lockNode, sendToJoiner } from './lock.js';
import type { AgentManagerOptions } from './manager.js';
import type {
  AgentMessage,
  ManagerInfo,
  ManagerMessage,
  ThreadSetup,
  VolumePlan,
} from './messages.js';
import { differentAgent } from './messages.js';
import { toAgentFlags } from './settings.js';
import { StoredFlags } from './stored-flags.js';
import { recordMount } from './volumes-dir.js';

/** Together, these cover the 30 s for which the application waits for metrics. */
const SCRAPE_RETRIES = 29;
const SCRAPE_RETRY_MS = 1000;

/**
 * The work of an agent's thread. Several processes can start an agent on one data directory, but
 * only the holder of the directory's lock runs the manager (lock.ts). A thread has two phases:
 * - While another agent holds the lock, this thread joins that holder, and passes the holder's
 *   messages on to the application.
 * - Once this thread gets the lock, it runs the manager, and accepts other agents as joiners.
 */
export class AgentThread {
  readonly #setup: ThreadSetup;
  readonly #port: MessagePort;
  /** Null for `quorate agent`, which has only its own flags. */
  readonly #stored: StoredFlags | null;
  /** The given flags, and later also the stored ones. */
  #flags: ManagerOptions;
  readonly #stop: Promise<null>;
  readonly #dialer = new AgentDialer();
  readonly #joiners = new Set<Socket>();
  /** The connection to the holder that this agent has joined most recently. */
  #holder: Socket | null = null;
  #manager: RunningManager | null = null;
  /** Null until this thread's own manager serves. */
  #info: ManagerInfo | null = null;
  #nodeNumber: number | null = null;
  /** The directory for volumes that the agent with the manager has chosen or inherited. */
  #volumes: string | undefined;
  #onJoiner = (): void => {};
  #checkDirectory = (): void => {};
  /** Whether the application waits for metrics. The request is repeated after a takeover. */
  #wantsMetrics = false;

  constructor(setup: ThreadSetup, port: MessagePort) {
    this.#setup = setup;
    this.#port = port;
    this.#stored = setup.embedded && new StoredFlags(setup.flags);
    this.#flags = this.#stored?.own ?? setup.flags;
    this.#stop = new Promise((resolve) =>
      port.on('message', (message: AgentMessage) => {
        if (message === 'stop') return resolve(null);
        this.#wantsMetrics = true;
        this.#requestMetrics();
      }),
    );
  }

  /** Resolves only after the message `stop`, because the worker needs this thread until then. */
  async run(): Promise<void> {
    await this.#serve().catch(this.#fail);
    await this.#stop;
  }

  async #serve(): Promise<void> {
    const { flags, settings, hasPeers } = this.#parseFlags();
    const { directory } = settings;
    // Resolve the path now. Before a takeover happens, the working directory may change, or a
    // deployment may remove a link.
    const realPath = toRealPath(directory);
    const { embedded } = this.#setup;

    // This thread hosts the worker's connections only if the manager runs alone. With peers, the
    // connections keep their own thread, so that this manager cannot delay heartbeats to a leader.
    if (embedded !== null && flags.isAlone === true)
      hostConnections(embedded.connections, this.#dialer.open);

    const sharing = embedded && {
      accept: (joiner: Socket) => this.#accept(joiner),
      beforeTakeover: () => this.#checkDirectory(),
      onMessage: (message: HolderMessage, holder: Socket) =>
        this.#onHolderMessage(message, holder, settings.at.api, directory),
    };
    const isStopped =
      (await Promise.race([lockDirectory(directory, sharing), this.#stop])) === null;
    if (!isStopped) await this.#runManager(flags, hasPeers, directory, realPath);
  }

  /**
   * The second phase, in which this thread holds the lock. Resolves when the manager has stopped.
   */
  async #runManager(
    flags: ManagerOptions,
    hasPeers: boolean,
    directory: string,
    realPath: string,
  ): Promise<void> {
    const { embedded, token } = this.#setup;
    const isTakeover = this.#holder !== null;
    const dataDir = isTakeover ? realPath : directory;
    const onStarted = this.#dialer.expectManager();
    recordMount(realPath);
    this.#post({ type: 'locked' });

    this.#nodeNumber ??= await this.#takeNode(directory);
    const nodeNumber = this.#nodeNumber;
    this.#volumes = this.#setup.volumes ?? this.#volumes;
    const stored = this.#stored?.merge(realPath);
    this.#flags = { ...this.#flags, ...stored };

    // A process that has only joined does not load the manager.
    const { startAgentManager } = await import('./manager.js');
    const manager = await startAgentManager({
      flags: { ...flags, ...stored, dataDir },
      directory: dataDir,
      hasPeers,
      token,
      nodeNumber,
      joiners: this.#describeJoiners(),
      isTakeover,
      stop: this.#stop,
      logger: this.#createLogger({}),
      onFailed: this.#fail,
      onReady: (info) => {
        this.#info = info;
        this.#post({ type: 'ready', info, nodeNumber });
        for (const joiner of this.#joiners) this.#sendReady(joiner, info);
      },
    });
    if (manager === null) return;

    this.#manager = manager;
    onStarted(manager);
    embedded?.calls.on(
      'message',
      manager.local.connect((response) => embedded.calls.postMessage(response)),
    );
    this.#requestMetrics();

    await this.#stop;
    try {
      unmarkServing(directory);
    } finally {
      await manager.stop();
    }
  }

  /** What the manager needs in order to divide the volumes among the processes of the directory. */
  #describeJoiners(): AgentManagerOptions['joiners'] {
    return {
      isEmpty: () => this.#joiners.size === 0,
      next: () =>
        new Promise((resolve) => {
          this.#onJoiner = resolve;
        }),
      announce: (plan) => {
        this.#onPlan(plan, { isOwner: true });
        if (!plan.isOpen) return;
        for (const joiner of this.#joiners) sendToJoiner(joiner, { type: 'volumes', plan });
      },
    };
  }

  #parseFlags() {
    let flags: ManagerOptions = toAgentFlags(this.#flags);
    for (const name of ['backupTo', 'tlsCert', 'tlsKey'] as const) {
      if (flags[name]) flags = { ...flags, [name]: resolve(flags[name]) };
    }
    if (this.#setup.usesSocket) flags = { ...flags, socket: getApiSocket(flags.dataDir as string) };

    const { settings, expected } = parseManagerOptions(flags);
    if (settings.listen.api.port === 0)
      throw new ConfigError('--listen: an agent needs a fixed port, not 0');
    return { flags, settings, hasPeers: expected.length > 1 };
  }

  async #onHolderMessage(
    message: HolderMessage,
    holder: Socket,
    address: string,
    directory: string,
  ): Promise<void> {
    if (message.type === 'metrics') return this.#sendMetrics(message.text);
    if (message.type === 'volumes') return this.#onPlan(message.plan, { isOwner: false });

    this.#volumes = message.volumes;
    const { info } = message;
    const { name = info.name } = this.#flags;
    // The holder may have the directory, and the socket in it, at another path.
    const usesSockets = this.#setup.usesSocket && getSocketPath(info.address) !== null;
    const hasOtherAddress = !usesSockets && info.address !== address;
    if (hasOtherAddress || info.name !== name) throw differentAgent(info);
    if (this.#holder === null) this.#warnOfOtherFlags(message.flags, directory);
    this.#holder = holder;

    // Load the storage now, so that a takeover works even while npm reinstalls the packages.
    await import('../../storage/level-storage.js');
    this.#nodeNumber ??= await this.#takeNode(directory);
    if (info.isAlone) await this.#dialer.loadWebSockets();
    // Load the HTTP server now too, because a manager with a port cannot start without it.
    if (!this.#setup.usesSocket)
      await Promise.all([
        import('../manager/api/http/server.js'),
        import('../manager/metrics/create-metrics.js'),
      ]);

    this.#post({
      type: 'ready',
      info: { ...info, address, directory: toRealPath(directory) },
      nodeNumber: this.#nodeNumber,
    });
    this.#requestMetrics();
  }

  #onPlan({ keepers, deleted }: VolumePlan, { isOwner }: { readonly isOwner: boolean }): void {
    const keeps = new Map(keepers.map(([name, number]) => [name, number === this.#nodeNumber]));
    const share = { isOwner, keeps, deleted: isOwner ? deleted : [] };
    this.#post({ type: 'volumes', share, volumes: this.#volumes });
  }

  async #takeNode(directory: string): Promise<number> {
    const number = await lockNode(directory);
    recordInstallation(directory);
    try {
      this.#stored?.store(toRealPath(directory), number);
    } catch (error) {
      this.#createLogger({}).log(
        'warn',
        `the options for backups and retention were not stored: ${(error as Error).message}`,
      );
    }

    this.#checkDirectory = watchDirectory(toRealPath(directory), this.#fail);
    return number;
  }

  /** Differing flags are only a warning, because an application changes its flags by reloading. */
  #warnOfOtherFlags(theirs: ManagerOptions, directory: string): void {
    const own = { ...this.#flags, ...this.#stored?.merge(toRealPath(directory)) };
    const allNames = Object.keys({ ...own, ...theirs }) as (keyof ManagerOptions)[];
    const names = allNames
      .filter((name) => name !== 'dataDir' && name !== 'name')
      .filter((name) => String(own[name]) !== String(theirs[name]));
    if (names.length > 0)
      this.#createLogger({}).log(
        'warn',
        `the manager of this directory runs with other options: ${names.join(', ')}. Those of this process apply when it takes the manager over`,
      );
  }

  #accept(joiner: Socket): void {
    this.#joiners.add(joiner);
    this.#onJoiner();
    joiner.on('close', () => this.#joiners.delete(joiner));
    // The only thing that a joiner ever sends is a request for the metrics.
    joiner.on('data', () =>
      this.#scrape((text) => sendToJoiner(joiner, { type: 'metrics', text })),
    );

    if (this.#info !== null) this.#sendReady(joiner, this.#info);
  }

  #sendReady(joiner: Socket, info: ManagerInfo): void {
    sendToJoiner(joiner, { type: 'ready', info, flags: this.#flags, volumes: this.#volumes });
  }

  #requestMetrics(): void {
    if (!this.#wantsMetrics) return;
    if (this.#manager !== null) this.#scrape((text) => this.#sendMetrics(text));
    else if (this.#holder?.writable === true) this.#holder.write('\n');
  }

  /** Retries for as long as the caller waits, because npm may be reinstalling prom-client. */
  #scrape(send: (text: string) => void, retries = SCRAPE_RETRIES): void {
    this.#manager
      ?.metrics()
      .then((page) => page.scrapeOwn())
      .then(send, ({ message }: Error) => {
        if (retries > 0) systemClock.after(SCRAPE_RETRY_MS, () => this.#scrape(send, retries - 1));
        else this.#createLogger({}).log('error', `the metrics cannot be read: ${message}`);
      });
  }

  #sendMetrics(text: string): void {
    this.#wantsMetrics = false;
    this.#post({ type: 'metrics', text });
  }

  #post(message: ManagerMessage): void {
    this.#port.postMessage(message);
  }

  readonly #fail = (error: Error): void =>
    this.#post({ type: 'failed', error, code: (error as NodeJS.ErrnoException).code });

  #createLogger(fields: Record<string, unknown>): Logger {
    return {
      log: (level, message, more) => {
        if (level !== 'debug' || this.#setup.logsDebug)
          this.#post({ type: 'log', record: [level, message, { ...fields, ...more }] });
      },
      child: (more) => this.#createLogger({ ...fields, ...more }),
    };
  }
}

import type { Socket } from 'node:net';
import { resolve } from 'node:path';
import type { MessagePort } from 'node:worker_threads';
import { getSocketPath } from '../client/transport/unix-socket.ts';
import type { RunningManager } from '../manager/manager.ts';
import { type ManagerOptions, parseManagerOptions } from '../manager/options.ts';
import { ConfigError } from '../manager/shared/config.ts';
import { systemClock } from '../shared/clock.ts';
import type { Logger } from '../shared/logger.ts';
import { hostConnections } from '../worker/connection/host.ts';
import { AgentDialer } from './dialer.ts';
import { watchDirectory } from './directory-watch.ts';
import { getApiSocket, toRealPath, unmarkServing } from './files.ts';
import { recordInstallation } from './installed.ts';
import { type HolderMessage, lockDirectory, lockNode, sendToJoiner } from './lock.ts';
import type { AgentMessage, ManagerMessage, ThreadSetup, VolumePlan } from './messages.ts';
import { differentAgent } from './messages.ts';
import { toAgentFlags } from './settings.ts';
import { StoredFlags } from './stored-flags.ts';
import { recordMount } from './volumes-dir.ts';

/** Together, these cover the 30 s for which the application waits for metrics. */
const SCRAPE_RETRIES = 29;
const SCRAPE_RETRY_MS = 1000;

/** What follows from the given flags. It is computed once, before the first phase. */
interface ParsedSetup {
  /** The given flags, completed with an agent's defaults and with absolute paths. */
  readonly completedFlags: ManagerOptions;
  /** The URL at which this agent expects the manager's API. */
  readonly address: string;
  readonly hasPeers: boolean;
  /** The path of the data directory, which may lead through links. */
  readonly directory: string;
  /** Where `directory` led when this thread started. */
  readonly realDirectory: string;
}

/** Each agent of a data directory serves one node of the cluster, and holds that node's lock. */
interface OwnNode {
  /** The nodes of a directory are numbered from 1. */
  readonly number: number;
  /** Throws if the data directory was deleted or replaced after the node was locked. */
  readonly checkDirectory: () => void;
}

/**
 * The work of an agent's thread. Several applications can embed an agent on one data directory.
 * Only the *holder* of the directory's lock runs the manager, and the other agents are *joiners*
 * (lock.ts). A thread goes through two phases, and never goes back:
 * 1. While another agent holds the lock, this thread is a joiner, and passes the holder's messages
 *    on to the application (`#onHolderMessage`). The first agent of a directory skips this phase.
 * 2. Once this thread gets the lock, it runs the manager and serves the joiners (`#runManager`).
 *    If it was a joiner before, this is called a *takeover*.
 */
export class AgentThread {
  readonly #setup: ThreadSetup;
  readonly #port: MessagePort;
  /** The manager's flags that the user gave to this agent. */
  readonly #givenFlags: ManagerOptions;
  /** The flags for backups and retention in the data directory. Only embedded agents have them. */
  readonly #storedFlags: StoredFlags | null;
  /** Resolves with null when the application sends `stop`. */
  readonly #stop: Promise<null>;
  readonly #logger = this.#createLogger({});
  readonly #dialer = new AgentDialer();
  readonly #metrics = new MetricsRelay(this.#logger, (text) =>
    this.#post({ type: 'metrics', text }),
  );
  readonly #joiners = new JoinerConnections(this.#metrics);

  /** Whether this thread has ever been a joiner. */
  #hasJoined = false;
  /** Set by whichever phase comes first. An agent keeps its node through a takeover. */
  #node: OwnNode | null = null;
  /**
   * The directory for volumes, if a user has chosen one. A joiner uses the holder's choice, and
   * keeps that choice after a takeover unless it has its own.
   */
  #volumesDir: string | undefined;

  constructor(setup: ThreadSetup, port: MessagePort) {
    this.#setup = setup;
    this.#port = port;
    this.#storedFlags = setup.embedded && new StoredFlags(setup.flags);
    this.#givenFlags = this.#storedFlags?.own ?? setup.flags;
    this.#stop = new Promise((resolve) =>
      port.on('message', (message: AgentMessage) => {
        if (message === 'stop') resolve(null);
        else this.#metrics.onRequest();
      }),
    );
  }

  /** Resolves only after the message `stop`, because the worker needs this thread until then. */
  async run(): Promise<void> {
    await this.#serve().catch(this.#fail);
    await this.#stop;
  }

  async #serve(): Promise<void> {
    const parsed = await this.#parseSetup();
    const { embedded } = this.#setup;

    // This thread hosts the worker's connections only if the manager runs alone. With peers, the
    // connections keep their own thread, so that this manager cannot delay heartbeats to a leader.
    if (embedded !== null && parsed.completedFlags.isAlone === true)
      hostConnections(embedded.connections, this.#dialer.open);

    const sharing = embedded && {
      accept: (joiner: Socket) => this.#joiners.accept(joiner),
      beforeTakeover: () => this.#node?.checkDirectory(),
      onMessage: (message: HolderMessage, holder: Socket) =>
        this.#onHolderMessage(message, holder, parsed),
    };
    // The whole first phase happens inside `lockDirectory`.
    const locked = lockDirectory(parsed.directory, sharing);
    const isStopped = (await Promise.race([locked, this.#stop])) === null;
    if (!isStopped) await this.#runManager(parsed);
  }

  /**
   * The second phase, in which this thread holds the lock. Resolves when the manager has stopped.
   */
  async #runManager(parsed: ParsedSetup): Promise<void> {
    const { completedFlags, hasPeers, directory, realDirectory } = parsed;
    const { embedded, token } = this.#setup;
    const isTakeover = this.#hasJoined;
    // By the time of a takeover, the working directory may have changed, or a deployment may have
    // removed a link.
    const managerDirectory = isTakeover ? realDirectory : directory;
    const onStarted = this.#dialer.expectManager();
    recordMount(realDirectory);
    this.#post({ type: 'locked' });

    this.#node ??= await this.#takeNode(directory);
    const nodeNumber = this.#node.number;
    this.#volumesDir = this.#setup.volumes ?? this.#volumesDir;
    const storedFlags = this.#storedFlags?.merge(realDirectory);

    // A process that has only joined does not load the manager.
    const { startAgentManager } = await import('./manager.ts');
    const manager = await startAgentManager({
      flags: { ...completedFlags, ...storedFlags, dataDir: managerDirectory },
      directory: managerDirectory,
      hasPeers,
      token,
      nodeNumber,
      joiners: {
        isEmpty: () => this.#joiners.isEmpty(),
        next: () => this.#joiners.waitForNext(),
        announce: (plan) => this.#announcePlan(plan),
      },
      isTakeover,
      stop: this.#stop,
      logger: this.#logger,
      onFailed: this.#fail,
      onReady: (info) => {
        this.#post({ type: 'ready', info, nodeNumber });
        // The joiners need these flags only for `#warnOfOtherFlags`.
        const flags = { ...this.#givenFlags, ...storedFlags };
        this.#joiners.setGreeting({ type: 'ready', info, flags, volumes: this.#volumesDir });
      },
    });
    if (manager === null) return;

    this.#metrics.useManager(manager);
    onStarted(manager);
    embedded?.calls.on(
      'message',
      manager.local.connect((response) => embedded.calls.postMessage(response)),
    );
    this.#metrics.forwardRequest();

    await this.#stop;
    try {
      unmarkServing(directory);
    } finally {
      await manager.stop();
    }
  }

  #announcePlan(plan: VolumePlan): void {
    this.#postPlan(plan, { isHolder: true });
    // The joiners must wait until the holder has opened the directory for volumes.
    if (plan.isOpen) this.#joiners.broadcast({ type: 'volumes', plan });
  }

  async #parseSetup(): Promise<ParsedSetup> {
    let flags: ManagerOptions = await toAgentFlags(this.#givenFlags);
    for (const name of ['backupTo', 'tlsCert', 'tlsKey'] as const) {
      if (flags[name]) flags = { ...flags, [name]: resolve(flags[name]) };
    }
    if (this.#setup.usesSocket) flags = { ...flags, socket: getApiSocket(flags.dataDir as string) };

    const { settings, expected } = parseManagerOptions(flags);
    if (settings.listen.api.port === 0)
      throw new ConfigError('--listen: an agent needs a fixed port, not 0');
    return {
      completedFlags: flags,
      address: settings.at.api,
      hasPeers: expected.length > 1,
      directory: settings.directory,
      realDirectory: toRealPath(settings.directory),
    };
  }

  /** The first phase. `ready` comes again with each new token, and from each new holder. */
  async #onHolderMessage(
    message: HolderMessage,
    holder: Socket,
    { address, directory }: ParsedSetup,
  ): Promise<void> {
    if (message.type === 'metrics') return this.#metrics.onResponse(message.text);
    if (message.type === 'volumes') return this.#postPlan(message.plan, { isHolder: false });

    this.#volumesDir = message.volumes;
    const { info } = message;
    const { name = info.name } = this.#givenFlags;
    // The holder may have the directory, and the socket in it, at another path.
    const usesSockets = this.#setup.usesSocket && getSocketPath(info.address) !== null;
    const hasOtherAddress = !usesSockets && info.address !== address;
    if (hasOtherAddress || info.name !== name) throw differentAgent(info);

    if (!this.#hasJoined) this.#warnOfOtherFlags(message.flags, directory);
    this.#hasJoined = true;
    this.#metrics.useHolder(holder);

    // Load the storage now, so that a takeover works even while npm reinstalls the packages.
    await import('../../storage/level-storage.ts');
    this.#node ??= await this.#takeNode(directory);
    if (info.isAlone) await this.#dialer.loadWebSockets();
    // Load the HTTP server now too, because a manager with a port cannot start without it.
    if (!this.#setup.usesSocket)
      await Promise.all([
        import('../manager/api/http/server.ts'),
        import('../manager/metrics/create-metrics.ts'),
      ]);

    this.#post({
      type: 'ready',
      info: { ...info, address, directory: toRealPath(directory) },
      nodeNumber: this.#node.number,
    });
    this.#metrics.forwardRequest();
  }

  /**
   * A plan assigns each volume to one node of the directory. This tells the worker which volumes
   * it must keep. Only the holder's worker removes the deleted volumes that no agent has.
   */
  #postPlan({ keepers, deleted }: VolumePlan, { isHolder }: { readonly isHolder: boolean }): void {
    const keeps = new Map(keepers.map(([name, number]) => [name, number === this.#node?.number]));
    const share = { isOwner: isHolder, keeps, deleted: isHolder ? deleted : [] };
    this.#post({ type: 'volumes', share, volumes: this.#volumesDir });
  }

  /** Locks a free node, records this agent's package and flags, and watches the directory. */
  async #takeNode(directory: string): Promise<OwnNode> {
    const number = await lockNode(directory);
    recordInstallation(directory);
    try {
      this.#storedFlags?.store(toRealPath(directory), number);
    } catch (error) {
      this.#logger.log(
        'warn',
        `the options for backups and retention were not stored: ${(error as Error).message}`,
      );
    }

    return { number, checkDirectory: watchDirectory(toRealPath(directory), this.#fail) };
  }

  /** Differing flags are only a warning, because an application changes its flags by reloading. */
  #warnOfOtherFlags(theirs: ManagerOptions, directory: string): void {
    const own = { ...this.#givenFlags, ...this.#storedFlags?.merge(toRealPath(directory)) };
    const allNames = Object.keys({ ...own, ...theirs }) as (keyof ManagerOptions)[];
    const names = allNames
      .filter((name) => name !== 'dataDir' && name !== 'name')
      .filter((name) => String(own[name]) !== String(theirs[name]));
    if (names.length > 0)
      this.#logger.log(
        'warn',
        `the manager of this directory runs with other options: ${names.join(', ')}. Those of this process apply when it takes the manager over`,
      );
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

/** The holder's connections to its joiners. There are none until this thread holds the lock. */
class JoinerConnections {
  readonly #metrics: MetricsRelay;
  readonly #sockets = new Set<Socket>();
  /** Tells a joiner how to reach the manager. Null until the manager serves. */
  #greeting: HolderMessage | null = null;
  #wakeWaiter = (): void => {};

  constructor(metrics: MetricsRelay) {
    this.#metrics = metrics;
  }

  isEmpty(): boolean {
    return this.#sockets.size === 0;
  }

  /** Resolves when the next joiner connects. Only one caller can wait at a time. */
  waitForNext(): Promise<void> {
    return new Promise((resolve) => {
      this.#wakeWaiter = resolve;
    });
  }

  accept(joiner: Socket): void {
    this.#sockets.add(joiner);
    this.#wakeWaiter();
    joiner.on('close', () => this.#sockets.delete(joiner));
    // The only thing that a joiner ever sends is a request for the metrics.
    joiner.on('data', () =>
      this.#metrics.scrape((text) => sendToJoiner(joiner, { type: 'metrics', text })),
    );

    if (this.#greeting !== null) sendToJoiner(joiner, this.#greeting);
  }

  /** Sends the message to the current joiners, and to each joiner that connects later. */
  setGreeting(message: HolderMessage): void {
    this.#greeting = message;
    this.broadcast(message);
  }

  broadcast(message: HolderMessage): void {
    for (const joiner of this.#sockets) sendToJoiner(joiner, message);
  }
}

/** Gets metrics from this thread's own manager if there is one, and otherwise from the holder. */
class MetricsRelay {
  readonly #logger: Logger;
  readonly #sendToApplication: (text: string) => void;
  #holder: Socket | null = null;
  #manager: RunningManager | null = null;
  #isApplicationWaiting = false;

  constructor(logger: Logger, sendToApplication: (text: string) => void) {
    this.#logger = logger;
    this.#sendToApplication = sendToApplication;
  }

  useHolder(holder: Socket): void {
    this.#holder = holder;
  }

  useManager(manager: RunningManager): void {
    this.#manager = manager;
  }

  onRequest(): void {
    this.#isApplicationWaiting = true;
    this.forwardRequest();
  }

  /**
   * Forwards the application's unanswered request, if there is one. Call this again whenever a
   * manager becomes ready, because the previous holder may have ended without an answer.
   */
  forwardRequest(): void {
    if (!this.#isApplicationWaiting) return;
    if (this.#manager !== null) this.scrape((text) => this.onResponse(text));
    // The holder takes any byte as a request for the metrics.
    else if (this.#holder?.writable === true) this.#holder.write('\n');
  }

  onResponse(text: string): void {
    this.#isApplicationWaiting = false;
    this.#sendToApplication(text);
  }

  /**
   * Reads the metrics of this thread's manager, or does nothing if there is no manager yet. Retries
   * for as long as the caller waits, because npm may be reinstalling prom-client.
   */
  scrape(send: (text: string) => void, retries = SCRAPE_RETRIES): void {
    this.#manager
      ?.metrics()
      .then((page) => page.scrapeOwn())
      .then(send, ({ message }: Error) => {
        if (retries > 0) systemClock.after(SCRAPE_RETRY_MS, () => this.scrape(send, retries - 1));
        else this.#logger.log('error', `the metrics cannot be read: ${message}`);
      });
  }
}

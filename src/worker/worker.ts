import { resolve } from 'node:path';
import { checkAddresses } from '../client/managers.js';
import type { Resources } from '../model/model.js';
import { QuorateError } from '../protocol/errors.js';
import { type Clock, systemClock, waitAtMost } from '../shared/clock.js';
import type { Endpoint } from '../shared/endpoint.js';
import { type Logger, toLogger, withCurrentFields } from '../shared/logger.js';
import { type Random, systemRandom } from '../shared/random.js';
import type { ConnectionPort } from './connection/port.js';
import { openConnections } from './connection/thread.js';
import { createContainerExecutor, createExecutors } from './create-executors.js';
import { createHandlers, getDefaultSlots } from './create-handlers.js';
import type { ContainerExecutor } from './executors/docker/executor.js';
import { InstanceHint } from './executors/docker/instance-hint.js';
import { describeThrown } from './executors/errors.js';
import type { ExecUser } from './executors/exec/exec-user.js';
import type { Isolation } from './executors/exec/launcher.js';
import type { Executor } from './executors/executor.js';
import type { CodeOwner } from './executors/handler/code-owner.js';
import { installFaultHandlers } from './executors/handler/faults.js';
import { type HandlerSet, HandlerSets } from './executors/handler/sets.js';
import { createIdentity, getDefaultNodeId, type WorkerIdentity } from './identity.js';
import type { MetricsServer } from './metrics.js';
import { LAST_ASSIGNMENTS_MS, OfferedHandlers } from './offered-handlers.js';
import {
  checkWorkerOptions,
  parseCloseOptions,
  type WorkerCloseOptions,
  type WorkerOptions,
} from './options.js';
import { isInTemporaryInstance } from './own-instance.js';
import { DeviceClaims } from './resources/claims.js';
import { Devices } from './resources/devices.js';
import { DirectoryLocks } from './resources/directory-locks.js';
import type { Secrets } from './resources/secrets.js';
import { ExecSessions } from './services/exec-sessions.js';
import { chooseBindAddress, findOwnAddress, PortPool } from './services/ports.js';
import { ReplacementWait } from './services/replacements.js';
import { type SessionStats, WorkerSession } from './session.js';
import { closeOnSignals } from './signals.js';
import {
  createUsageReporter,
  findDevices,
  loadIdentity,
  openSecrets,
  openVolumes,
  resolveCapacity,
  type Startup,
} from './startup.js';
import { type AttemptStats, Attempts } from './task/attempts.js';
import { WorkerEmitter, type WorkerEvents, type WorkerListener } from './task/events.js';
import type { Executors } from './task/launch.js';
import { TaskLogs } from './task/logs.js';
import { OutputPrinter } from './task/output-printer.js';
import { Outbox } from './task/reports.js';
import { ResultCache } from './task/result-cache.js';
import { prepareStdout } from './task/stdout-relay.js';
import { TaskMeter } from './task/task-meter.js';
import { Volumes } from './volumes/volumes.js';

/**
 * Counters since the worker started: its attempts by outcome, its registrations and its reports.
 * `running` is the number of attempts that are running now.
 */
export type WorkerStats = Readonly<AttemptStats & SessionStats & { readonly running: number }>;

/** How long a stopping worker waits for its last acknowledgements. */
const LAST_ACKS_MS = 5000;
const REMOVE_NODE_MS = 2000;
const ASK_LEADER_MS = 2000;
/** If a handler ends the process, the worker waits this long for a response to its last report. */
const LAST_REPORT_MS = 2000;
/** How long attempts get to stop when the worker gives up, and their results no longer count. */
const ABANDON_GRACE_MS = 5000;
const SLOW_LOAD_MS = 30_000;
const MAX_SLOTS = 100_000;

/** Serves one node: runs the tasks that the leader assigns to it, and reports how they end. */
export class Worker {
  /** Resolves with the reason if the worker stops by itself. It never settles after close(). */
  readonly failed: Promise<Error>;
  /**
   * The isolation mode for programs, or null if the worker runs no programs. Rejects if the
   * requested mode is unavailable.
   */
  readonly isolation: Promise<Isolation | null>;
  /** The user that programs run as. null for the worker's own user, or if it runs no programs. */
  readonly execUser: ExecUser | null;
  /** The names of the handlers. If their module cannot be loaded, both this and start() reject. */
  readonly handlers: Promise<readonly string[]>;
  readonly #offered: OfferedHandlers;
  #identity: WorkerIdentity;
  #connection: ConnectionPort | null;
  #token: string | null;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #outbox = new Outbox();
  readonly #logs: TaskLogs;
  readonly #attempts: Attempts;
  readonly #meter: TaskMeter;
  readonly #execSessions: ExecSessions;
  readonly #session: WorkerSession;
  #capacity: Resources;
  #hasChosenSlots: boolean;
  #paused = false;
  /** The address at which others can reach this node's instances, or null while it is unknown. */
  #address: string | null;
  /** Whether the worker really runs programs or containers, in which case it needs an address. */
  readonly #runsInstances: boolean;
  readonly #devices: Devices;
  readonly #claims: DeviceClaims;
  #secrets: Secrets | null = null;
  readonly #volumes: Volumes;
  #openingVolumes: Promise<void> | null = null;
  readonly #events: WorkerEmitter;
  readonly #closeExecutors: () => Promise<unknown>;
  /** null if tasks may not run containers here. */
  readonly #containers: ContainerExecutor | null;
  readonly #registered: Promise<void>;
  #settleRegistered!: {
    readonly resolve: () => void;
    readonly reject: (error: Error) => void;
  };
  #fail!: (error: Error) => void;
  /** Resolves when the worker has adopted its containers. It is false if the worker was stopped. */
  #prepared: Promise<boolean> | null = null;
  #running: Promise<void> | null = null;
  readonly #options: WorkerOptions & { readonly nodeId: string };
  readonly #random: Random;
  readonly #startup: Startup;
  #unhook: () => void = () => {};
  #metrics: MetricsServer | null = null;
  #stopping: Promise<void> | null = null;

  /**
   * Checks the options and creates the worker. The worker takes no tasks until you call `start()`.
   *
   * @throws AddressError if a manager's address is not a base URL; QuorateError invalidRequest for
   * an unknown option.
   */
  constructor(options: WorkerOptions) {
    checkWorkerOptions(options);
    const { nodeId = getDefaultNodeId() } = options;
    this.#options = { ...options, nodeId };
    checkAddresses(options.managers);

    this.#clock = options.clock ?? systemClock;
    // The worker may take another name later, if the node that it wanted is served by another worker.
    this.#logger = withCurrentFields(toLogger(options.logger), () => ({ nodeId: this.nodeId }));
    this.#random = options.random ?? systemRandom;
    this.#identity = options.identity ?? createIdentity(nodeId, this.#random);

    this.#connection = options.connection ?? null;
    if (this.#connection !== null) this.#serveRequests(this.#connection);
    this.#token = options.token ?? null;
    this.#address = options.advertise ?? null;
    options.watchToken?.((token) => {
      this.#token = token;
      this.#connection?.setToken?.(token);
    });

    const start = (this.#random.uint32() + 0x1_0000_0000).toString(16).slice(1);
    const worker = this;

    this.#devices = new Devices(options.devices);
    this.#claims = new DeviceClaims({
      devices: this.#devices,
      clock: this.#clock,
      logger: this.#logger,
      onDevicesChanged: () => this.#session.reregister(),
    });

    const {
      executors: others,
      isolation,
      limits,
      maxMemoryMiB,
      execUser,
      handlers,
      close,
    } = createExecutors(
      options,
      this.#devices,
      () => this.nodeId,
      this.#clock,
      this.#logger,
      () => this.#offered.refresh(),
    );

    this.#containers = createContainerExecutor(options, {
      worker: {
        get key() {
          return worker.#identity.key;
        },
        get hostsDir() {
          const { logsDir } = worker.#identity;
          return logsDir && resolve(logsDir, '../hosts');
        },
        get isStored() {
          return worker.#identity.logsDir !== null;
        },
        start: (this.#random.uint32() + 0x1_0000_0000).toString(16).slice(1),
        get nodeId() {
          return worker.nodeId;
        },
        get cluster() {
          return worker.#session.cluster;
        },
      },
      hasGpus: () => this.#devices.has('gpu'),
      isNeeded: (epoch) => this.#attempts.has(epoch) || this.#outbox.hasOutcome(epoch),
      onAdopted: (attempt) => this.#attempts.start(attempt.assignment, attempt),
      onChange: () => this.#session.reregister(),
      clock: this.#clock,
      logger: this.#logger,
    });

    const sets =
      options.embedded?.onControls &&
      new HandlerSets(createHandlers({}, this.#clock, this.#logger).handler);
    const executors: Executors = {
      ...others,
      ...(this.#containers && { container: this.#containers }),
      ...(sets && { handler: sets }),
    };
    this.#runsInstances =
      options.executors === undefined && (executors.exec ?? executors.container) !== undefined;

    this.isolation = isolation;
    this.#startup = {
      options: this.#options,
      isolation,
      clock: this.#clock,
      random: this.#random,
      logger: this.#logger,
    };
    this.execUser = execUser;

    this.handlers = handlers.then((info) => {
      if (info.extraSlots && !this.#hasChosenSlots)
        this.#capacity = {
          ...this.#capacity,
          slots: Math.min(MAX_SLOTS, this.slots + info.extraSlots),
        };
      this.#offered.setLoaded(info, sets);
      if (sets !== undefined)
        this.#offerControls(sets, {
          executor: others.handler as Executor,
          info,
          running: new Map(),
          close,
        });
      return info.names;
    });
    this.handlers.catch(() => {});
    this.#closeExecutors = () => Promise.all([close(), sets?.close()]);

    this.#events = new WorkerEmitter(this.#logger);
    this.#logs = new TaskLogs(
      this.#clock,
      this.#logger,
      options.printTaskOutput === true
        ? new OutputPrinter(
            process.stdout,
            () => this.nodeId,
            this.#clock,
            this.#logger,
            prepareStdout(),
          )
        : null,
    );

    this.#volumes = new Volumes({
      isShared: options.embedded?.sharesVolumes !== undefined,
      execUser,
      removeAsEngine: (path) => this.#containers?.removeVolumeData(path),
      clock: this.#clock,
      logger: this.#logger,
      onChange: () => this.#session.reregister(),
    });

    this.#attempts = new Attempts({
      volumes: this.#volumes,
      executors,
      events: this.#events,
      outbox: this.#outbox,
      logs: this.#logs,
      clock: this.#clock,
      logger: this.#logger,
      devices: this.#devices,
      secrets: () => this.#secrets,
      replacements: new ReplacementWait(this.#clock, () =>
        this.#session.getReplacementWait(ASK_LEADER_MS),
      ),
      resultCache: new ResultCache(),
      resultSource: () => ({
        connection: this.#connection as ConnectionPort,
        nodeId: this.nodeId,
        clock: this.#clock,
      }),
      onDevicesChanged: () => this.#session.reregister(),
      getSlots: options.prefetch === false ? undefined : () => this.slots,
      instanceHost: {
        ports: new PortPool(this.#random, options.portRange),
        directories: new DirectoryLocks(),
        instances: new Set(),
        getBindAddress: (address, port) => chooseBindAddress(port, address, options),
        getAddress: () => this.#findAddress(),
        clock: this.#clock,
      },
    });

    this.#meter = new TaskMeter(() => this.#attempts.list(), this.#clock);
    this.#offered = new OfferedHandlers({
      options: this.#options,
      attempts: this.#attempts,
      clock: this.#clock,
      logger: this.#logger,
      getSlots: () => this.slots,
      isStopping: () => this.#stopping !== null,
      onChange: () => this.#session.reregister(),
      updateSpec: () => this.#updateSpec(),
    });
    this.#execSessions = new ExecSessions({
      isAllowed: options.allowServiceExec === true,
      findTarget: (epoch) => this.#attempts.findExecTarget(epoch),
      nodeId: () => this.nodeId,
      clock: this.#clock,
    });

    this.#registered = new Promise((resolve, reject) => {
      this.#settleRegistered = { resolve, reject };
    });
    this.#registered.catch(() => {});
    this.failed = new Promise((resolve) => {
      this.#fail = resolve;
    });

    this.#hasChosenSlots = options.capacity?.slots !== undefined;
    this.#capacity = resolveCapacity(
      { ...(maxMemoryMiB === null ? null : { memoryMiB: maxMemoryMiB }), ...options.capacity },
      getDefaultSlots(options),
    );

    this.#session = new WorkerSession({
      usage: createUsageReporter(
        this.#startup,
        this.#containers,
        () => this.#identity,
        this.#meter,
      ),
      get nodeId() {
        return worker.#identity.nodeId;
      },
      getSpec: () => ({
        labels: this.#options.labels ?? {},
        capabilities: {
          programs: executors.exec !== undefined,
          containers: this.runsContainers,
          ...(this.#containers?.networks.hasFirewall === false && { firewall: false }),
          ...this.#offered.capabilities,
        },
        capacity: this.#capacity,
        devices: this.#devices.allocatable,
        secrets: this.#secrets?.names ?? [],
        ...(this.#volumes.declared && {
          volumes: this.#volumes.declared,
          volumeLeftovers: this.#volumes.removals.list(),
        }),
        ...(this.#volumes.setAsideCopies.length > 0 && {
          setAsideCopies: [...this.#volumes.setAsideCopies],
        }),
        ...this.#containers?.problems,
        limits,
        // Each start is a new incarnation, so the cluster knows that the attempts of the previous
        // one are gone.
        incarnation: [this.#identity.key, start, this.#identity.bootId].filter(Boolean).join('.'),
        agent: options.isAgent === true,
        ...(this.#metrics && { metrics: this.#metrics.advertisedAddress }),
        ...(this.#address !== null && { address: this.#address }),
        ...(this.#containers && { bindAddress: this.#options.bindAddress ?? null }),
        ...((this.#paused || isInTemporaryInstance()) && { paused: true }),
      }),
      onHosts: (...update) => this.#containers?.networks.setHosts(...update),
      volumes: this.#volumes,
      get connection() {
        return worker.#connection as ConnectionPort;
      },
      attempts: this.#attempts,
      outbox: this.#outbox,
      clock: this.#clock,
      random: this.#random,
      logger: this.#logger,
      expectsNewToken: options.watchToken !== undefined,
      onNodeConflict: (reason) => this.#renameNode(reason),
      onRegistered: () => {
        this.#settleRegistered.resolve();
        // The machine may have had no network when the worker started, or its address may have
        // changed since then.
        void this.#refreshAddress();
      },
      onFatal: (error) => this.#fatal(error),
    });
  }

  /** Calls `listener` for attempts that end on this worker: see WorkerEvents. */
  on<Name extends keyof WorkerEvents>(event: Name, listener: WorkerListener<Name>): this {
    this.#events.on(event, listener);
    return this;
  }

  /** Removes a listener that `on` has added. */
  off<Name extends keyof WorkerEvents>(event: Name, listener: WorkerListener<Name>): this {
    this.#events.off(event, listener);
    return this;
  }

  /**
   * Starts the worker, and resolves when its node has registered for the first time. The worker
   * keeps retrying until then, or until close() is called, and logs why it is waiting.
   */
  start(): Promise<void> {
    this.#running ??= this.#run().catch((error: Error) => this.#fatal(error));
    return this.#registered;
  }

  /** The id of the node that this worker serves. The id can change until start() has resolved. */
  get nodeId(): string {
    return this.#identity.nodeId;
  }

  /**
   * Stops taking new tasks until you call `resume`. Resolves when the tasks that were assigned
   * before the pause have arrived and are counted in `stats.running`. The call needs a leader in
   * order to resolve, except before `start()` and after `close()`.
   */
  pause(): Promise<void> {
    this.#paused = true;
    return this.#updateSpec();
  }

  /** Takes new tasks again after `pause`. Like `pause`, it resolves when the cluster knows. */
  resume(): Promise<void> {
    this.#paused = false;
    return this.#updateSpec();
  }

  /** Whether the worker is paused, which it is from a call of `pause` until a call of `resume`. */
  get isPaused(): boolean {
    return this.#paused;
  }

  /**
   * Changes how many tasks this worker runs at once. Lowering the number does not stop any running
   * task. Handlers are also limited by their `threads` or `processes`. Resolves like `pause`.
   * @throws QuorateError invalidRequest unless `slots` is an integer from 1 to 100,000.
   */
  async setSlots(slots: number): Promise<void> {
    if (!Number.isInteger(slots) || slots < 1 || slots > MAX_SLOTS)
      throw new QuorateError(
        'invalidRequest',
        `slots: expected an integer from 1 to ${MAX_SLOTS}, got ${slots}. To take no tasks, call pause()`,
      );

    this.#hasChosenSlots = true;
    this.#capacity = { ...this.#capacity, slots };
    this.#offered.onSlotsChanged();
    return this.#updateSpec();
  }

  /** The slots that the worker offers. */
  get slots(): number {
    return this.#capacity.slots;
  }

  async #updateSpec(): Promise<void> {
    if (this.#running !== null) await this.#session.updateSpec();
  }

  #offerControls(sets: HandlerSets, first: HandlerSet): void {
    sets.add(first);
    this.#options.embedded?.onControls?.({
      addHandlers: (options) => this.#offered.add(sets, options),
      removeHandlers: (options) => this.#offered.remove(sets, first, options),
      shareVolumes: async (path, isGiven, share) => {
        await this.#volumes.setShare(path, share, {
          register: () => this.#updateSpec(),
          listUsed: () => this.#attempts.listVolumes(),
        });
        if (this.#stopping !== null || this.#volumes.declared !== null) return;

        const opening = openVolumes(this.#startup, this.#volumes, path, isGiven, true);
        // If the worker stops in the meantime, it must wait for this before it can release the
        // volumes directory.
        this.#openingVolumes = opening.catch(() => {});
        await opening;
        if (this.#volumes.declared !== null) this.#session.reregister();
      },
    });
  }

  async #run(): Promise<void> {
    this.#prepared = this.#prepare();
    if (await this.#prepared) await this.#session.run();
  }

  async #prepare(): Promise<boolean> {
    const { connection, managers, embedded } = this.#options;
    if (connection === undefined) {
      const undo = [
        installFaultHandlers({
          onProcessExit: (...exit) => this.#onProcessExit(...exit),
          onBlocked: embedded === undefined ? null : (...block) => this.#onBlocked(...block),
        }),
        closeOnSignals({
          close: (options) => this.close(options),
          announceShutdown: () => this.#session.announceShutdown(),
        }),
      ];
      this.#unhook = () => {
        for (const unhook of undo) unhook();
      };

      this.#identity = (await loadIdentity(this.#startup)) ?? this.#identity;
      if (this.#stopping !== null) return false;
      this.#connection = this.#openConnections(managers);
    }

    this.#openLogStore();
    if (this.#options.listenMetrics !== undefined) await this.#listen(this.#options.listenMetrics);
    if (connection === undefined) {
      await findDevices(this.#startup, this.#devices);
      await this.#claims.begin();
    }
    this.#secrets = await openSecrets(this.#startup, () => this.#session.reregister());

    await this.#awaitHandlers().catch((cause: Error) => {
      if (this.#stopping === null)
        throw new Error(`the handler module ${cause.message}`, { cause });
    });
    if (!this.#offered.isLoaded) return false;

    const { volumeStore, volumes } = this.#options;
    const source = volumeStore ?? volumes ?? this.#identity.volumesDir;
    if (source !== null)
      await openVolumes(this.#startup, this.#volumes, source, volumes !== undefined);

    this.#containers?.images.open(this.#identity.imagesFile);
    const hint = new InstanceHint(this.#identity.instancesFile, this.#identity.bootId);
    await this.#containers?.open(hint, () => this.#stopping !== null);

    await this.#refreshAddress();
    return true;
  }

  /** Waits for the handlers. If their import is slow or hangs, it logs why `start()` is waiting. */
  async #awaitHandlers(): Promise<void> {
    // Modules load in real time, even under the clock of a test.
    const timer = systemClock.after(SLOW_LOAD_MS, () =>
      this.#logger.log(
        'warn',
        'the worker has not started yet, because its handlers are still being loaded: check what their module waits for when it is imported',
      ),
    );
    await this.handlers.finally(() => timer.cancel());
  }

  /**
   * Finds this node's address, and registers again if the address has changed. Rejects if no
   * address can be found.
   */
  async #findAddress(): Promise<string> {
    const address = this.#options.advertise ?? (await findOwnAddress(this.#options.managers));
    const hasChanged = address !== this.#address;
    this.#address = address;
    if (hasChanged) this.#session.reregister();
    return address;
  }

  async #refreshAddress(): Promise<void> {
    if (this.#runsInstances) await this.#findAddress().catch(() => {});
  }

  #openLogStore(): void {
    const { maxLogSize } = this.#options;
    const { logsDir } = this.#identity;
    if (logsDir !== null && maxLogSize !== 0) this.#logs.storeIn(logsDir, maxLogSize);
  }

  /** Whether tasks may run containers here and the container engine responds. */
  get runsContainers(): boolean {
    return this.#containers?.available ?? this.#options.executors?.container !== undefined;
  }

  #openConnections(managers: readonly string[]): ConnectionPort {
    const { nodeId, keysFile } = this.#identity;
    const open: typeof openConnections = this.#options.embedded?.connect ?? openConnections;
    const connection = open(managers, { token: this.#token, nodeId, file: keysFile }, (error) =>
      this.#fatal(error),
    );
    this.#serveRequests(connection);
    return connection;
  }

  #serveRequests(connection: ConnectionPort): void {
    connection.onLog?.((request) => this.#logs.read(request));
    connection.onExec?.((request) => this.#execSessions.handle(request));
  }

  /** Starts the metrics server. Rejects if the worker cannot listen on the address. */
  async #listen(listen: Endpoint): Promise<void> {
    const { serveMetrics } = await import('./metrics.js');
    this.#metrics = await serveMetrics({
      listen,
      attempts: this.#attempts,
      logs: this.#logs,
      meter: this.#meter,
      session: this.#session,
      getSlots: () => this.slots,
      listHandlers: () => this.#offered.capabilities.handlers,
    });
  }

  /** Switches to a unique node id, because another worker already serves the node with this id. */
  #renameNode(reason: string): void {
    const { nodeId, key } = this.#identity;
    const own = `${this.#options.nodeId.slice(0, 118)}-${key.slice(0, 8)}`;
    if (nodeId === own) return;
    this.#identity.rename(own);

    // Reconnect to get a new certificate, because the current one names the previous node.
    if (
      this.#options.connection === undefined &&
      this.#options.managers.some((address) => address.startsWith('https:'))
    ) {
      void this.#connection?.close();
      this.#connection = this.#openConnections(this.#options.managers);
    }

    this.#logger.log('warn', `node ${nodeId} is served by another worker: this one serves ${own}`, {
      reason,
    });
  }

  /**
   * Stops accepting tasks, and waits up to `timeout` for the running tasks. Tasks that are still
   * running then are released: they will run elsewhere without losing an attempt, or fail if they
   * have `maxAttempts: 1`. If an option is invalid, the call rejects and the worker keeps running.
   */
  async close(options: WorkerCloseOptions = {}): Promise<void> {
    const { drainMs, graceMs } = parseCloseOptions(options);
    this.#stopping ??= this.#shutDown(drainMs, graceMs, options);
    return this.#stopping;
  }

  /** A copy of the worker's current counters. */
  get stats(): WorkerStats {
    return { ...this.#attempts.stats, ...this.#session.stats, running: this.#attempts.size };
  }

  /** The port of `listenMetrics`, or null while metrics are not served. */
  get metricsPort(): number | null {
    return this.#metrics?.port ?? null;
  }

  /**
   * How long close() can take after the drain, which is the longest stop timeout of the running
   * tasks. The value grows if close() begins to wait for the replacement of a service's instance.
   */
  get stopTimeoutMs(): number {
    return this.#attempts.stopTimeoutMs;
  }

  async #shutDown(
    drainMs: number,
    graceMs: number,
    { keepContainers = false, isLastNode = false }: WorkerCloseOptions,
  ): Promise<void> {
    // Wait until the containers have been adopted, or they would be removed without getting their
    // stop signal. There is no need to wait while the handlers are still loading, which can take
    // minutes, because no container is touched before then.
    if (this.#containers !== null && this.#offered.isLoaded) await this.#prepared?.catch(() => {});

    const isRestarting = keepContainers && this.#attempts.hasAdoptable;
    await Promise.all([
      this.#session.stopAssignments(LAST_ASSIGNMENTS_MS, isRestarting),
      this.#attempts.close('shutdown', graceMs, drainMs, isRestarting, isLastNode),
    ]);

    await waitAtMost(this.#clock, LAST_ACKS_MS, this.#outbox.drained());
    const unreported = this.#outbox.unacknowledged().length;
    if (unreported > 0)
      this.#logger.log(
        'warn',
        'some attempts could not be reported before the worker stopped: the cluster will count them as lost',
        { unreported },
      );

    if (isRestarting)
      this.#logger.log(
        'info',
        'the containers of services keep running, for the next worker to adopt: to stop them too, end a worker with SIGINT',
      );
    else await this.#session.removeNode(REMOVE_NODE_MS);

    await this.#end();
    this.#settleRegistered.reject(
      new QuorateError('shuttingDown', 'the worker was stopped before it was registered'),
    );
  }

  #onBlocked({ taskId, epoch }: CodeOwner, error: Error): void {
    this.#logger.log('error', error.message, { taskId, epoch });
    this.#options.embedded?.onBlocked(error);
  }

  /** Sends the last reports. This must be synchronous, because the process ends when it returns. */
  #onProcessExit(
    owner: CodeOwner | null,
    state: 'failed' | 'timedOut',
    cause: Error,
    isShutdown: boolean,
  ): void {
    if (owner !== null) {
      const { taskId, epoch } = owner;
      this.#logger.log(
        'error',
        `task ${taskId} ends this worker's process: its other tasks return to the cluster`,
        { taskId, epoch, error: cause.message },
      );
      this.#attempts.onProcessExit(owner, state, describeThrown(cause));
    }

    this.#logs.printer?.flush();
    this.#session.reportSync(LAST_REPORT_MS, isShutdown && owner === null);
  }

  #fatal(error: Error): void {
    this.#logger.log('error', 'the worker cannot continue, and stops', { error: error.message });
    this.#settleRegistered.reject(error);
    // Set a failure exit code, so that the service manager does not see a planned stop.
    const { connection, embedded } = this.#options;
    if (connection === undefined && embedded === undefined) process.exitCode ??= 1;

    const isTakenOver = error instanceof QuorateError && error.code === 'sessionSuperseded';
    const abandoned = this.#abandon(!isTakenOver);
    this.#stopping ??= abandoned;
    void abandoned.then(() => this.#fail(error));
  }

  /**
   * Stops the attempts without reporting them, because the cluster would not accept the reports.
   */
  async #abandon(keepContainers: boolean): Promise<void> {
    await this.#attempts.close('superseded', ABANDON_GRACE_MS, 0, keepContainers);
    await this.#end();
  }

  async #end(): Promise<void> {
    this.#session.close();
    const executorsClosed = this.#closeExecutors();
    // Close the connection first. Otherwise, somebody who is following the log of a container that
    // keeps running would be told that the log is complete.
    await this.#connection?.close();

    this.#execSessions.close();
    this.#attempts.detach();
    this.#logs.close();
    await this.#containers?.close((epoch) => this.#attempts.has(epoch));

    await this.#running;
    await executorsClosed;

    // Close these only now, because run() may have opened them at any time before it ended.
    this.#claims.close();
    if (this.#openingVolumes !== null) await this.#openingVolumes;
    await this.#volumes.close();
    this.#secrets?.close();
    await this.#metrics?.close();
    this.#logs.printer?.flush();
    await this.#identity.release();
    this.#unhook();
  }
}

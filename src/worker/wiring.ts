/*
 * Creates the parts of a worker, and connects them. A task passes through them in this order:
 *
 *   connection -> session -> attempts -> an executor -> outbox -> session -> connection
 *
 * The session reads the task's assignment, `attempts` has an executor run it, and the outbox keeps
 * the outcome until the session has reported it.
 *
 * The constructor is synchronous, so lifecycle.ts fills in the stored identity, the connection, the
 * secrets and the metrics server later. The parts therefore read those fields through callbacks and
 * getters, which is also how they reach a part that is created after them.
 */

import { resolve } from 'node:path';
import type { Resources } from '../model/task.ts';
import { type Clock, systemClock } from '../shared/clock.ts';
import { type Logger, toLogger, withCurrentFields } from '../shared/logger.ts';
import { type Random, systemRandom } from '../shared/random.ts';
import type { LeaderAccess } from './connection/call-leader.ts';
import type { ConnectionPort } from './connection/port.ts';
import { openConnections } from './connection/thread.ts';
import type { WorkerContext } from './context.ts';
import { createContainerExecutor, createExecutors, type ExecutorSet } from './create-executors.ts';
import { createHandlers, getDefaultSlots } from './create-handlers.ts';
import type { ContainerExecutor } from './executors/docker/executor.ts';
import type { Executor } from './executors/executor.ts';
import type { HandlerInfo } from './executors/handler/describe.ts';
import { type HandlerSet, HandlerSets } from './executors/handler/handler-sets.ts';
import { createIdentity, type WorkerIdentity } from './identity.ts';
import { KnownManagers } from './known-managers.ts';
import type { MetricsServer } from './metrics.ts';
import { OfferedHandlers } from './offered-handlers.ts';
import { describeOwnInstance, isInTemporaryInstance } from './own-instance.ts';
import { DeviceClaims } from './resources/device-claims.ts';
import { Devices } from './resources/devices.ts';
import { DirectoryLocks } from './resources/directory-locks.ts';
import type { Secrets } from './resources/secrets.ts';
import { createServiceMask } from './service-secrets.ts';
import { ExecSessions } from './services/exec-sessions.ts';
import { chooseBindAddress, findOwnAddress, PortPool } from './services/ports.ts';
import { ReplacementWait } from './services/replacements.ts';
import { type NodeSpec, WorkerSession } from './session.ts';
import { createUsageReporter, openVolumes, resolveCapacity } from './startup.ts';
import { Attempts } from './tasks/attempts.ts';
import { WorkerEmitter } from './tasks/events.ts';
import type { Executors } from './tasks/launch.ts';
import { TaskLogs } from './tasks/logs.ts';
import { TaskMeter } from './tasks/meter.ts';
import { OutputPrinter } from './tasks/output-printer.ts';
import { Outbox } from './tasks/reports.ts';
import { prepareStdout } from './tasks/stdout-relay.ts';
import type { VolumeShare } from './volumes/volume-locks.ts';
import { Volumes } from './volumes/volumes.ts';

export const MAX_SLOTS = 100_000;
/** The timeout for asking the leader how long to wait for the replacements of instances. */
const ASK_LEADER_MS = 2000;
/**
 * A renamed node has a prefix of its old id and of its key, and must stay within 128 characters.
 */
const RENAMED_ID_CHARS = 118;
const RENAMED_KEY_CHARS = 8;

/** What the parts need from lifecycle.ts. */
interface Lifecycle {
  isStarted(): boolean;
  isStopping(): boolean;
  onRegistered(): void;
  onFatal(error: Error): void;
}

export class WorkerParts implements WorkerContext {
  readonly options: WorkerContext['options'];
  readonly clock: Clock;
  readonly logger: Logger;
  readonly random: Random;
  readonly lifecycle: Lifecycle;
  /** A random text that differs for each start of the worker. */
  readonly startId: string;

  readonly devices: Devices;
  readonly claims: DeviceClaims;
  readonly volumes: Volumes;
  /** The executors for programs and handlers. */
  readonly executorSet: ExecutorSet;
  /** null if tasks may not run containers here. */
  readonly containers: ContainerExecutor | null;
  /** Resolves when the handlers are loaded and offered. */
  readonly handlerNames: Promise<readonly string[]>;
  readonly offered: OfferedHandlers;

  readonly session: WorkerSession;
  readonly attempts: Attempts;
  readonly outbox = new Outbox();
  readonly events: WorkerEmitter;
  readonly logs: TaskLogs;
  readonly meter: TaskMeter;
  readonly execSessions: ExecSessions;

  identity: WorkerIdentity;
  connection: ConnectionPort | null;
  /** Null if the worker stores no addresses of managers. */
  knownManagers: KnownManagers | null = null;
  secrets: Secrets | null = null;
  metrics: MetricsServer | null = null;
  /** Set if an agent has opened the directory for volumes after the start. Never rejects. */
  openingVolumes: Promise<void> | null = null;

  capacity: Resources;
  isPaused = false;
  /** The address at which others reach this node's instances, or null while it is unknown. */
  address: string | null;

  /** Only an embedded agent has these, because it adds and removes handlers while it runs. */
  readonly #handlerSets: HandlerSets | undefined;
  token: string | null;
  /** Whether the user has set the slots. If not, loaded handlers may add to the default. */
  #hasChosenSlots: boolean;

  constructor(options: WorkerContext['options'], lifecycle: Lifecycle) {
    const clock = options.clock ?? systemClock;
    const random = options.random ?? systemRandom;
    // The id of the node changes if another worker turns out to serve that node.
    const logger = withCurrentFields(toLogger(options.logger), () => ({ nodeId: this.nodeId }));
    this.options = options;
    this.clock = clock;
    this.logger = logger;
    this.random = random;
    this.lifecycle = lifecycle;

    this.identity = options.identity ?? createIdentity(options.nodeId, random);
    this.connection = options.connection ?? null;
    if (this.connection !== null) this.#serveRequests(this.connection);
    this.token = options.token ?? null;
    this.address = options.advertise ?? null;
    options.watchToken?.((token) => {
      this.token = token;
      this.connection?.setToken?.(token);
    });
    this.startId = createStartId(random);

    this.devices = new Devices(options.devices);
    this.claims = new DeviceClaims(this);

    this.executorSet = createExecutors(this, () => this.offered.refresh());
    this.containers = this.#createContainers();
    // The executor without handlers gets the attempts whose handler is in no set.
    if (options.embedded?.onControls)
      this.#handlerSets = new HandlerSets(createHandlers({}, clock, logger).handler);
    this.handlerNames = this.executorSet.handlers.then((info) => this.#onHandlersLoaded(info));
    // Avoid an unhandled rejection. `start()` awaits this promise later, and reports the error.
    this.handlerNames.catch(() => {});

    this.events = new WorkerEmitter(logger);
    this.logs = new TaskLogs(clock, logger, this.#createPrinter());
    this.volumes = this.#createVolumes();
    this.attempts = this.#createAttempts();
    this.meter = new TaskMeter(() => this.attempts.list(), clock);
    this.offered = new OfferedHandlers(this);
    this.execSessions = this.#createExecSessions();

    const { maxMemoryMiB } = this.executorSet;
    this.#hasChosenSlots = options.capacity?.slots !== undefined;
    this.capacity = resolveCapacity(
      { ...(maxMemoryMiB === null ? null : { memoryMiB: maxMemoryMiB }), ...options.capacity },
      getDefaultSlots(options),
    );
    this.session = this.#createSession();
  }

  get nodeId(): string {
    return this.identity.nodeId;
  }

  /** The connection must exist. The node's id can change, so do not keep the result. */
  getLeaderAccess(): LeaderAccess {
    return {
      connection: this.connection as ConnectionPort,
      nodeId: this.nodeId,
      clock: this.clock,
    };
  }

  get runsContainers(): boolean {
    if (this.containers !== null) return this.containers.available;
    return this.options.executors?.container !== undefined;
  }

  /** Tells the leader that something in the node's spec (`describeNode`) has changed. */
  readonly reregister = (): void => this.session.reregister();

  /** Like `reregister`, but waits until the cluster knows. Does nothing before the start. */
  async updateSpec(): Promise<void> {
    if (this.lifecycle.isStarted()) await this.session.updateSpec();
  }

  setSlots(slots: number): void {
    this.#hasChosenSlots = true;
    this.capacity = { ...this.capacity, slots };
    this.offered.onSlotsChanged();
  }

  /** Opens the connections to the managers, under the current identity. */
  connect(): void {
    const { managers, embedded } = this.options;
    const { nodeId, keysFile } = this.identity;
    const credentials = { token: this.token, nodeId, file: keysFile };
    const open: typeof openConnections = embedded?.connect ?? openConnections;
    this.connection = open(managers, credentials, (error) => this.lifecycle.onFatal(error));
    this.connection.onWarning?.((text) => this.logger.log('warn', text));
    this.#serveRequests(this.connection);
    this.#searchKnownManagers();
  }

  #searchKnownManagers(): void {
    const { options, clock, logger } = this;
    const file = this.identity.managersFile;
    // An agent supplies the identity of its worker, and that worker has its manager beside it.
    const belongsToAgent = options.identity !== undefined;
    if (file === undefined || belongsToAgent) return;

    this.knownManagers?.stopSearch();
    const given = options.managers;
    this.knownManagers = new KnownManagers({ file, given, token: this.token, clock, logger });
    this.connection?.onManagers?.((addresses) => this.knownManagers?.update(addresses));
    void this.knownManagers.search((address) => this.connection?.addManagers([address]));
  }

  /** Only a worker that can run the instances of services needs an address. Never rejects. */
  async refreshAddress(): Promise<void> {
    const hasRealExecutors = this.options.executors === undefined;
    const runsInstances = this.executorSet.executors.exec !== undefined || this.containers !== null;
    if (hasRealExecutors && runsInstances) await this.#findAddress().catch(() => {});
  }

  closeExecutors(): Promise<unknown> {
    return Promise.all([this.executorSet.close(), this.#handlerSets?.close()]);
  }

  #createContainers(): ContainerExecutor | null {
    const parts = this;
    return createContainerExecutor(this, {
      worker: {
        get key() {
          return parts.identity.key;
        },
        get hostsDir() {
          const { logsDir } = parts.identity;
          return logsDir && resolve(logsDir, '../hosts');
        },
        get isStored() {
          return parts.identity.logsDir !== null;
        },
        start: createStartId(this.random),
        get nodeId() {
          return parts.nodeId;
        },
        get cluster() {
          return parts.session.cluster;
        },
      },
      isNeeded: (epoch) => this.attempts.has(epoch) || this.outbox.hasOutcome(epoch),
      onAdopted: (attempt) => this.attempts.start(attempt.assignment, attempt),
    });
  }

  #createPrinter(): OutputPrinter | null {
    const { options, clock, logger } = this;
    if (options.printTaskOutput !== true) return null;
    return new OutputPrinter(process.stdout, () => this.nodeId, clock, logger, prepareStdout());
  }

  #createVolumes(): Volumes {
    return new Volumes({
      isShared: this.options.embedded?.sharesVolumes !== undefined,
      execUser: this.executorSet.execUser,
      removeAsEngine: (path) => this.containers?.removeVolumeData(path),
      clock: this.clock,
      logger: this.logger,
      onChange: this.reregister,
    });
  }

  #createAttempts(): Attempts {
    const { options } = this;
    const executors: Executors = {
      ...this.executorSet.executors,
      ...(this.containers && { container: this.containers }),
      ...(this.#handlerSets && { handler: this.#handlerSets }),
    };

    return new Attempts({
      volumes: this.volumes,
      executors,
      events: this.events,
      outbox: this.outbox,
      logs: this.logs,
      clock: this.clock,
      logger: this.logger,
      devices: this.devices,
      secrets: () => this.secrets,
      serviceMask: createServiceMask(),
      replacements: new ReplacementWait(this.clock, () =>
        this.session.getReplacementWait(ASK_LEADER_MS),
      ),
      resultSource: () => this.getLeaderAccess(),
      onDevicesChanged: this.reregister,
      getSlots: options.prefetch === false ? undefined : () => this.capacity.slots,
      instanceHost: {
        ports: new PortPool(this.random, options.portRange),
        directories: new DirectoryLocks(),
        instances: new Set(),
        getBindAddress: (address, port) => chooseBindAddress(port, address, options),
        getAddress: () => this.#findAddress(),
        clock: this.clock,
      },
    });
  }

  #createExecSessions(): ExecSessions {
    return new ExecSessions({
      isAllowed: this.options.allowServiceExec === true,
      findTarget: (epoch) => this.attempts.findExecTarget(epoch),
      nodeId: () => this.nodeId,
      clock: this.clock,
    });
  }

  #createSession(): WorkerSession {
    // The session runs only after lifecycle.ts has opened the connection.
    return new WorkerSession(this as this & { connection: ConnectionPort }, {
      usage: createUsageReporter(this, this.containers, () => this.identity, this.meter),
      getSpec: () => describeNode(this),
      onHosts: (...update) => this.containers?.networks.setHosts(...update),
      expectsNewToken: this.options.watchToken !== undefined,
      noteShutdown: (incarnation) => this.identity.noteShutdown?.(incarnation),
      onNodeConflict: (reason) => this.#renameNode(reason),
      onRegistered: ({ cluster, managers }) => {
        this.knownManagers?.stopSearch();
        this.knownManagers?.save(cluster, managers);
        this.lifecycle.onRegistered();
        // The machine may have had no network when the worker started, or its address may have
        // changed since then.
        void this.refreshAddress();
      },
      onFatal: (error) => this.lifecycle.onFatal(error),
    });
  }

  #onHandlersLoaded(info: HandlerInfo): readonly string[] {
    if (info.extraSlots && !this.#hasChosenSlots) {
      const slots = Math.min(MAX_SLOTS, this.capacity.slots + info.extraSlots);
      this.capacity = { ...this.capacity, slots };
    }

    this.offered.setLoaded(info, this.#handlerSets);
    if (this.#handlerSets !== undefined) this.#offerControls(this.#handlerSets, info);
    return info.names;
  }

  /** Lets an embedded agent change the handlers and volumes of its running worker. */
  #offerControls(sets: HandlerSets, info: HandlerInfo): void {
    const { executors, close } = this.executorSet;
    const first: HandlerSet = {
      executor: executors.handler as Executor,
      info,
      running: new Map(),
      close,
    };
    sets.add(first);

    this.options.embedded?.onControls?.({
      addHandlers: (options) => this.offered.add(sets, options),
      removeHandlers: (options) => this.offered.remove(sets, first, options),
      shareVolumes: (path, isGiven, share) => this.#shareVolumes(path, isGiven, share),
    });
  }

  /** Applies this worker's share of the volumes, and opens their directory if it is not open. */
  async #shareVolumes(path: string, isGiven: boolean, share: VolumeShare): Promise<void> {
    await this.volumes.setShare(path, share, {
      register: () => this.updateSpec(),
      listUsed: () => this.attempts.listVolumes(),
    });
    const hasDirectory = this.volumes.declared !== null;
    if (this.lifecycle.isStopping() || hasDirectory) return;

    const opening = openVolumes(this, path, { isGiven, mustWork: true });
    // If the worker stops in the meantime, it must wait for this before it can release the
    // volumes directory.
    this.openingVolumes = opening.catch(() => {});
    await opening;
    if (this.volumes.declared !== null) this.session.reregister();
  }

  /**
   * Finds this node's address, and registers again if the address has changed. Rejects if no
   * address can be found.
   */
  async #findAddress(): Promise<string> {
    // The name of a manager that has been replaced may no longer resolve.
    const managers = [...this.options.managers, ...(this.knownManagers?.addresses ?? [])];
    const address = this.options.advertise ?? (await findOwnAddress(managers));
    const hasChanged = address !== this.address;
    this.address = address;
    if (hasChanged) this.session.reregister();
    return address;
  }

  #serveRequests(connection: ConnectionPort): void {
    connection.onLog?.((request) => this.logs.read(request));
    connection.onExec?.((request) => this.execSessions.handle(request));
  }

  /** Switches to a unique node id, because another worker already serves the node with this id. */
  #renameNode(reason: string): void {
    const { options } = this;
    const { nodeId, key } = this.identity;
    const newId = `${options.nodeId.slice(0, RENAMED_ID_CHARS)}-${key.slice(0, RENAMED_KEY_CHARS)}`;
    // The node was renamed before. The session sees the unchanged id, and stops the worker.
    if (nodeId === newId) return;
    this.identity.rename(newId);

    // Reconnect to get a new certificate, because the current one names the previous node.
    const usesTls = options.managers.some((address) => address.startsWith('https:'));
    if (options.connection === undefined && usesTls) {
      void this.connection?.close();
      this.connect();
    }

    const message = `node ${nodeId} is served by another worker: this one serves ${newId}`;
    this.logger.log('warn', message, { reason });
  }
}

/** Eight hexadecimal digits that distinguish this start of the worker from its other starts. */
const createStartId = (random: Random): string => random.uint32().toString(16).padStart(8, '0');

/**
 * The *spec* of a node is what its worker declares when it registers: what the node can run, and
 * which resources it has. Whenever one of these facts changes, the worker registers again.
 */
function describeNode(node: WorkerParts): NodeSpec {
  const { options, identity, containers, metrics, address } = node;
  // Each start is a new incarnation, so the cluster knows that the attempts of the previous
  // incarnation are gone.
  const incarnation = [identity.key, node.startId, identity.bootId].filter(Boolean).join('.');
  // A worker inside the temporary instance of a restore would see a half-loaded database.
  const takesNoTasks = node.isPaused || isInTemporaryInstance();

  return {
    labels: options.labels ?? {},
    capabilities: {
      programs: node.executorSet.executors.exec !== undefined,
      containers: node.runsContainers,
      ...(containers?.networks.hasFirewall === false && { firewall: false }),
      ...node.offered.capabilities,
    },
    capacity: node.capacity,
    devices: node.devices.allocatable,
    secrets: node.secrets?.names ?? [],
    ...describeVolumes(node.volumes),
    ...containers?.problems,
    limits: node.executorSet.limits,
    incarnation,
    ...(identity.stoppedIncarnation && { stoppedIncarnation: identity.stoppedIncarnation }),
    ...describeOwnInstance(),
    agent: options.isAgent === true,
    ...(metrics && { metrics: metrics.advertisedAddress }),
    ...(address !== null && { address }),
    ...(containers && { bindAddress: options.bindAddress ?? null }),
    ...(takesNoTasks && { paused: true }),
  };
}

const describeVolumes = (volumes: Volumes) => ({
  ...(volumes.declared && {
    volumes: volumes.declared,
    volumeLeftovers: volumes.removals.list(),
  }),
  ...(volumes.setAsideCopies.length > 0 && {
    setAsideCopies: [...volumes.setAsideCopies],
  }),
});

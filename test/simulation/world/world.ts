import type { Configuration } from '../../../raft/entry.ts';
import { plus, type ServerId } from '../../../raft/ids.ts';
import { UNKNOWN_CLUSTER } from '../../../raft/membership.ts';
import { QuorateClient } from '../../../src/client/index.ts';
import { PAYLOAD_RANGE } from '../../../src/cluster/codec/records.ts';
import { closePack } from '../../../src/cluster/state/tasks/finished.ts';
import { createHandlers } from '../../../src/manager/api/handlers/handlers.ts';
import { checkWorkerCluster } from '../../../src/manager/api/handlers/nodes/check-cluster.ts';
import { getClusterRef } from '../../../src/manager/api/handlers/read-consistency.ts';
import { WorkerGateway } from '../../../src/manager/api/workers/gateway.ts';
import { createGatewaySource } from '../../../src/manager/api/workers/relay.ts';
import { WorkerRequests } from '../../../src/manager/api/workers/requests.ts';
import { beginTimeline } from '../../../src/manager/bootstrap/timeline.ts';
import { Members } from '../../../src/manager/membership/known-managers.ts';
import { KnownVersions } from '../../../src/manager/membership/versions.ts';
import { BootCounters } from '../../../src/manager/peers/copied-disks.ts';
import { Replica } from '../../../src/manager/replica/replica.ts';
import type { ManagerConfig } from '../../../src/manager/shared/config.ts';
import { LimitedLog } from '../../../src/manager/shared/log-limit.ts';
import type { Caller } from '../../../src/manager/shared/roles.ts';
import { TooOldError } from '../../../src/manager/shared/too-old-error.ts';
import { getNewestVersion } from '../../../src/model/versions.ts';
import { QuorateError } from '../../../src/protocol/errors.ts';
import type { Clock } from '../../../src/shared/clock.ts';
import type { Logger } from '../../../src/shared/logger.ts';
import type { ConnectionPort } from '../../../src/worker/connection/port.ts';
import { type Storage, StorageError } from '../../../storage/storage.ts';
import { configOf, type Founded, founded } from '../../support/manager/bootstrapped.ts';
import { SimDisk } from '../../support/simulated/disk.ts';
import { fail, SimFailure, toFailure } from '../../support/simulated/failure.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import { type Process, Scheduler } from '../../support/simulated/scheduler.ts';
import { ExclusiveChecker } from '../checkers/exclusive.ts';
import { LeadershipChecker } from '../checkers/leadership.ts';
import { Oracle } from '../checkers/oracle.ts';
import { watchPasses } from '../checkers/placement.ts';
import { RaftChecker } from '../checkers/raft.ts';
import { RunChecker } from '../checkers/runs.ts';
import { checkDisk, checkState, DigestChecker } from '../checkers/states.ts';
import { readEvents } from '../cluster/event-reader.ts';
import type { Plan } from '../profiles.ts';
import { newStats } from '../stats.ts';
import { Workload } from '../workload.ts';
import type { Planted, SimManager } from './box.ts';
import { NEXT_BUILD, THIS_BUILD, withoutNewFields } from './builds.ts';
import { type CallHooks, type ServerTable, SimCallPort } from './calls.ts';
import { SideFiles } from './identity-files.ts';
import { Network, NO_FAULTS } from './network.ts';
import { joinCluster } from './new-disks.ts';
import { checkedHandlers, simDial, simLines } from './sockets.ts';
import {
  checkSender,
  type Identity,
  SimTransport,
  StalePeers,
  type TransportTable,
} from './transport.ts';
import { SimWorker } from './workers.ts';
import { DiskRecord, TappedStorage } from './write-recorder.ts';

/** A manager's whole state is compared with the oracle's once every N of its events. */
const DIGEST_EVERY = 401;
/** After this many rejections the operator notices the restart loop, and ends it. */
const MAX_REJECTIONS = 3;
const WORKER_COMES_MS = 5000;
/** How long a disk must be silent before a new one may replace it. */
const REPLACE_AFTER_MS = 2000;

/**
 * One cluster under one seed: managers, workers and clients on one queue of events, and the
 * checkers that watch them.
 */
export class World {
  readonly plan: Plan;
  readonly scheduler = new Scheduler();
  readonly network: Network;
  readonly oracle = new Oracle();
  readonly raft: RaftChecker;
  readonly leadership: LeadershipChecker = new LeadershipChecker(this);
  readonly runs = new RunChecker();
  readonly digests = new DigestChecker();
  readonly managers: SimManager[] = [];
  readonly workers: SimWorker[] = [];
  readonly clients: Workload[] = [];
  readonly zones: readonly string[];
  readonly stats = newStats();
  /** The number of refused requests, by error code. */
  readonly refusals: Record<string, number> = {};
  readonly log: string[] = [];
  readonly verbose: boolean;
  readonly exclusive = new ExclusiveChecker();
  readonly planted: Planted;
  readonly addresses: readonly string[];
  readonly callHooks: CallHooks;
  /** The time at which the last fault ended, or null while faults continue. */
  healthySinceMs: number | null = null;
  /** A manager that is being removed. Meanwhile no disk is lost. */
  leaving: SimManager | null = null;
  /**
   * The remaining manager after the majority was lost. The cluster will be recovered from its disk.
   */
  survivor: SimManager | null = null;
  /** Stale copies of disks, running alongside the real managers. */
  readonly copies: SimManager[] = [];
  /** The number of operator calls in flight. */
  operatorCalls = 0;
  /**
   * The address of a leader that has just been cut off from the others, but not from the clients.
   */
  suspect: string | null = null;
  readonly random: SimRandom;
  readonly #founded: Founded;
  readonly #servers: ServerTable = new Map();
  readonly #transports: TransportTable = new Map();
  readonly #boxes = new Map<Process, SimManager>();
  /** Processes that are exiting. */
  readonly #ending = new WeakSet<Process>();
  #starts = 0;
  /** Null until the cluster is founded. There must never be a second id. */
  #clusterId: string | null;
  /** The cluster has reached three voters, so it accepts work. */
  isOpen: boolean;
  #wallStartMs = 1_700_000_000_000;
  hadWeekend = false;
  /** How many upserts with `catchUp: 'all'` and `overlap: 'allow'` have not been confirmed. */
  parallelCatchUpsUnderWay = 0;

  constructor(
    plan: Plan,
    random: SimRandom,
    options: { readonly verbose?: boolean; readonly planted?: Planted } = {},
  ) {
    this.plan = plan;
    this.random = random;
    this.verbose = options.verbose ?? false;
    this.planted = options.planted ?? {};

    this.network = new Network(this.scheduler, random.fork('network'));
    this.network.faults = this.calm;
    this.network.reportsDeaths = new SimRandom(plan.seed, 'deaths').chance(0.6);

    this.#clusterId = plan.founds ? null : 'sim';
    this.isOpen = !plan.founds;
    this.raft = new RaftChecker(plan.founds ? 1 : plan.managers);
    this.raft.onCommit = (mark) => {
      this.oracle.commit(mark.entry);
      this.isOpen ||= this.raft.voters >= 3;
      if (!this.isOpen && this.oracle.state.tasks.size > 0)
        fail(
          'founding',
          `a task is accepted while only ${this.raft.voters} of three managers vote`,
        );
    };

    this.zones = ['a', 'b', 'c'].slice(0, Math.min(3, plan.workers));
    this.callHooks = {
      unexpected: (endpoint, route, error) =>
        this.scheduler.breakWith(
          new SimFailure(
            'handlers',
            `${endpoint} threw at ${route}: ${error instanceof Error ? error.stack : String(error)}`,
            { cause: error },
          ),
        ),
      broken: (failure) => {
        this.scheduler.breakWith(failure);
        return failure;
      },
      refused: (_endpoint, _route, code) => {
        this.refusals[code] = (this.refusals[code] ?? 0) + 1;
      },
      answered: (_endpoint, route, response) => this.planted.answer?.(route, response) ?? response,
    };

    this.#founded = founded(plan.managers, {
      api: (id) => `http://m${id}:7200`,
    });
    this.addresses = this.#founded.managers.map(({ api }) => api);
    for (const { id } of this.#founded.managers) this.#addManager(id);
    for (let number = 1; number <= plan.workers; number++) {
      this.workers.push(
        new SimWorker(
          this,
          `w${number}`,
          this.zones[(number - 1) % this.zones.length] as string,
          random.fork(`w${number}`),
        ),
      );
    }

    for (let number = 1; number <= plan.clients; number++) {
      const process = this.newProcess(`c${number}`);
      const port = this.callPort(process, process.name);
      const client = new QuorateClient({
        managers: number % 2 === 0 ? [random.pick(this.addresses)] : this.addresses,
        transport: port,
        clock: process.clock,
        random: random.fork(process.name),
        requestTimeout: plan.clientTimeoutMs,
        tryTimeout: plan.clientTimeoutMs / 2,
      });
      this.clients.push(
        new Workload(
          this,
          process.name,
          process,
          client,
          port,
          random.fork(`load ${process.name}`),
        ),
      );
    }

    this.scheduler.afterEvent = (owner) => this.#afterEvent(owner);
  }

  /** The network's fault rates between bursts. */
  get calm(): Network['faults'] {
    const { unordered, profile } = this.plan;
    // Snapshots rarely coincide with a burst: without this, 2,000 short seeds damaged none.
    const damage = profile.name === 'quiet' ? 0 : 0.1;
    return unordered
      ? { ...NO_FAULTS, damage, reorder: 0.05, duplicate: 0.02 }
      : { ...NO_FAULTS, damage };
  }

  newProcess(name: string): Process {
    const { clockDrift } = this.plan;
    return this.scheduler.newProcess(name, {
      clockRate: (name === this.plan.hurried ? 2 : 1) + this.random.real(-clockDrift, clockDrift),
      clockStartMs: this.random.between(1, 1_000_000),
      wallStartMs: this.#wallStartMs + this.random.between(-900, 900),
    });
  }

  /**
   * Advances the date by a weekend, while all managers are down. A schedule that catches up on all its
   * runs in parallel would then submit 200,000 tasks, and the checkers would need hours for them. So
   * a weekend is left out if such a schedule exists or is being saved, and none is saved afterwards.
   */
  weekend(): void {
    if (this.parallelCatchUpsUnderWay > 0) return;
    for (const { catchUp, overlap } of this.oracle.state.schedules.values())
      if (catchUp === 'all' && overlap === 'allow') return;

    this.hadWeekend = true;
    this.note('it is 60 hours later');
    this.#wallStartMs += 60 * 3_600_000;
  }

  callPort(process: Process, endpoint: string): SimCallPort {
    return new SimCallPort(this.network, process, endpoint, this.#servers, this.callHooks);
  }

  /** One worker's lines to the managers. */
  lines(
    process: Process,
    endpoint: string,
    random: SimRandom,
    getCaller?: () => Caller | null,
  ): ConnectionPort {
    return simLines(
      this.addresses,
      simDial(this.network, process, endpoint, this.#servers, getCaller),
      process.clock,
      random,
    );
  }

  note(text: string): void {
    this.scheduler.note(text);
    const line = `${(this.scheduler.nowMs / 1000).toFixed(3).padStart(9)} s  ${text}`;
    this.log.push(line);
    if (this.log.length > 400) this.log.shift();
    if (this.verbose) process.stderr.write(`${line}\n`);
  }

  logger(process: Process): Logger {
    const make = (fields: Record<string, unknown>): Logger => ({
      log: (level, message, more) => {
        if (level === 'debug' || !process.alive) return;
        const rest = JSON.stringify({ ...fields, ...more });
        this.note(
          `${process.name} ${level}: ${message}${rest === '{}' ? '' : ` ${rest.slice(0, 300)}`}`,
        );
      },
      child: (more) => make({ ...fields, ...more }),
    });
    return make({});
  }

  get leader(): SimManager | null {
    let best: SimManager | null = null;
    let term = 0;
    for (const box of this.managers) {
      if (box.replica === null || box.process?.alive !== true || !box.replica.isLeader) continue;
      const status = box.replica.status();
      if (status.term > term) {
        best = box;
        ({ term } = status);
      }
    }
    return best;
  }

  // --- managers ---

  #addManager(id: ServerId): void {
    const { timing, logRetentionBytes, maxFinishedTasks, maxPendingCommands } = this.plan;
    const limits = { retryWindowMs: 3000, logRetentionBytes, maxFinishedTasks, maxPendingCommands };
    const config = {
      ...configOf(this.#founded, id, { clusterId: 'sim', timing, limits }),
      replaceAfterMs: REPLACE_AFTER_MS,
    };
    const bootstrap = this.plan.founds ? null : this.#founded.bootstrap;
    const box = this.#newBox(`m${id}`, config, new SideFiles(bootstrap?.book ?? ''), bootstrap);
    this.managers.push(box);
  }

  /** Called when an empty disk has joined a cluster. */
  belongs(box: SimManager, clusterId: string): void {
    if (this.#clusterId === null) this.stats.foundings++;
    this.#clusterId ??= clusterId;
    if (clusterId !== this.#clusterId)
      fail(
        'founding',
        `${box.endpoint} belongs to cluster ${clusterId}, but cluster ${this.#clusterId} already exists`,
      );
  }

  /** Replaces a lost disk with an empty one. Its manager must join the cluster by itself. */
  newDisk(old: SimManager): SimManager {
    this.crashManager(old);
    old.fate = 'gone';
    const box = this.#newBox(old.endpoint, old.config, new SideFiles(''), null);
    this.managers[this.managers.indexOf(old)] = box;
    this.stats.newDisks++;
    this.note(`${box.endpoint} has a new disk`);
    return box;
  }

  /**
   * Starts a stale copy of a disk, which the managers must refuse. Copies started with the same
   * `places` can reach each other.
   */
  startCopy(
    original: SimManager,
    disk: unknown,
    beside: SideFiles,
    places = this.oldPlaces(),
  ): void {
    const endpoint = `${original.endpoint}-old-${this.copies.length}`;
    const box = this.#newBox(
      endpoint,
      { ...original.config, at: { api: `http://${endpoint}:7200`, peer: `${endpoint}:7100` } },
      beside.copy(),
      original.bootstrap,
    );
    box.disk.restore(disk);
    box.fate = 'stale';
    box.reaches = places;

    this.copies.push(box);
    this.stats.oldCopies++;
    this.note(`${endpoint} is a copy of ${original.endpoint} as of start ${beside.start.number}`);
    this.startManager(box);
    this.#expectWorker(box);
  }

  /**
   * Managers of an old timeline may not reach any manager of the new one. They then learn of it
   * from the first worker that connects.
   */
  #expectWorker(box: SimManager): void {
    this.scheduler.at(WORKER_COMES_MS, null, 'a worker comes', () => {
      const { process, replica, fate } = box;
      if (fate !== 'stale') return;
      const now = this.leader?.replica ?? null;
      if (now !== null && process !== null && replica !== null)
        try {
          checkWorkerCluster(
            { replica, retire: (code, text) => this.#stopForGood(box, process, code, text) },
            getClusterRef(now),
          );
        } catch (error) {
          if (!(error instanceof QuorateError)) throw error;
        }
      this.#expectWorker(box);
    });
  }

  oldPlaces(): StalePeers {
    return new StalePeers(this.#transports);
  }

  /**
   * Simulates `quorate recover` on this disk. Resolves once the recovery is durable. Never settles
   * if it is interrupted.
   */
  async recover(box: SimManager): Promise<void> {
    const process = this.newProcess(`${box.endpoint} recover`);
    box.process = process;
    const random = this.random.fork(`${process.name} ${++box.boot}`);

    const storage = await this.#openDisk(box, `${process.name}-${box.boot}`, UNKNOWN_CLUSTER);
    const { timeline, known } = await beginTimeline(storage, random);
    await storage.close();
    box.beside.known = known;

    process.end();
    box.process = null;
    this.stats.recoveries++;
    this.note(
      `timeline ${timeline.number} begins on the disk of ${box.endpoint}, at entry ${known.index}`,
    );
  }

  #newBox(
    endpoint: string,
    config: ManagerConfig,
    beside: SideFiles,
    bootstrap: Configuration | null,
  ): SimManager {
    const first = this.newProcess(endpoint);
    first.end();

    const random = this.random.fork(`disk ${endpoint}`);
    // The disk outlives processes, so its completions go to the process that is currently running.
    const clock: Clock = {
      nowMs: () => (box.process as Process).clock.nowMs(),
      wallMs: () => (box.process as Process).clock.wallMs(),
      after: (ms, call) => (box.process as Process).clock.after(ms, call),
      soon: (call) => (box.process as Process).clock.soon(call),
    };
    const disk = new SimDisk({
      clock,
      random,
      writeMs: (bytes) =>
        0.3 +
        random.exponential(0.7) +
        bytes / 200_000 +
        box.syncMs +
        Math.max(0, box.stalledUntilMs - this.scheduler.nowMs),
    });

    const build =
      this.plan.profile.name === 'upgrades' &&
      new SimRandom(this.plan.seed, `build of ${endpoint}`).chance(0.7)
        ? NEXT_BUILD
        : (this.plan.build ?? THIS_BUILD);
    const box: SimManager = {
      endpoint,
      build,
      running: THIS_BUILD,
      config,
      server: { process: first, endpoint, handlers: null, lines: null },
      disk,
      record: new DiskRecord(),
      beside,
      bootstrap,
      fate: 'fine',
      boot: 0,
      rejections: 0,
      process: null,
      replica: null,
      stopping: false,
      room: null,
      stalledUntilMs: 0,
      syncMs: 0,
      reaches: this.#transports,
      events: 0,
    };
    this.#servers.set(config.at.api, box.server);
    return box;
  }

  startManager(box: SimManager): void {
    if (box.process !== null || box.fate === 'out' || box.fate === 'gone') return;

    const process = this.newProcess(box.endpoint);
    box.process = process;
    box.server.process = process;
    box.server.handlers = null;
    box.server.lines = null;
    box.boot++;
    if (box.boot > 1) this.stats.restarts++;
    box.disk.setFull(false);
    this.#boxes.set(process, box);
    this.note(`${box.endpoint} starts (boot ${box.boot})`);

    process.at(0, 'boot', () => {
      this.#boot(box, process).catch((error: unknown) => {
        if (!process.alive) return;
        if (
          error instanceof TooOldError ||
          (error instanceof StorageError && error.code === 'storageWriteFailed')
        )
          return this.#fatal(box, process, error);
        this.scheduler.breakWith(toFailure(error, 'start', `${box.endpoint} failed to start`));
      });
    });
  }

  async #boot(box: SimManager, process: Process): Promise<void> {
    const random = this.random.fork(`${box.endpoint} ${box.boot}`);
    const incarnation = `${box.endpoint}-${box.boot}`;
    const logger = this.logger(process);
    const bootstrap = box.bootstrap ?? (await joinCluster(this, box, process, random, logger));
    const { beside, config } = box;
    box.running = box.build;
    const id = config.serverId;

    const storage = await this.#openDisk(box, incarnation, bootstrap);
    // A join that is interrupted before this point is repeated.
    box.bootstrap = bootstrap;
    const isStale = box.fate === 'stale';
    const members = new Members(
      beside.known,
      (known) => {
        beside.known = known;
      },
      undefined,
      new KnownVersions(box.running),
    );

    // Some starts fail before they meet a peer, for example because a port is taken.
    const failedStarts =
      this.plan.profile.name === 'disks' ? random.pick([0, 0, 0, 0, 1, 5, 200]) : 0;
    for (let count = 0; count <= failedStarts; count++)
      beside.recordStart(id, `s${++this.#starts}`);

    const { start } = beside;
    const identity: Identity = {
      clusterId: config.clusterId,
      self: id,
      start,
      members,
      boots: new BootCounters(beside),
      log: new LimitedLog(logger, process.clock),
      onRetired: (code, text) => this.#stopForGood(box, process, code, text),
      card: () => ({
        clusterId: config.clusterId,
        serverId: id,
        name: config.name,
        start,
        maxVersion: getNewestVersion(members.versions.own),
        addresses: config.at,
        book: members.known,
      }),
    };
    const transport = new SimTransport(this.network, process, box.endpoint, identity, box.reaches, {
      letIn: (by) => {
        if (isStale && !this.copies.some(({ endpoint }) => endpoint === by))
          fail('identity', `${by} admitted ${box.endpoint}, whose disk is an old copy`);
      },
      sent: (message) => {
        checkSender(message, id);
        if (!isStale) this.raft.sent(message);
      },
      snapshotSent: () => {
        this.stats.snapshotsSent++;
      },
      snapshotTaken: () => {
        this.stats.snapshotsInstalled++;
      },
      snapshotResumed: () => {
        this.stats.snapshotsResumed++;
      },
      onTheWire: this.planted.message ?? ((message) => message),
    });

    const replica = new Replica({
      config,
      storage,
      transport,
      members,
      clock: process.clock,
      random,
      logger,
      raft: {
        maxTailBytes: this.plan.tailBytes,
        spareTailBytes: Math.ceil(this.plan.tailBytes / 8),
        maxAppendBytes: 16_000,
        maxInflightCount: 8,
      },
      disk: () => box.room,
      onFatal: (error) => this.#fatal(box, process, error),
    });
    if (!isStale && !box.disk.hasRottenPayload) await checkDisk(this, box, storage);
    await replica.start();
    box.replica = replica;

    // For a stale copy, only the handshake with the other managers is tested.
    if (isStale) return;

    this.#serve(box, process, replica, config, random, logger);
  }

  /** Lets a started manager accept calls and the connections of workers. */
  #serve(
    box: SimManager,
    process: Process,
    replica: Replica,
    config: ManagerConfig,
    random: SimRandom,
    logger: Logger,
  ): void {
    const call = this.callPort(process, box.endpoint);
    const workerRequests = new WorkerRequests(process.clock);
    const handlers = createHandlers({
      replica,
      config,
      call,
      workerRequests,
      clock: process.clock,
      random,
      logger,
      version: 'sim',
    });

    const own =
      this.plan.profile.name === 'upgrades' && box.running === THIS_BUILD
        ? withoutNewFields(handlers)
        : handlers;
    box.server.handlers = this.planted.handlers?.(own, box) ?? own;
    box.server.lines = new WorkerGateway({
      handlers: checkedHandlers(box.server.handlers, box.endpoint, this.callHooks),
      ...createGatewaySource(replica, call),
      workerRequests,
      limits: config.limits,
      clock: process.clock,
      logger,
    });
  }

  /**
   * Opens the disk with the storage engine. Attaches the checkers unless the disk is a stale copy.
   */
  async #openDisk(
    box: SimManager,
    incarnation: string,
    bootstrap: Configuration,
  ): Promise<Storage> {
    const { clusterId, serverId: id } = box.config;
    // An earlier start may have served without noticing the damage, and has acknowledged more since.
    if (box.disk.hasRottenPayload) box.record.damage();
    const opened = await box.disk.open({
      clusterId,
      serverId: id,
      bootstrap,
      maxTailBytes: this.plan.tailBytes,
      deferrable: PAYLOAD_RANGE,
      randomIncarnation: () => incarnation,
    });
    const inner = this.planted.storage?.(opened, box, this) ?? opened;
    if (box.fate === 'stale') return inner;

    if (box.record.durable === null) this.raft.member(id, box.record);
    if (box.record.damaged) {
      const { base, lastIndex } = inner.recovered;
      const entries = await inner.readEntries(
        plus(base.index, 1),
        plus(lastIndex, 1),
        Number.MAX_SAFE_INTEGER,
      );
      if (box.record.openedDamaged(inner.recovered, entries, box.endpoint)) this.stats.repairs++;
    } else box.record.opened(inner.recovered, this.planted.lenientDisk ?? false, box.endpoint);

    this.raft.booted(id, box.boot);
    return new TappedStorage(inner, box.record, {
      issued: (batch) => this.raft.issued(id, batch),
      durable: () => {},
    });
  }

  /**
   * Ends a manager that its peers have rejected, and restarts it. The rejection is not stored, as
   * after a failed write, so the peers must detect the disk again.
   */
  #stopForGood(box: SimManager, process: Process, code: string, text: string): void {
    if (!process.alive || (box.fate !== 'fine' && box.fate !== 'stale')) return;
    this.note(`${box.endpoint} is out (${code}): ${text}`);
    if (code === 'versionTooOld') {
      this.#upgrade(box, process);
      return;
    }

    if (box.fate === 'fine' && code.startsWith('disk'))
      fail('identity', `${box.endpoint} was rejected although its disk is the original: ${text}`);
    if (this.#ending.has(process)) return;
    if (++box.rejections === MAX_REJECTIONS) box.fate = 'out';
    this.#exit(box, process, 500);
  }

  /**
   * Ends a process after its current microtasks, and restarts it whatever the reason was, as Docker
   * and Kubernetes do.
   */
  #exit(box: SimManager, process: Process, maxDelayMs: number): void {
    this.#ending.add(process);
    process.at(0, 'exit', () => {
      this.crashManager(box);
      this.scheduler.at(this.random.real(100, maxDelayMs) / this.plan.haste, null, 'restart', () =>
        this.startManager(box),
      );
    });
  }

  /** Acts as the operator who starts a newer build after this one was refused as too old. */
  #upgrade(box: SimManager, process: Process): void {
    const { number } = this.oracle.state.version;
    const newest = getNewestVersion(box.running);
    if (newest >= number)
      fail(
        'cluster version',
        `${box.endpoint} was refused as too old: it supports version ${newest}, and the cluster version is ${number}`,
      );

    if (this.#ending.has(process)) return;
    box.build = NEXT_BUILD;
    this.stats.tooOld++;
    this.#exit(box, process, 2000);
  }

  /**
   * Handles a manager that stopped itself. This is correct after a failed write or with a damaged
   * payload, and a failure otherwise.
   */
  #fatal(box: SimManager, process: Process, error: Error): void {
    if (!process.alive) return;
    this.note(`${box.endpoint} stops itself: ${error.message}`);
    if (error instanceof TooOldError) {
      this.#upgrade(box, process);
      return;
    }

    const cause = error instanceof StorageError ? error : error.cause;
    if (error instanceof SimFailure) {
      this.scheduler.breakWith(error);
      return;
    }
    const code = cause instanceof StorageError ? cause.code : null;
    const hasFoundRot = code === 'storageDamaged' && box.disk.hasRottenPayload;
    if (hasFoundRot) this.stats.lateDamages++;
    else if (code !== 'storageWriteFailed') {
      this.scheduler.breakWith(
        new SimFailure('fatal', `${box.endpoint} stopped itself: ${error.stack}`, { cause: error }),
      );
      return;
    }

    this.stats.fatals++;
    this.#exit(box, process, 5000);
  }

  crashManager(box: SimManager): void {
    const { process } = box;
    if (process === null) return;

    this.note(`${box.endpoint} crashes${box.replica?.isLeader === true ? ' (leading)' : ''}`);
    this.stats.crashes++;
    this.leadership.excuse();
    box.disk.crash();
    this.#endProcess(box, process);
  }

  /** Stops a manager gracefully, as SIGTERM does. */
  stopManager(box: SimManager, then: () => void): void {
    const { process, replica } = box;
    if (process === null || replica === null || process.paused) return;

    this.note(`${box.endpoint} is stopped`);
    this.stats.cleanStops++;
    this.leadership.excuse();
    box.stopping = true;

    process.at(0, 'SIGTERM', () => {
      replica.stop().then(
        () => {
          if (!process.alive) return;
          box.disk.crash();
          this.#endProcess(box, process);
          then();
        },
        (error: unknown) =>
          this.scheduler.breakWith(
            new SimFailure(
              'stop',
              `${box.endpoint} did not stop cleanly: ${error instanceof Error ? error.stack : String(error)}`,
            ),
          ),
      );
    });
  }

  #endProcess(box: SimManager, process: Process): void {
    process.end();
    this.#boxes.delete(process);
    box.process = null;
    box.replica = null;
    box.stopping = false;
    box.server.handlers = null;
    box.server.lines = null;
  }

  // --- checks ---

  #afterEvent(owner: Process | null): void {
    if (owner === null) return;
    const box = this.#boxes.get(owner);
    if (box === undefined || box.replica === null || !owner.alive || box.fate !== 'fine') return;

    limitPack(box.config.serverId, box.replica);
    this.observe(box, box.replica);
    this.digests.observe(this, box, box.replica);
    const placer = box.replica.leadership?.placement.scheduler;
    if (placer) watchPasses(placer, this.stats, (error) => this.scheduler.breakWith(error));
    if (++box.events % DIGEST_EVERY === 0) checkState(this, box, box.replica);
  }

  observe(box: SimManager, replica: Replica): void {
    const status = replica.status();
    this.leadership.observe();
    this.raft.observe(box.config.serverId, {
      role: status.role,
      term: status.term,
      commit: status.commit,
      lastIndex: status.lastIndex,
      applied: status.applied,
      revision: replica.state.revision,
    });
  }

  /** In the end all managers are upgraded. */
  #switchToNewestBuild(box: SimManager): void {
    if (this.plan.profile.name !== 'upgrades') return;
    box.build = NEXT_BUILD;
    if (box.running !== NEXT_BUILD) this.crashManager(box);
  }

  // --- phases of a run ---

  start(): void {
    for (const box of this.managers) this.startManager(box);
    for (const worker of this.workers) worker.start();
    for (const client of this.clients) client.start();

    const [first] = this.clients;
    if (first !== undefined)
      readEvents(this, first.name, first.client).catch((error: unknown) =>
        this.scheduler.breakWith(error),
      );
  }

  /**
   * Stops injecting faults. Earlier faults may still take effect, so `settle` decides when the
   * world is healthy.
   */
  heal(): void {
    this.note('heal');
    this.network.heal();
    for (const process of [...this.scheduler.processes]) {
      process.throttle(0, 0);
      process.resume();
    }

    for (const manager of [...this.managers]) {
      const box =
        manager.fate === 'fine' || manager === this.leaving ? manager : this.newDisk(manager);
      box.room = null;
      box.stalledUntilMs = 0;
      box.syncMs = 0;
      box.disk.heal();
      this.#switchToNewestBuild(box);
      this.startManager(box);
    }

    for (const copy of this.copies) this.startManager(copy);
    for (const worker of this.workers) worker.start();
  }
}

/** The sizes at which the managers close a pack of finished tasks. Each build may have its own. */
const PACK_SIZES = [2, 5, Number.POSITIVE_INFINITY];

function limitPack(serverId: ServerId, { state: { finished } }: Replica): void {
  const size = PACK_SIZES[serverId % PACK_SIZES.length] as number;
  if (finished.open !== null && finished.open.header.ids.length >= size) closePack(finished);
}

/*
 * A simulated cluster whose state can go back in time. It has one manager, which can crash, be
 * restored from a backup, or be recovered from its disk, while its workers and its client live on.
 *
 * `World` cannot do this, because its checkers rely on a log that only grows. This cluster has the
 * same scheduler, network and disk, and checks what must hold across timelines: no epoch is used
 * twice, epochs and sessions only rise, and exclusive programs never overlap.
 */

import type { LogIndex } from '../../../raft/ids.ts';
import { UNKNOWN_CLUSTER } from '../../../raft/membership.ts';
import { QuorateClient } from '../../../src/client/index.ts';
import { createHandlers } from '../../../src/manager/api/handlers/handlers.ts';
import { WorkerGateway } from '../../../src/manager/api/workers/gateway.ts';
import { createGatewaySource } from '../../../src/manager/api/workers/relay.ts';
import { WorkerRequests } from '../../../src/manager/api/workers/requests.ts';
import { BACKUP_FORMAT } from '../../../src/manager/backups/header.ts';
import { readUnapplied, replayLog } from '../../../src/manager/bootstrap/replay.ts';
import { planTimeline, type RestoreFindings } from '../../../src/manager/bootstrap/restore.ts';
import { beginTimeline, createCheckpoint } from '../../../src/manager/bootstrap/timeline.ts';
import { type KnownBook, Members } from '../../../src/manager/membership/known-managers.ts';
import { Replica } from '../../../src/manager/replica/replica.ts';
import { isVersionUnset } from '../../../src/model/versions.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { NO_PEERS } from '../../../src/testing/memory-manager.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  stoppedState,
} from '../../../src/worker/executors/executor.ts';
import { createHandlerExecutor } from '../../../src/worker/executors/handler/handler.ts';
import { type Handlers, Worker } from '../../../src/worker/index.ts';
import { fillStorage } from '../../../storage/fill-from-snapshot.ts';
import type { Storage } from '../../../storage/storage.ts';
import { configOf, founded } from '../../support/manager/bootstrapped.ts';
import { SimDisk } from '../../support/simulated/disk.ts';
import { SimFailure } from '../../support/simulated/failure.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import { type Process, Scheduler } from '../../support/simulated/scheduler.ts';
import { ExclusiveChecker } from '../checkers/exclusive.ts';
import { simulatePrograms } from '../tasks/programs.ts';
import { type CallHooks, type ServerTable, SimCallPort } from '../world/calls.ts';
import { Network } from '../world/network.ts';
import { checkedHandlers, simDial, simLines } from '../world/sockets.ts';

const ADDRESS = 'http://m1:7200';
const FOUNDED = founded(1, { api: () => ADDRESS });
/** At this date, the epochs of a new timeline have 15 digits. */
const FIRST_DATE_MS = Date.parse('2055-01-01T00:00:00Z');

export type SimBackup = Parameters<typeof planTimeline>[0];

export class TimelineCluster {
  readonly scheduler = new Scheduler();
  readonly exclusive = new ExclusiveChecker();
  readonly network: Network;
  readonly random: SimRandom;
  readonly client: QuorateClient;
  /** The command lines of the programs that are running and are not exclusive, by epoch. */
  readonly servers = new Map<number, string>();
  /** Turn this off for a restore that repeats epochs, as a restore with a wrong clock can. */
  checksEpochs = true;
  readonly #servers: ServerTable = new Map();
  readonly #usedEpochs = new Set<number>();
  #highest = { epoch: 0, session: 0 };
  #config = configOf(FOUNDED, 1, {
    clusterId: 'sim',
    timing: { upgradeAfterMs: 0 },
    limits: { retryWindowMs: 3000 },
  });
  #bootstrap = FOUNDED.bootstrap;
  #known: KnownBook = { index: 0 as LogIndex, text: FOUNDED.bootstrap.book };
  #disk: SimDisk;
  #manager: { readonly process: Process; readonly replica: Replica } | null = null;
  readonly #hooks: CallHooks = {
    unexpected: (_endpoint, _route, error) => this.scheduler.breakWith(error),
    broken: (failure) => {
      this.scheduler.breakWith(failure);
      return failure;
    },
    refused() {},
    answered: (_endpoint, _route, response) => response,
  };

  constructor({ seed = 1 } = {}) {
    this.random = new SimRandom(seed, 'timelines');
    this.network = new Network(this.scheduler, this.random.fork('network'));
    this.#disk = this.#createDisk();

    const process = this.#createProcess('c1');
    this.client = new QuorateClient({
      managers: [ADDRESS],
      transport: this.#createPort(process),
      clock: process.clock,
      random: this.random.fork('client'),
    });
  }

  get replica(): Replica {
    if (this.#manager === null) throw new Error('the manager is down');
    return this.#manager.replica;
  }

  get wallMs(): number {
    return Math.floor(FIRST_DATE_MS + this.scheduler.nowMs);
  }

  /** Starts the manager and plays a story. Rejects as soon as the story or a checker fails. */
  async run(play: (cluster: TimelineCluster) => Promise<void>): Promise<void> {
    const { scheduler } = this;
    let isOver = false;
    const start = async (): Promise<void> => {
      await this.#startManager();
      await this.until('the version', () => !isVersionUnset(this.replica.state.version));
      await play(this);
      isOver = true;
    };

    scheduler.at(0, null, 'start', () => start().catch((error) => scheduler.breakWith(error)));
    scheduler.at(600_000, null, 'limit', () => this.#fail('progress', 'the story does not end'));
    await scheduler.run(() => isOver);
  }

  /** Lets virtual time pass. */
  advance(ms: number): Promise<void> {
    return this.scheduler.sleep(ms);
  }

  async until(what: string, isReached: () => boolean | Promise<boolean>): Promise<void> {
    const deadlineAt = this.scheduler.nowMs + 120_000;
    while (!(await isReached())) {
      if (this.scheduler.nowMs > deadlineAt) throw new Error(`waited in vain for ${what}`);
      await this.advance(50);
    }
  }

  /** A worker must survive everything that happens to the manager. */
  async startWorker(handlers: Handlers = {}, nodeId = 'w1'): Promise<void> {
    const process = this.#createProcess(nodeId);
    const shared = { clock: process.clock, random: this.random.fork(nodeId), logger: silentLogger };
    const dial = simDial(this.network, process, nodeId, this.#servers);
    const programs = simulatePrograms(this, process, nodeId, shared.random);

    const worker = new Worker({
      ...shared,
      nodeId,
      managers: [ADDRESS],
      advertise: nodeId,
      capacity: { cpuMillis: 4000, memoryMiB: 2048, slots: 6 },
      handlers,
      executors: {
        handler: this.#checkEpochs(createHandlerExecutor({ ...shared, handlers, maxBlockMs: 1e6 })),
        exec: this.#checkEpochs(this.#addServers(programs)),
      },
      connection: simLines([ADDRESS], dial, process.clock, shared.random),
    });
    void worker.failed.then((error) => this.scheduler.breakWith(error));
    await worker.start();
  }

  async backUp(): Promise<SimBackup> {
    await this.replica.read();
    await this.replica.flush();

    const snapshot = await this.replica.storagePort.openSnapshot();
    const chunks: Uint8Array[] = [];
    for await (const chunk of snapshot.chunks()) chunks.push(chunk);
    await snapshot.close();

    return {
      header: {
        clusterId: 'sim',
        meta: snapshot.meta,
        tls: false,
        format: BACKUP_FORMAT,
        clusterVersion: this.replica.state.version.number,
      },
      async *chunks() {
        yield* chunks;
      },
    };
  }

  async restart(downMs = 100): Promise<void> {
    await this.#crash(downMs);
    await this.#startManager();
  }

  /** Like `quorate restore --take-over`. Without `checksEpochs`, it restores the records unchanged. */
  async restore(backup: SimBackup, downMs = 2000): Promise<RestoreFindings> {
    await this.#crash(downMs);

    const { random, wallMs } = this;
    const plan = planTimeline(backup, { name: 'm1', takeOver: { cas: null }, random, wallMs });
    this.#config = { ...this.#config, serverId: plan.self };
    this.#bootstrap = UNKNOWN_CLUSTER;
    this.#known = plan.known;
    this.#disk = this.#createDisk();

    const { clusterId, filter } = plan.state.source;
    const source = this.checksEpochs ? plan.state.source : { clusterId, filter };
    const storage = await this.#openDisk();
    await fillStorage(storage, { ...plan.state, source });
    await storage.close();

    await this.#startTimeline();
    return plan.findings;
  }

  /** Like `quorate recover`. */
  async recover(): Promise<void> {
    await this.#crash(2000);

    const storage = await this.#openDisk();
    const replay = await replayLog(storage, await readUnapplied(storage));
    const checkpoint = createCheckpoint(replay, this.wallMs);
    this.#known = (await beginTimeline(storage, this.random, { checkpoint })).known;
    await storage.close();

    await this.#startTimeline();
  }

  async #crash(downMs: number): Promise<void> {
    const { epoch, session } = this.replica.state;
    this.#highest = { epoch, session };

    this.#disk.crash();
    this.#manager?.process.end();
    this.#manager = null;
    await this.advance(downMs);
  }

  async #startTimeline(): Promise<void> {
    await this.#startManager();

    for (const counter of ['epoch', 'session'] as const) {
      const [before, after] = [this.#highest[counter], this.replica.state[counter]];
      if (this.checksEpochs && after <= before)
        this.#fail('counters only rise', `the ${counter} has gone from ${before} to ${after}`);
    }
  }

  async #startManager(): Promise<void> {
    const process = this.#createProcess('m1');
    const config = this.#config;
    const shared = { config, clock: process.clock, random: this.random, logger: silentLogger };
    const saveBook = (known: KnownBook): void => {
      this.#known = known;
    };
    const replica = new Replica({
      ...shared,
      storage: await this.#openDisk(),
      transport: NO_PEERS,
      members: new Members(this.#known, saveBook),
      onFatal: (error) => this.scheduler.breakWith(error),
    });
    await replica.start();
    this.#manager = { process, replica };

    const call = this.#createPort(process);
    const workerRequests = new WorkerRequests(process.clock);
    const handlers = createHandlers({ ...shared, replica, call, workerRequests, version: 'sim' });
    const lines = new WorkerGateway({
      ...shared,
      ...createGatewaySource(replica, call),
      handlers: checkedHandlers(handlers, 'm1', this.#hooks),
      workerRequests,
      limits: config.limits,
    });
    this.#servers.set(ADDRESS, { process, endpoint: 'm1', handlers, lines });
    await this.until('a leader', () => replica.leadership !== null);
  }

  #checkEpochs(executor: Executor): Executor {
    const start = executor.start.bind(executor);
    executor.start = (assignment, ...rest) => {
      const { taskId, epoch } = assignment;
      if (this.checksEpochs && this.#usedEpochs.has(epoch))
        this.#fail('no epoch is used twice', `${taskId} starts with ${epoch}`);
      this.#usedEpochs.add(epoch);
      return start(assignment, ...rest);
    };
    return executor;
  }

  /** The program `serve` runs until it is stopped. */
  #addServers(others: Executor): Executor {
    return {
      preflight: () => ({ done: Promise.resolve(createOutcome('succeeded', {})), stop() {} }),
      start: (assignment, hooks, resources) => {
        const { run, epoch } = assignment;
        if (hooks.onStarted !== undefined) this.scheduler.at(0, null, 'started', hooks.onStarted);
        if (run.type !== 'exec' || run.argv[0] !== 'serve')
          return others.start(assignment, hooks, resources);

        this.servers.set(epoch, run.argv.join(' '));
        let resolve: (outcome: ExecutionOutcome) => void;
        return {
          done: new Promise((settle) => {
            resolve = settle;
          }),
          stop: (reason) => {
            this.servers.delete(epoch);
            resolve(createOutcome(stoppedState(reason), {}));
          },
        };
      },
    };
  }

  #fail(check: string, text: string): void {
    this.scheduler.breakWith(new SimFailure(check, text));
  }

  #createProcess(name: string): Process {
    return this.scheduler.newProcess(name, { wallStartMs: FIRST_DATE_MS });
  }

  #createPort(process: Process): SimCallPort {
    return new SimCallPort(this.network, process, process.name, this.#servers, this.#hooks);
  }

  #createDisk(): SimDisk {
    return new SimDisk({ clock: this.#createProcess('disk').clock, random: this.random });
  }

  #openDisk(): Promise<Storage> {
    const { clusterId, serverId } = this.#config;
    return this.#disk.open({
      clusterId,
      serverId,
      bootstrap: this.#bootstrap,
      maxTailBytes: 1 << 20,
      randomIncarnation: () => 'disk',
    });
  }
}

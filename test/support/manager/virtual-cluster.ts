/**
 * `VirtualCluster`, which runs managers on virtual time, and its simulated network. A test plays
 * the clients and the workers by calling API handlers. Time passes only inside `wait`, `until` and
 * `elapse`, so a typical step is `await sim.wait(sim.submit(sim.leader))`.
 */
import { decodeMessage, encodeMessage } from '../../../raft/codec.ts';
import { type ServerId, serverId, type Term } from '../../../raft/ids.ts';
import type { Message } from '../../../raft/message.ts';
import type { RaftOptions } from '../../../raft/raft-types.ts';
import { PAYLOAD_RANGE } from '../../../src/cluster/codec/records.ts';
import type { ApiHandlers, CallContext } from '../../../src/manager/api/api.ts';
import { createHandlers } from '../../../src/manager/api/handlers/handlers.ts';
import type { HandlersOptions } from '../../../src/manager/api/handlers/options.ts';
import { WorkerRequests } from '../../../src/manager/api/workers/requests.ts';
import type { Notices } from '../../../src/manager/notify/leaderless.ts';
import { Notifier } from '../../../src/manager/notify/notifier.ts';
import type { Send } from '../../../src/manager/notify/send.ts';
import type {
  HandoffState,
  MachineStatus,
  PeerTransport,
  TransportEvents,
} from '../../../src/manager/peers/transport.ts';
import { Replica } from '../../../src/manager/replica/replica.ts';
import type { DivergenceStore } from '../../../src/manager/replica/wiring.ts';
import type { Limits, ManagerConfig, Timing } from '../../../src/manager/shared/config.ts';
import { nodeId, session } from '../../../src/model/ids.ts';
import {
  type ClusterVersion,
  getNewestVersion,
  isVersionUnset,
} from '../../../src/model/versions.ts';
import { problem, QuorateError } from '../../../src/protocol/errors.ts';
import type { RequestInput } from '../../../src/protocol/http.ts';
import type { JsonRoute, RouteName } from '../../../src/protocol/routes.ts';
import type { SubmitResult, TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import type { AssignmentUpdate, RegisterResponse } from '../../../src/protocol/schemas/workers.ts';
import type { Transport } from '../../../src/protocol/transport.ts';
import type { WorkerHeartbeat } from '../../../src/protocol/worker-messages.ts';
import type { Logger } from '../../../src/shared/logger.ts';
import { decodeToJson } from '../../../src/shared/payload-holders.ts';
import type { SnapshotReader } from '../../../storage/storage.ts';
import { createMemoryStore } from '../backups/memory-store.ts';
import { checkInvariants } from '../invariants/state.ts';
import { SimDisk } from '../simulated/disk.ts';
import { SimRandom } from '../simulated/random.ts';
import { type Process, Scheduler } from '../simulated/scheduler.ts';
import { configOf, directoryOf, type Founded, founded } from './bootstrapped.ts';

export interface VirtualManager {
  readonly id: number;
  readonly config: ManagerConfig;
  readonly disk: SimDisk;
  readonly divergenceStore: DivergenceStore;
  process: Process;
  replica: Replica;
  handlers: ApiHandlers;
  /** The manager's requests to workers. */
  questions: WorkerRequests;
  up: boolean;
  /** The error with which the replica has stopped, if any. */
  fatal: Error | null;
  /** The free space on a disk of 100 GB. */
  freeBytes: number;
}

export interface VirtualClusterOptions {
  readonly managers?: number;
  readonly timing?: Partial<Timing>;
  readonly limits?: Partial<Limits>;
  readonly disabledControllers?: ManagerConfig['disabledControllers'];
  /** The version with which the managers find their data. Only `finishUpgrade` raises it. */
  readonly version?: ClusterVersion;
  readonly raft?: Partial<RaftOptions>;
  /** Returns how long the next write to a manager's disk takes. The default is 1 ms. */
  readonly writeMs?: (id: number) => number;
  /** Plays the receivers of notifications. Without it, the managers send no notifications. */
  readonly send?: (id: number) => Send;
  /** Plays the uploader of the cluster's backups. Without it, `createBackup` is refused. */
  readonly storeBackups?: HandlersOptions['storeBackups'];
  /**
   * Lets each transport notice at once that a link is cut, or that its other end is down. Otherwise
   * all managers seem to be connected, and only Raft notices their silence.
   */
  readonly noticesCuts?: boolean;
  readonly seed?: number;
  /** The rate of each manager's monotonic clock. 1 is correct. */
  readonly clockRates?: Readonly<Record<number, number>>;
  /** The initial wall clock time, in milliseconds since 1970. */
  readonly wallStartMs?: number;
  /** Called when a manager learns that it must stop. */
  readonly over?: (code: string) => void;
  /**
   * Called, in order, for each append or acknowledgement that a manager sends, each network flush,
   * and each disk write.
   */
  readonly trace?: (id: number, step: Step) => void;
}

type Step = 'append' | 'acknowledge' | 'flush' | 'write';

/**
 * Managers without HTTP, on virtual time. The loop, Raft core, state machine and storage engine are
 * real; the network and the disk are simulated.
 */
export class VirtualCluster {
  /** The objects in the store for backups, whatever its address is. */
  readonly bucket = new Map<string, Uint8Array>();
  readonly scheduler = new Scheduler();
  readonly random: SimRandom;
  readonly network: Network = new Network();
  readonly managers: VirtualManager[] = [];
  /** The calls between managers. */
  readonly called: {
    readonly address: string;
    readonly route: RouteName;
    readonly timeoutMs: number;
    readonly signal: AbortSignal | undefined;
  }[] = [];
  readonly logged: {
    readonly id: number;
    readonly level: string;
    readonly message: string;
    readonly fields: Record<string, unknown> | undefined;
  }[] = [];
  readonly #options: VirtualClusterOptions;
  readonly #founded: Founded;
  /** What each manager has announced under its own name. It survives a restart. */
  readonly #notices = new Map<number, Notices>();

  constructor(options: VirtualClusterOptions = {}) {
    this.#options = options;
    this.random = new SimRandom(options.seed ?? 1);
    const { managers = 1 } = options;
    this.#founded = founded(managers);
    for (let id = 1; id <= managers; id += 1) this.managers.push(this.#build(id));
  }

  /** Starts all managers, and waits for a leader. */
  static async open(options: VirtualClusterOptions = {}): Promise<VirtualCluster> {
    const sim = new VirtualCluster(options);
    for (const manager of sim.managers) await sim.wait(sim.boot(manager));
    await sim.until(() => sim.leading !== null, 'there is a leader');
    return sim;
  }

  #build(id: number): VirtualManager {
    const { timing = {}, limits = {}, disabledControllers = [], version } = this.#options;
    const config = {
      ...configOf(this.#founded, id, { clusterId: 'virtual', timing, limits }),
      disabledControllers: version
        ? [...disabledControllers, 'version' as const]
        : disabledControllers,
    };

    const process = this.#newProcess(id);
    const random = this.random.fork(`disk ${id}`);
    // The disk outlives a crash, so its clock follows the manager's current process.
    const clock = {
      nowMs: () => manager.process.clock.nowMs(),
      wallMs: () => manager.process.clock.wallMs(),
      after: (ms: number, call: () => void) => manager.process.clock.after(ms, call),
      soon: (call: () => void) => manager.process.clock.soon(call),
    };
    const disk = new SimDisk({ clock, random, writeMs: () => this.#options.writeMs?.(id) ?? 1 });

    const divergenceStore: DivergenceStore = {
      divergence: null,
      saveDivergence: (divergence) => void Object.assign(divergenceStore, { divergence }),
    };

    const manager: VirtualManager = {
      id,
      config,
      disk,
      divergenceStore,
      process,
      // `boot` sets these three fields.
      replica: null as never,
      handlers: null as never,
      questions: null as never,
      up: false,
      fatal: null,
      freeBytes: 100e9,
    };
    return manager;
  }

  #newProcess(id: number): Process {
    return this.scheduler.newProcess(`m${id}`, {
      clockRate: this.#options.clockRates?.[id] ?? 1,
      // Each monotonic clock has its own origin, as on real machines.
      clockStartMs: id * 1_000_003,
      wallStartMs: this.#options.wallStartMs ?? 1_700_000_000_000,
    });
  }

  /** Starts a manager from what is on its disk, for the first time or after a crash. */
  async boot(manager: VirtualManager): Promise<void> {
    if (!manager.process.alive) manager.process = this.#newProcess(manager.id);
    const { process } = manager;

    const random = this.random.fork(`m${manager.id}`);
    const storage = await manager.disk.open({
      clusterId: 'virtual',
      serverId: serverId(manager.id),
      bootstrap: this.#founded.bootstrap,
      maxTailBytes: 1 << 20,
      deferrable: PAYLOAD_RANGE,
      randomIncarnation: () => `m${manager.id}`,
    });

    const trace = (what: Step): void => this.#options.trace?.(manager.id, what);
    const write = storage.write.bind(storage);
    storage.write = (batch) => {
      trace('write');
      return write(batch);
    };

    const transport = new Link(this.network, process, `m${manager.id}`, trace);
    transport.noticesCuts = this.#options.noticesCuts === true;
    const logger: Logger = {
      log: (level, message, fields) => {
        this.logged.push({ id: manager.id, level, message, fields });
      },
      child: () => logger,
    };

    const directory = directoryOf(this.#founded);
    // There is no handshake here, so record the versions directly.
    for (const { config } of this.managers)
      directory.versions.record(config.serverId, getNewestVersion(directory.versions.own));

    manager.fatal = null;
    manager.replica = new Replica({
      config: manager.config,
      storage,
      transport,
      members: directory,
      clock: process.clock,
      random,
      logger,
      ...(this.#options.raft === undefined ? {} : { raft: this.#options.raft }),
      disk: () => ({ freeBytes: manager.freeBytes, sizeBytes: 100e9 }),
      divergenceStore: manager.divergenceStore,
      onFatal: (error) => {
        manager.fatal = error;
      },
    });
    await manager.replica.start();
    const { state } = manager.replica;
    if (isVersionUnset(state.version)) state.version = this.#options.version ?? state.version;

    manager.questions = new WorkerRequests(process.clock);
    const send = this.#options.send?.(manager.id);
    const notifier =
      send &&
      new Notifier({
        sources: { replica: manager.replica, config: manager.config },
        send,
        notices: {
          load: () => this.#notices.get(manager.id) ?? {},
          save: (notices) => this.#notices.set(manager.id, notices),
        },
        clock: process.clock,
        logger,
      });

    manager.handlers = createHandlers({
      ...(notifier && { notifier }),
      ...(this.#options.storeBackups && { storeBackups: this.#options.storeBackups }),
      replica: manager.replica,
      config: manager.config,
      call: this.#callPort(),
      workerRequests: manager.questions,
      openStore: async () => createMemoryStore(this.bucket),
      clock: process.clock,
      random,
      logger,
      version: 'test',
      ...(this.#options.over === undefined ? {} : { retire: this.#options.over }),
    });
    manager.up = true;
  }

  crash(manager: VirtualManager): void {
    manager.disk.crash();
    manager.process.end();
    manager.up = false;
  }

  manager(id: number): VirtualManager {
    return this.managers[id - 1] as VirtualManager;
  }

  /** The manager with the leadership of the highest term, or null. */
  get leading(): VirtualManager | null {
    let found: VirtualManager | null = null;
    for (const manager of this.managers) {
      const term = manager.up ? (manager.replica.leadership?.term ?? 0) : 0;
      if (term > (found?.replica.leadership?.term ?? 0)) found = manager;
    }
    return found;
  }

  get leader(): VirtualManager {
    const { leading } = this;
    if (leading === null) throw new Error('nobody leads');
    return leading;
  }

  get followers(): VirtualManager[] {
    return this.managers.filter((manager) => manager.up && manager !== this.leading);
  }

  async elapse(ms: number): Promise<void> {
    const deadline = this.scheduler.nowMs + ms;
    // Paused managers have no events that would advance time.
    void this.scheduler.sleep(ms);
    await this.scheduler.run(() => this.scheduler.nowMs >= deadline);
  }

  async until(condition: () => boolean, what: string, withinMs = 10_000): Promise<void> {
    const deadline = this.scheduler.nowMs + withinMs;
    await this.scheduler.run(() => condition() || this.scheduler.nowMs >= deadline);
    if (!condition()) throw new Error(`not within ${withinMs} ms: ${what}`);
  }

  /** Advances virtual time until the promise settles. */
  async wait<Value>(promise: Promise<Value>, withinMs = 60_000): Promise<Value> {
    let settled = false;
    promise.then(
      () => {
        settled = true;
      },
      () => {
        settled = true;
      },
    );

    const deadline = this.scheduler.nowMs + withinMs;
    await this.scheduler.run(() => settled || this.scheduler.nowMs >= deadline);
    if (!settled) throw new Error(`a promise has not settled within ${withinMs} ms`);
    return promise;
  }

  /** Returns the code of the QuorateError that the promise rejects with, or 'ok'. */
  async codeOf(promise: Promise<unknown>): Promise<string> {
    try {
      await this.wait(promise);
      return 'ok';
    } catch (error) {
      if (error instanceof QuorateError) return error.code;
      throw error;
    }
  }

  /** Calls an API handler directly, without HTTP and without validation of the input. */
  call<Name extends JsonRoute>(
    manager: VirtualManager,
    name: Name,
    input: { params?: unknown; query?: unknown; body?: unknown },
    context: Partial<CallContext> = {},
  ): ReturnType<ApiHandlers[Name]> {
    const full = { params: input.params ?? {}, query: input.query ?? {}, body: input.body ?? null };
    const handler = manager.handlers[name] as (
      input: unknown,
      context: CallContext,
    ) => ReturnType<ApiHandlers[Name]>;
    const response = handler(full, {
      forwarded: false,
      caller: null,
      signal: new AbortController().signal,
      ...context,
    });

    // Decode payloads in place, as for a caller of plain JSON, before the test sees the response.
    void response.then(decodeToJson, () => {});
    return response;
  }

  submit(manager: VirtualManager, request: Partial<TaskRequest> = {}): Promise<SubmitResult> {
    return this.call(manager, 'submitTask', {
      body: { run: { type: 'handler', name: 'work' }, ...request },
    });
  }

  /**
   * Registers a worker. Unless `reads` is false, its assignments are read and discarded until the
   * test calls `watch`.
   */
  async register(
    manager: VirtualManager,
    id: string,
    more: {
      slots?: number;
      incarnation?: string;
      held?: unknown[];
      reads?: boolean;
      capabilities?: object;
    } = {},
  ): Promise<RegisterResponse> {
    const response = await this.call(manager, 'registerNode', {
      body: {
        id,
        capacity: { cpuMillis: 0, memoryMiB: 0, slots: more.slots ?? 10 },
        incarnation: more.incarnation ?? 'i1',
        held: more.held ?? [],
        ...(more.capabilities && { capabilities: more.capabilities }),
      },
    });

    const leading = this.managers.find(
      (candidate) => candidate.up && candidate.replica.leadership !== null,
    );
    if (more.reads !== false && leading !== undefined)
      void drain(leading.replica.leadership?.watch(nodeId(id), session(response.session)));
    return response;
  }

  /** Sends a worker's report about its attempts. Without items, the report is a heartbeat. */
  report(
    manager: VirtualManager,
    id: string,
    session: number,
    items: unknown[] = [],
  ): ReturnType<ApiHandlers['reportNode']> {
    return this.call(manager, 'reportNode', { params: { id }, body: { session, items } });
  }

  /** Opens the stream of a node's assignments. */
  async watch(manager: VirtualManager, id: string, session: number): Promise<Reader> {
    const abort = new AbortController();
    const lines = await this.wait(
      manager.handlers.watchAssignments(
        { params: { id }, query: { session }, body: null },
        { forwarded: false, caller: null, signal: abort.signal },
      ),
    );
    return new Reader(lines, abort);
  }

  /** Checks the invariants of the state on every running manager. */
  checkAll(): void {
    for (const manager of this.managers) if (manager.up) checkInvariants(manager.replica.state);
  }

  /** Calls another manager's handlers, with half a millisecond of latency. */
  #callPort(): Transport {
    return {
      call: async (address, route, input, options) => {
        this.called.push({ address, route, timeoutMs: options.timeoutMs, signal: options.signal });
        const target = this.managers.find((manager) => manager.config.at.api === address);
        await new Promise<void>((resolve) => {
          this.scheduler.at(0.5, null, 'call', resolve);
        });

        if (target === undefined || !target.up)
          return { kind: 'unreachable', sent: false, reason: 'connection refused' };

        try {
          const handler = target.handlers[route as JsonRoute] as (
            input: RequestInput<RouteName>,
            context: CallContext,
          ) => Promise<never>;
          return {
            kind: 'ok',
            response: await handler(input as never, {
              forwarded: options.forwarded ?? false,
              caller: null,
              signal: new AbortController().signal,
            }),
          };
        } catch (error) {
          if (!(error instanceof QuorateError)) throw error;
          return {
            kind: 'rejected',
            problem: problem(error.code, error.message, error.retryAfterMs ?? undefined),
          };
        }
      },
      watch: async () => ({ kind: 'unreachable', sent: false, reason: 'not here' }),
      close: async () => {},
    };
  }
}

/** The endpoints, named m1, m2, ..., and the links between them that are cut. */
class Network {
  readonly stats = { messages: 0, cut: 0 };
  readonly links = new Map<string, Link>();
  readonly #cuts = new Set<string>();

  isCut(from: string, to: string): boolean {
    return this.#cuts.has(`${from}>${to}`);
  }

  cut(from: string, to: string): void {
    this.#cuts.add(`${from}>${to}`);
  }

  cutBoth(a: string, b: string): void {
    this.cut(a, b);
    this.cut(b, a);
  }

  heal(): void {
    this.#cuts.clear();
  }
}

const LATENCY_MS = 0.5;

/**
 * One manager's transport. Messages pass through the real codec, and arrive in order half a
 * millisecond later.
 */
class Link implements PeerTransport {
  noticesCuts = false;
  /** When this transport first found the current process of each server reachable. */
  readonly #connections = new Map<ServerId, { readonly to: Link; readonly since: number }>();
  readonly #network: Network;
  readonly #process: Process;
  readonly #name: string;
  readonly #trace: (what: Step) => void;
  #events: TransportEvents | null = null;

  constructor(network: Network, process: Process, name: string, trace: (what: Step) => void) {
    this.#network = network;
    this.#process = process;
    this.#name = name;
    this.#trace = trace;
  }

  async start(events: TransportEvents): Promise<void> {
    this.#events = events;
    this.#network.links.set(this.#name, this);
  }

  async close(): Promise<void> {
    this.#events = null;
  }

  /** Nothing is buffered, so this is only traced. */
  flush(): void {
    this.#trace('flush');
  }

  /** Reports that the server's port is closed. */
  refuse(server: ServerId): void {
    if (this.#process.alive) this.#events?.refused(server);
  }

  /** Reports that a long message from the server is still arriving. */
  reportReceiving(server: ServerId): void {
    this.#events?.receiving(server);
  }

  silentMs(server: ServerId): number {
    return this.noticesCuts && this.#findReachable(server) === null ? 1 : 0;
  }

  connectedMs(server: ServerId): number {
    const to = this.noticesCuts ? this.#findReachable(server) : null;
    if (to === null) {
      this.#connections.delete(server);
      return 0;
    }

    const nowMs = this.#process.clock.nowMs();
    const known = this.#connections.get(server);
    const connection = known?.to === to ? known : { to, since: nowMs };
    this.#connections.set(server, connection);
    return nowMs - connection.since;
  }

  /** Returns the transport of another manager, or null if that manager is down or cut off. */
  #findReachable(to: ServerId): Link | null {
    const target = this.#network.links.get(`m${to}`);
    if (target === undefined || !target.#process.alive) return null;
    return this.#network.isCut(this.#name, `m${to}`) ? null : target;
  }

  send(message: Message): void {
    if (this.#events === null) return;
    this.#network.stats.messages += 1;
    if (message.type === 'appendRequest' && message.entries.length > 0) this.#trace('append');
    if (message.type === 'appendResponse') this.#trace('acknowledge');

    const target = this.#findReachable(message.to);
    if (target === null) {
      this.#network.stats.cut += 1;
      return;
    }

    const bytes = Buffer.concat(encodeMessage(message));
    target.#process.at(LATENCY_MS, 'message', () =>
      target.#events?.message(decodeMessage(new Uint8Array(bytes))),
    );
  }

  sendHandoff(to: ServerId, handoff: HandoffState): void {
    const target = this.#findReachable(to);
    if (target === null) return;
    target.#process.at(LATENCY_MS, 'handoff', () => target.#events?.handoff(handoff));
  }

  sendMachineStatus(to: ServerId, condition: MachineStatus): void {
    const target = this.#findReachable(to);
    if (target === null) return;
    target.#process.at(LATENCY_MS, 'condition', () =>
      target.#events?.machineStatus(serverId(Number(this.#name.slice(1))), condition),
    );
  }

  sendWorkerHeartbeats(to: ServerId, heartbeats: readonly WorkerHeartbeat[]): void {
    const target = this.#findReachable(to);
    if (target === null) return;
    target.#process.at(LATENCY_MS, 'heartbeats', () =>
      target.#events?.workerHeartbeats(heartbeats),
    );
  }

  async sendSnapshot(to: ServerId, inTerm: Term, reader: SnapshotReader): Promise<boolean> {
    const target = this.#findReachable(to);
    if (target === null || target.#events === null) return false;

    const chunks: Uint8Array[] = [];
    for await (const chunk of reader.chunks()) chunks.push(chunk.slice());
    const source = async function* (): AsyncGenerator<Uint8Array> {
      yield* chunks;
    };
    return target.#events.snapshot(
      serverId(Number(this.#name.slice(1))),
      inTerm,
      reader.meta,
      Object.assign(source(), { resumeAt: () => {} }),
    );
  }
}

/** Reads an assignment stream: all of it with `drain`, or line by line with `step`. */
export class Reader {
  readonly lines: AssignmentUpdate[] = [];
  done = false;
  readonly abort: AbortController;
  readonly #iterator: AsyncIterator<AssignmentUpdate>;

  constructor(source: AsyncIterable<AssignmentUpdate>, abort: AbortController) {
    this.#iterator = source[Symbol.asyncIterator]();
    this.abort = abort;
  }

  /** Waits for one line. */
  async step(): Promise<void> {
    const { done, value } = await this.#iterator.next();
    if (done === true) this.done = true;
    else this.lines.push(value);
  }

  async drain(): Promise<void> {
    while (!this.done) await this.step();
  }

  ofType<Type extends AssignmentUpdate['type']>(
    type: Type,
  ): Extract<AssignmentUpdate, { type: Type }>[] {
    return this.lines.filter((line) => line.type === type) as Extract<
      AssignmentUpdate,
      { type: Type }
    >[];
  }
}

/** The item of a worker's report which says that an attempt has succeeded. */
export const succeeded = (taskId: string, epoch: number, value: unknown = null): unknown => ({
  taskId,
  epoch,
  state: 'succeeded',
  result: {
    exitCode: 0,
    signal: null,
    output: '',
    outputTruncated: false,
    outputOffset: 0,
    outputSegments: [],
    outputBase64: null,
    value,
    error: null,
    errors: [],
    nonRetryable: false,
  },
});

/** The item of a worker's report which says that an attempt is running. */
export const running = (taskId: string, epoch: number): unknown => ({
  taskId,
  epoch,
  state: 'running',
  progress: null,
});

async function drain(lines: AsyncIterable<unknown> | undefined): Promise<void> {
  if (lines !== undefined) for await (const _ of lines);
}

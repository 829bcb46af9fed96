/*
 * `quorate-cluster/testing`: the real manager and workers in one thread, on a clock that the test moves.
 * `advance('1h')` repeats two steps. It lets the cluster *settle*, by running the leader's
 * controllers and waiting for busy handlers until nothing changes. Then it moves the clock to the
 * next time at which something is due. A handler is *busy* unless it waits for that clock.
 */

import { checkOptions } from '../client/check-options.ts';
import { parseDurationOption } from '../client/duration.ts';
import { QuorateClient, type QuorateClientOptions } from '../client/quorate-client.ts';
import { toEpochMs } from '../client/temporal.ts';
import { nodeId, session } from '../model/ids.ts';
import { NO_RESULT } from '../model/task.ts';
import type { TemporalTime } from '../model/temporal.ts';
import type { Duration } from '../model/text/durations.ts';
import { QuorateError } from '../protocol/errors.ts';
import type {
  ChildrenOptions,
  HandlerContext,
  Handlers,
  NameOf,
  StepContext,
  StepOptions,
  UndoContext,
} from '../protocol/handlers.ts';
import { nextDueMs } from '../scheduler/timers.ts';
import { sleep, systemClock } from '../shared/clock.ts';
import { type ExternalLogger, type Logger, silentLogger, toLogger } from '../shared/logger.ts';
import { getCurrentOwner } from '../worker/executors/handler/current-attempt.ts';
import { type Middleware, withMiddleware } from '../worker/executors/handler/middleware.ts';
import { markAsWrapper } from '../worker/executors/handler/wrappers.ts';
import type { WorkerOptions } from '../worker/options.ts';
import { Worker } from '../worker/worker.ts';
import { connectInMemory, type MemoryConnection } from './memory-connection.ts';
import { ADDRESS, type MemoryManager, startMemoryManager } from './memory-manager.ts';
import { VirtualClock } from './virtual-clock.ts';

/** The options of `createTestCluster`. */
export interface TestClusterOptions<HandlerMap extends Handlers = Handlers> {
  /** Starts a worker with these handlers, and gives `client` their types. */
  readonly handlers?: HandlerMap;
  /** The date at which the cluster's clock begins. Default: the current one. */
  readonly now?: Date | TemporalTime | number | string;
  /**
   * How long, in real time, `advance` waits for a running handler before the clock moves on without
   * it. Default: `'1s'`.
   */
  readonly handlerWait?: Duration;
  /** Receives the logs of the manager and the workers. Default: none. */
  readonly logger?: Logger | ExternalLogger;
}

/** A real manager runs its controllers this often. */
const TICK_MS = 50;
/** If nothing is known to be due, the clock steps by this much, or by a share of the idle time. */
const HOUSEKEEPING_MS = 5000;
const STEP_SHARE = 0.25;
/** Client timers at least this long only guard against lost calls, which cannot happen here. */
const CLIENT_WATCH_MS = 500;
/** The capacity of a worker is fixed, so that tests behave the same on every machine. */
const CAPACITY = { cpuMillis: 64_000, memoryMiB: 262_144 };
const ESTIMATED_COMMAND_BYTES = 128;

/** How many handlers, steps and sleeps are in progress in one attempt. */
type Activity = Record<ActivityKind, number> & { isIdle: boolean };
type ActivityKind = 'handlers' | 'steps' | 'sleeps';

/** Starts a cluster in this process: the real manager and workers, without ports or files. */
export async function createTestCluster<HandlerMap extends Handlers = Handlers>(
  options: TestClusterOptions<HandlerMap> = {},
): Promise<TestCluster<HandlerMap>> {
  checkOptions('createTestCluster', options, {
    handlers: true,
    now: true,
    handlerWait: true,
    logger: true,
  });
  const { handlers, now = systemClock.wallMs(), handlerWait = '1s' } = options;
  const handlerWaitMs = parseDurationOption('handlerWait', handlerWait);
  const date = new Date(toEpochMs(now)).getTime();
  if (!(date >= 0)) throw new QuorateError('invalidRequest', `now: expected a date, got ${now}`);

  const clock = new VirtualClock(date);
  const logger = toLogger(options.logger ?? silentLogger);
  const manager = await startMemoryManager(clock.withLazyTimers(HOUSEKEEPING_MS), logger);
  await clock.idle();

  const cluster = new TestCluster<HandlerMap>(manager, clock, logger, handlerWaitMs);
  if (handlers !== undefined) await cluster.startWorker({ handlers });
  return cluster;
}

/** A cluster for tests. Tasks that are due run by themselves; time passes only in `advance`. */
export class TestCluster<HandlerMap extends Handlers = Handlers> {
  /** A client of this cluster. */
  readonly client: QuorateClient<HandlerMap>;
  /** The workers, in the order of their start. */
  readonly workers: Worker[] = [];
  readonly #manager: MemoryManager;
  readonly #clock: VirtualClock;
  readonly #logger: Logger;
  readonly #handlerWaitMs: number;
  readonly #clients: { close(): Promise<void> }[] = [];
  readonly #connections: MemoryConnection[] = [];
  /**
   * The handlers that the clock waits for, by *epoch*, which is the unique number of an attempt.
   */
  readonly #busy = new Map<number, PromiseWithResolvers<void>>();
  /** By epoch. One call of a batch handler counts as an activity of the batch's first attempt. */
  readonly #activities = new Map<number, Activity>();
  /** The names of the handlers whose next success is lost. */
  readonly #handlersToLose: string[] = [];
  /**
   * For each handler of `loseWorkerAtEachStep`: the idempotency keys of the steps that were lost.
   */
  readonly #lostSteps = new Map<string, Set<string>>();
  /**
   * The state's revision and the clock's time when `#settle` last saw a change or a busy handler.
   */
  #lastChange = { revision: 0, at: 0 };
  #closing: Promise<void> | null = null;

  /** Use `createTestCluster`. */
  constructor(manager: MemoryManager, clock: VirtualClock, logger: Logger, handlerWaitMs: number) {
    this.#manager = manager;
    this.#clock = clock;
    this.#logger = logger;
    this.#handlerWaitMs = handlerWaitMs;
    this.client = this.createClient();
  }

  /** The cluster's date, in milliseconds since 1970. */
  now(): number {
    return this.#clock.wallMs();
  }

  /** Another client, for example with middleware. `close` closes it. */
  createClient(
    options: Pick<QuorateClientOptions<HandlerMap>, 'handlers' | 'middleware'> = {},
  ): QuorateClient<HandlerMap> {
    const client = new QuorateClient({
      ...options,
      managers: [ADDRESS],
      transport: this.#connect(),
      clock: this.#clock.withLazyTimers(CLIENT_WATCH_MS),
    });
    this.#clients.push(client);
    return client;
  }

  /**
   * Starts another worker. It runs handlers only, and none in threads. `close` closes it. Unlike a
   * real worker, it prefetches only with `prefetch: true`, because on this clock every handler
   * seems quick.
   */
  async startWorker(
    options: Pick<
      WorkerOptions,
      'nodeId' | 'labels' | 'capacity' | 'devices' | 'secrets' | 'prefetch'
    > & {
      readonly handlers: Handlers;
    },
  ): Promise<Worker> {
    if (options.handlers instanceof URL || Array.isArray(options.handlers))
      throw new QuorateError(
        'invalidRequest',
        'handlers: a test cluster has no threads. Import the module, and pass its handlers',
      );

    const worker: Worker = new Worker({
      nodeId: `worker-${this.workers.length + 1}`,
      ...options,
      prefetch: options.prefetch ?? false,
      capacity: { ...CAPACITY, ...options.capacity },
      handlers: withMiddleware(this.#supervise(() => worker)).defineHandlers(
        options.handlers as never,
      ),
      managers: [ADDRESS],
      connection: this.#connect(),
      clock: this.#clock,
      logger: this.#logger,
    });

    this.#moveClockDuringClose(worker);

    this.workers.push(worker);
    await worker.start();
    await this.#clock.idle();
    return worker;
  }

  /** The default timeout of `worker.close` would never end on a clock that stands still. */
  #moveClockDuringClose(worker: Worker): void {
    const close = worker.close.bind(worker);
    worker.close = (closeOptions) => {
      const closing = close(closeOptions);
      if (closeOptions?.timeout === undefined && worker.stats.running > 0)
        void this.#settle().then(() => this.#runUntil(closing, () => this.#runControllers()));
      return closing;
    };
  }

  /**
   * Moves the clock by `'1d'` or milliseconds, and runs everything that comes due on the way, in
   * order: delays, backoffs, schedules, timeouts. `advance(0)` runs what is due already.
   */
  async advance(duration: Duration): Promise<void> {
    const clock = this.#clock;
    const end = clock.nowMs() + Math.ceil(parseDurationOption('duration', duration));
    if (!Number.isFinite(end)) throw new QuorateError('invalidRequest', 'duration: must be finite');
    if (this.#closing !== null)
      throw new QuorateError('shuttingDown', 'the test cluster is closed');

    await this.#settle();
    while (clock.nowMs() < end) {
      clock.move(Math.min(end - clock.nowMs(), this.#getStepMs()));
      await this.#settle();
    }
  }

  /**
   * Use this in a handler that should take some time. It resolves when `advance` has moved the
   * clock by this duration.
   */
  async sleep(duration: Duration): Promise<void> {
    const ms = parseDurationOption('duration', duration);
    await this.#track('sleeps', () => sleep(this.#clock, ms));
  }

  /**
   * Injects a fault: the next time that this handler returns, its worker is lost before it can
   * report the result. The handler's side effects have happened, and the task will run again. Each
   * call causes one loss.
   */
  loseWorkerAfter(handler: NameOf<HandlerMap>): void {
    this.#handlersToLose.push(handler);
  }

  /**
   * Injects a fault into every step and `undo` of this handler: the first time that a task runs the
   * body, the worker is lost before it can store the value. Each body therefore runs twice, and the
   * handler starts over after each loss. These losses do not use up the task's attempts.
   */
  loseWorkerAtEachStep(handler: NameOf<HandlerMap>): void {
    this.#lostSteps.set(handler, new Set());
  }

  /**
   * Declares a worker (by default the first) lost now, as after a network partition. Its attempts
   * do not count, their signals abort, and their tasks run again. The worker then reconnects.
   */
  async loseWorker(worker: Worker | undefined = this.workers[0]): Promise<void> {
    await this.#lose(worker, 'lost');
  }

  /** With `released`, the worker's attempts end as if they had never started. */
  async #lose(worker: Worker | undefined, attemptsEndAs: 'lost' | 'released'): Promise<void> {
    const { replica } = this.#manager;
    const node = worker && replica.state.nodes.get(nodeId(worker.nodeId));
    if (node === undefined)
      throw new QuorateError('nodeNotFound', 'there is no such worker to lose: start it first');

    const reason = 'the test ordered it';
    const target = { nodeId: node.id, session: node.session };
    const released = attemptsEndAs === 'released' ? [...node.assigned.values()] : [];
    const items = released.map(
      ({ id, status: { epoch } }) =>
        ({ taskId: id, epoch, state: 'released', result: NO_RESULT, rejected: true }) as const,
    );

    await replica.propose(
      [
        { type: 'report', ...target, items },
        { type: 'loseNode', ...target, reason },
      ],
      ESTIMATED_COMMAND_BYTES,
      'internal',
    );
    await this.#clock.idle();
  }

  /**
   * Stops everything. Rejects if a fault that you injected never happened, because the test then
   * did not check what you intended.
   */
  close(): Promise<void> {
    this.#closing ??= this.#shutDown();
    return this.#closing;
  }

  /** Calls `close` at the end of a block with `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #shutDown(): Promise<void> {
    for (const client of this.#clients) await client.close();
    for (const worker of this.workers)
      await this.#runUntil(worker.close({ timeout: 0, stopTimeout: 0 }));
    await this.#runUntil(this.#manager.replica.stop());
    this.#clock.close();

    if (this.#handlersToLose.length > 0)
      throw new Error(
        `loseWorkerAfter('${this.#handlersToLose[0]}') had no effect: that handler did not return`,
      );
    for (const [handler, lost] of this.#lostSteps) {
      if (lost.size === 0)
        throw new Error(`loseWorkerAtEachStep('${handler}') had no effect: no step of it returned`);
    }
  }

  #connect(): MemoryConnection {
    // The manager paces very large writes, which would wait forever on a clock that stands still.
    const connection = connectInMemory(this.#manager, (response) => void this.#runUntil(response));
    this.#connections.push(connection);
    return connection;
  }

  /** Waits for `promise`, and moves the clock only if the promise cannot settle without timers. */
  async #runUntil(promise: Promise<unknown>, onMoved?: () => void): Promise<void> {
    let settled = false;
    void Promise.allSettled([promise]).then(() => {
      settled = true;
    });

    await this.#clock.idle();
    while (!settled) {
      this.#clock.move(Math.max(0, Math.min(this.#clock.untilDueMs, TICK_MS)));
      onMoved?.();
      await this.#clock.idle();
    }
  }

  /** Returns the middleware that tracks what each handler is doing, and injects the faults. */
  #supervise(getWorker: () => Worker): Middleware {
    return (_input, { handler, step, runChildren }, next) => {
      const lost = this.#lostSteps.get(handler);
      const runBody = async (body: (context: StepContext) => unknown, context: StepContext) => {
        const value = await body(context);
        if (lost !== undefined && !lost.has(context.idempotencyKey)) {
          lost.add(context.idempotencyKey);
          await this.#lose(getWorker(), 'released');
        }
        return value;
      };

      const track = (body: (context: StepContext) => unknown, context: StepContext) =>
        this.#track('steps', () => runBody(body, context));
      const trackUndo = (options: StepOptions<never> | ChildrenOptions<never> | undefined) => {
        const undo = options?.undo;
        if (typeof undo !== 'function') return options;
        const tracked = (value: never, context: UndoContext) =>
          track(() => undo(value, context), context);
        return { ...options, undo: tracked };
      };

      const tracked: Pick<HandlerContext, 'step' | 'runChildren'> = {
        step: (name, body, options) =>
          step(
            name,
            markAsWrapper(body, (context: StepContext) => track(body, context)),
            trackUndo(options) as never,
          ) as never,
        runChildren: (name, children, options) =>
          runChildren(name, children, trackUndo(options) as never),
      };

      return this.#track('handlers', async () => {
        const result = await next(tracked);
        const fault = this.#handlersToLose.indexOf(handler);
        if (fault >= 0) {
          this.#handlersToLose.splice(fault, 1);
          await this.loseWorker(getWorker());
        }
        return result;
      });
    };
  }

  /**
   * Counts `work` as an activity of the current attempt. The clock waits for an attempt, unless the
   * handler, or each of its running steps, is in `sleep` or in a backoff.
   */
  async #track<Value>(kind: ActivityKind, work: () => Promise<Value>): Promise<Value> {
    // The owner is the attempt whose code is calling, or null if the test itself is calling.
    const owner = getCurrentOwner();
    if (owner === null) return work();

    const activity = this.#activities.get(owner.epoch) ?? {
      handlers: 0,
      steps: 0,
      sleeps: 0,
      isIdle: false,
    };
    this.#activities.set(owner.epoch, activity);

    // The worker calls an attempt idle while it waits for the retry of a step, or for its batch.
    owner.onIdleChanged ??= (isIdle) => {
      if (activity.isIdle === isIdle) return;
      activity.isIdle = isIdle;
      this.#updateBusy(owner.epoch, activity);
    };

    activity[kind]++;
    this.#updateBusy(owner.epoch, activity);
    try {
      return await work();
    } finally {
      activity[kind]--;
      this.#updateBusy(owner.epoch, activity);
    }
  }

  #updateBusy(epoch: number, { handlers, steps, sleeps, isIdle }: Activity): void {
    // A handler is assumed to await its running steps, so it does not count in addition to them.
    const inProgress = Math.max(handlers, steps);
    const waitingForClock = sleeps + (isIdle ? 1 : 0);
    if (inProgress > waitingForClock)
      this.#busy.getOrInsertComputed(epoch, () => Promise.withResolvers<void>());
    else this.#markIdle(epoch);
  }

  #markIdle(epoch: number): void {
    this.#busy.get(epoch)?.resolve();
    this.#busy.delete(epoch);
  }

  #runControllers(): void {
    const { leadership } = this.#manager.replica;
    for (const { heartbeat } of this.#connections) {
      if (heartbeat !== null)
        leadership?.recordHeartbeat(nodeId(heartbeat.nodeId), session(heartbeat.session));
    }
    leadership?.tick(this.#clock.nowMs());
    leadership?.iterate();
  }

  /** Runs the controllers and waits for the handlers, until nothing changes at this time. */
  async #settle(): Promise<void> {
    const { replica } = this.#manager;
    const clock = this.#clock;
    for (;;) {
      this.#runControllers();
      await clock.idle();

      const busy = [...this.#busy];
      const { revision } = replica.state;
      if (busy.length === 0 && revision === this.#lastChange.revision) return;
      this.#lastChange = { revision, at: clock.nowMs() };

      if (busy.length > 0)
        await clock.waitReally(
          Promise.all(busy.map(([, { promise }]) => promise)),
          this.#handlerWaitMs,
        );
      // A handler that is still busy has used up `handlerWait`, so the clock moves on without it.
      for (const [epoch, waited] of busy) {
        if (this.#busy.get(epoch) === waited) this.#markIdle(epoch);
      }
    }
  }

  /**
   * The distance to the next known event. Housekeeping, such as retention, may be a little late.
   */
  #getStepMs(): number {
    const { replica } = this.#manager;
    const { state } = replica;
    const now = replica.clusterMs();
    const distances = [
      this.#clock.untilDueMs,
      (nextDueMs(state) ?? now) - now,
      state.schedules.untilDueMs(now, replica.dateMs()),
      Math.max(HOUSEKEEPING_MS, STEP_SHARE * (this.#clock.nowMs() - this.#lastChange.at)),
    ];
    return Math.ceil(Math.min(...distances.filter((ms) => ms > 0)));
  }
}

import type { Caller } from '../../../src/manager/shared/roles.ts';
import type { Json } from '../../../src/model/task.ts';
import { sleep } from '../../../src/shared/clock.ts';
import type { ConnectionPort } from '../../../src/worker/connection/port.ts';
import { createHandlerExecutor } from '../../../src/worker/executors/handler/handler.ts';
import { KeptRuns } from '../../../src/worker/executors/handler/kept-runs.ts';
import { createIdentity, type WorkerIdentity } from '../../../src/worker/identity.ts';
import {
  type HandlerContext,
  type Handlers,
  PostponeError,
  Worker,
} from '../../../src/worker/index.ts';
import { SimFailure } from '../../support/simulated/failure.ts';
import type { SimRandom } from '../../support/simulated/random.ts';
import type { Process } from '../../support/simulated/scheduler.ts';
import type { Heard } from '../checkers/prefetch.ts';
import { isWorkflowId } from '../checkers/workflows.ts';
import { simulateMailers } from '../probation/mailers.ts';
import { simulateServers } from '../services/services.ts';
import { createStepHandlers } from '../steps/steps.ts';
import { simulatePrograms } from '../tasks/programs.ts';
import { SimVolumes, USAGE } from '../volumes/volumes.ts';
import { checkResults } from '../workflows/graphs.ts';
import type { WorkInput } from '../workload.ts';
import type { World } from './world.ts';

const SLOTS = 6;

/** The garbage collector must not decide the course of a simulation. */
const holdStrongly = <Run>(run: Run) => ({ deref: () => run });

/**
 * A machine that serves one node: the real worker, with handlers that sleep, fail or hang, and
 * report to the checkers.
 */
export class SimWorker {
  /** What the machine measures. */
  usage = USAGE;
  /** The worker's token. A change takes effect with the worker's next connection. */
  caller: Caller | null = null;
  readonly nodeId: string;
  readonly #zone: string;
  readonly #world: World;
  readonly #random: SimRandom;
  /** Its state folder outlives crashes. */
  readonly #identity: WorkerIdentity;
  readonly #volumes: SimVolumes;
  process: Process | null = null;
  worker: Worker | null = null;
  /** A stop was requested but has not completed. */
  stopping = false;
  /** The runs that obey their abort signal. Stubborn and deadly runs do not. */
  readonly #abortableRuns = new Set<object>();
  /** What the current process has heard from the leader, and the runs that use its slots. */
  #heard: Heard = { revision: 0, arrivedAt: new Map(), stopped: new Set() };
  #slotRuns = new Set<object>();
  #hasLostPrefetched = false;

  constructor(world: World, nodeId: string, zone: string, random: SimRandom) {
    this.#world = world;
    this.nodeId = nodeId;
    this.#zone = zone;
    this.#volumes = new SimVolumes(world, nodeId);
    this.#random = random;
    this.#identity = createIdentity(nodeId, random.fork('identity'));
  }

  start(): void {
    if (this.process !== null) return;

    const world = this.#world;
    const process = world.newProcess(this.nodeId);
    this.process = process;
    this.#heard = { revision: 0, arrivedAt: new Map(), stopped: new Set() };
    this.#slotRuns = new Set();

    process.at(0, 'worker', () => {
      const handlers = this.#createHandlers(process);
      const servers =
        (world.plan.exclusive || world.plan.services) &&
        simulateServers(
          world,
          process,
          this.nodeId,
          simulatePrograms(world, process, this.nodeId, this.#random.fork('programs')),
        );

      const worker = new Worker({
        nodeId: this.nodeId,
        managers: world.addresses,
        labels: { zone: this.#zone },
        capacity: { cpuMillis: 4000, memoryMiB: 2048, slots: SLOTS },
        devices: { gpu: ['0', '1', '2'] },
        handlers,
        advertise: this.nodeId,
        executors: {
          handler: createHandlerExecutor({
            handlers,
            clock: process.clock,
            logger: world.logger(process),
            maxBlockMs: 300_000,
            ...(world.plan.keepsRuns !== false && { keptRuns: new KeptRuns(holdStrongly) }),
          }),
          ...(servers && {
            exec: world.plan.mailers
              ? simulateMailers(world, process, this.nodeId, servers)
              : servers,
            ...(world.plan.services && { container: servers }),
          }),
        },
        connection: this.#overhear(
          process,
          world.lines(process, this.nodeId, this.#random.fork('lines'), () => this.caller),
        ),
        identity: this.#identity,
        ...(world.plan.services && { volumeStore: this.#volumes, measureUsage: () => this.usage }),
        clock: process.clock,
        random: this.#random.fork('worker'),
        logger: world.logger(process),
      });
      this.worker = worker;

      worker.failed.then(
        (error) => {
          if (!process.alive) return;
          // Another start of the same node, or an operator, took its place.
          world.note(`${this.nodeId} gives up: ${error.message}`);
          world.stats.workersTakenOver++;
          this.#end(process);
          world.scheduler.at(500, null, 'restart', () => this.start());
        },
        () => {},
      );

      worker.start().catch((error: unknown) => {
        if (process.alive && !this.stopping)
          world.scheduler.breakWith(
            new SimFailure(
              'worker',
              `${this.nodeId} failed to start: ${error instanceof Error ? error.stack : String(error)}`,
            ),
          );
      });
    });
  }

  #createHandlers(process: Process): Handlers {
    const world = this.#world;
    return {
      ...(world.plan.steps && createStepHandlers(world, process)),
      ...world.plan.handlers?.(process),
      work: {
        concurrency: this.nodeId === 'w2' ? 4 : 6,
        input: {
          '~standard': {
            version: 1,
            vendor: 'sim',
            validate: (value) => this.#validate(value),
          },
        },
        run: (input: unknown, context: HandlerContext) => {
          if (world.planted.runTwice === true)
            this.#work(process, input as WorkInput, context).catch((error: unknown) => {
              if (error instanceof SimFailure) world.scheduler.breakWith(error);
            });
          if (!isWorkflowId(context.taskId))
            return this.#work(process, input as WorkInput, context);
          return checkResults(world.oracle.workflows, context).then(
            () => this.#work(process, input as WorkInput, context),
            (error: unknown) => {
              if (error instanceof SimFailure) world.scheduler.breakWith(error);
              throw error;
            },
          );
        },
      },
    };
  }

  /**
   * Simulates SIGTERM. Calls `then` after the worker exits, unless something else killed it first.
   */
  stop(how: { readonly drainMs: number; readonly graceMs: number }, then: () => void): void {
    const { process, worker } = this;
    if (process === null || worker === null || this.stopping) return;

    this.#world.note(`${this.nodeId} is stopped: drain ${how.drainMs} ms, grace ${how.graceMs} ms`);
    this.#world.stats.workerStops++;
    this.stopping = true;

    process.at(0, 'SIGTERM', () => {
      worker.close({ timeout: how.drainMs, stopTimeout: how.graceMs }).then(
        () => {
          if (!process.alive) return;
          if (this.#abortableRuns.size > 0)
            this.#world.scheduler.breakWith(
              new SimFailure(
                'worker',
                `${this.nodeId} has stopped, but ${this.#abortableRuns.size} handlers are still running`,
              ),
            );
          this.#world.note(`${this.nodeId} has stopped`);
          this.#end(process);
          then();
        },
        (error: unknown) =>
          this.#world.scheduler.breakWith(
            new SimFailure('worker', `${this.nodeId} did not stop cleanly: ${String(error)}`),
          ),
      );
    });
  }

  crash(): void {
    if (this.process === null) return;
    this.#world.note(`${this.nodeId} crashes`);
    this.#world.stats.workerCrashes++;
    this.#end(this.process);
  }

  #end(process: Process): void {
    process.end();
    this.#world.runs.died(this.nodeId);
    if (this.process === process) {
      this.process = null;
      this.worker = null;
      this.stopping = false;
      this.#abortableRuns.clear();
    }
  }

  /** Shows each assignment update to the checker of prefetching, just before the worker reads it. */
  #overhear(process: Process, connection: ConnectionPort): ConnectionPort {
    const heard = this.#heard;
    const { prefetch } = this.#world.oracle;
    const watch = connection.watch.bind(connection);
    const onPrefetched = (): void => this.#losePrefetched(process);

    connection.watch = async (...call) => {
      const opened = await watch(...call);
      if (opened.kind !== 'ok') return opened;
      const lines = (async function* () {
        for await (const update of opened.lines) {
          const before = heard.arrivedAt.size;
          prefetch.hear(heard, update, process.clock.nowMs());
          if (heard.arrivedAt.size > before) onPrefetched();
          yield update;
        }
      })();
      return { ...opened, lines };
    };
    return connection;
  }

  /**
   * A crash at a random time would seldom hit the few milliseconds in which prefetched tasks wait. So
   * in seeds with an even number, each worker crashes once, just after it has received such tasks.
   */
  #losePrefetched(process: Process): void {
    const { plan, scheduler } = this.#world;
    if (!plan.quickBacklog || plan.seed % 2 === 1 || this.#hasLostPrefetched) return;
    this.#hasLostPrefetched = true;
    process.at(0, 'crash', () => {
      scheduler.at(100, null, 'restart', () => this.start());
      this.crash();
    });
  }

  /** Under a random workload, one of three or more workers is faulty until the world is healed. */
  get #fault(): 'broken' | 'outdated' | null {
    const { plan, healthySinceMs } = this.#world;
    if (this.nodeId !== 'w3' || plan.clients === 0 || healthySinceMs !== null) return null;
    return plan.seed % 3 === 0 ? 'outdated' : 'broken';
  }

  #validate(value: unknown) {
    const isTooNew = this.#fault === 'outdated' && (value as WorkInput).ms === 50;
    return isTooNew ? { issues: [{ message: 'too new' }] } : { value };
  }

  async #work(process: Process, input: WorkInput, context: HandlerContext): Promise<Json> {
    const { runs, scheduler } = this.#world;
    const slotRuns = this.#slotRuns;
    let run: ReturnType<typeof runs.started>;
    try {
      if (
        input.padding !== undefined &&
        !input.padding.startsWith(`${context.taskId.split(':')[0]} `)
      )
        throw new SimFailure('payloads', `${context.taskId} got the input of another task`);
      run = runs.started(context, this.nodeId, scheduler.nowMs);
      const [{ taskId, epoch }, freeSlots] = [context, SLOTS - slotRuns.size];
      this.#world.oracle.prefetch.started(
        this.#heard,
        taskId,
        epoch,
        freeSlots,
        process.clock.nowMs(),
      );
    } catch (error) {
      // Throwing into the worker would only fail the attempt.
      scheduler.breakWith(error);
      throw error;
    }

    if (input.fate !== 'stubborn' && input.fate !== 'deadly') this.#abortableRuns.add(run);
    // A worker frees the slot of a superseded attempt even if its code ignores the signal.
    if (input.fate !== 'stubborn' && input.fate !== 'deadly') slotRuns.add(run);
    const aborted = new Promise<void>((resolve) => {
      if (context.signal.aborted) resolve();
      else context.signal.addEventListener('abort', () => resolve(), { once: true });
    });

    try {
      if (this.#fault === 'broken') throw plainError('this node is broken');
      if (this.#world.plan.clients > 0 && context.epoch % 23 === 0)
        throw new PostponeError(100, {
          queue: context.epoch % 3 === 0,
          group: context.epoch % 3 === 1,
        });
      if (input.ms > 500 / this.#world.plan.haste && this.#random.chance(0.5))
        context.progress(
          context.epoch % 2 === 0 ? 0.5 : { epoch: context.epoch },
          `half of ${context.taskId}`,
        );

      if (input.fate === 'deadly') {
        await sleep(process.clock, input.ms);
        // As systemd does.
        scheduler.at(100, null, 'restart', () => this.start());
        this.crash();
        return await new Promise<never>(() => {});
      }

      if (input.fate === 'hang') await aborted;
      else if (input.fate === 'stubborn') await sleep(process.clock, input.ms);
      else await Promise.race([spend(process, input, context), aborted]);
      if (context.signal.aborted && input.fate !== 'stubborn') {
        runs.stats.aborts++;
        throw plainError('stopped');
      }
      if (input.fate === 'fail' || (input.fate === 'failFirst' && context.attempt === 1))
        throw plainError(`${input.fate} in attempt ${context.attempt}`);

      const value = {
        taskId: context.taskId,
        epoch: context.epoch,
        draw: this.#random.uint32(),
        // A large input gives a large result.
        ...(input.padding !== undefined && { padding: input.padding }),
      };
      runs.ended(run, 'released', value);
      return value;
    } catch (error) {
      runs.ended(run, 'threw', null);
      throw error;
    } finally {
      this.#abortableRuns.delete(run);
      slotRuns.delete(run);
    }
  }
}

/** The text of one log line of the attempt with this epoch. */
export const logLine = (epoch: number, line: number): string => `${epoch} ${line}`;

async function spend(
  { clock }: Process,
  { ms, lines = 0 }: WorkInput,
  { epoch, signal, log }: HandlerContext,
): Promise<void> {
  for (let line = 0; line < lines && !signal.aborted; line++) {
    log(logLine(epoch, line));
    await sleep(clock, ms / lines);
  }
  if (lines === 0) await sleep(clock, ms);
}

/**
 * An error without a stack trace. Its text goes into the log, so it must not depend on the build or
 * directory.
 */
const plainError = (message: string): Error =>
  Object.assign(new Error(message), { stack: undefined });

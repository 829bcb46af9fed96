import pLimit from 'p-limit';
import { QuorateClient } from '../../../../src/client/index.ts';
import { isLongHistory } from '../../../../src/model/steps/history.ts';
import { sleep } from '../../../../src/shared/clock.ts';
import type { HandlerContext } from '../../../../src/worker/index.ts';
import { SimFailure } from '../../../support/simulated/failure.ts';
import type { Process } from '../../../support/simulated/scheduler.ts';
import { Scenario } from '../../story.ts';
import { Bank, BankError } from './bank.ts';
import { interpret, type Job } from './interpret.ts';
import { type Program, RETRY } from './programs.ts';
import type { Result } from './reference.ts';

/** A `silent` worker is lost by its lease, and then continues with its stale attempts. */
export const FAULTS = ['crash', 'failover', 'silent', 'deploy', 'cancel'] as const;
export type Fault = (typeof FAULTS)[number];

/** What the workers do with a handler after a wait, if they have the choice. */
export const WAYS = ['replayed', 'continued'] as const;
export type Way = (typeof WAYS)[number];

/** The signals that each task gets. Two have the same value, which must not make them one. */
export const CHAT = ['hello', 'hello', 'bye'];

/** What could be seen of one task and its descendants from outside the engine. */
export class Trial {
  readonly bank = new Bank();
  /** The outcomes that each task saw, by its path and the call's name, in order of first sight. */
  readonly seen = new Map<string, Map<string, string>>();
  /** The faults, by the point at which each strikes. */
  readonly faults: ReadonlyMap<number, Fault>;
  /** A point is a commit, the start of a run, either end of a step's body, or a new outcome. */
  points = 0;
  /** How often a handler was called. */
  runs = 0;
  result: Result | null = null;

  constructor(faults: Iterable<readonly [number, Fault]>) {
    this.faults = new Map(faults);
  }
}

const TIMING = {
  tickMs: 50,
  electionTicks: 6,
  heartbeatTicks: 2,
  workerHeartbeatMs: 300,
  leaseMs: 900,
  writeTimeoutMs: 2000,
  flushIntervalMs: 250,
  upgradeAfterMs: 100,
  verifyIntervalMs: 20_000,
};

function ignoreAbsentTask(error: { readonly code?: string }): void {
  if (error.code !== 'taskFinished' && error.code !== 'taskNotFound') throw error;
}

/** Runs programs, one at a time, on three managers and two workers in virtual time. */
export class ProgramCluster {
  readonly scenario: Scenario;
  readonly #client: QuorateClient;
  readonly #trials = new Map<string, Trial>();
  readonly #limiters = new Map<Process, ReturnType<typeof pLimit>>();
  readonly #way: Way;
  readonly #hasRateLimit: boolean;
  #current: Trial | null = null;
  /** The node that started a handler most recently. */
  #nodeId = 'w1';
  #faultsInProgress = 0;

  constructor(seed: number, way: Way = 'replayed') {
    this.#way = way;
    this.#hasRateLimit = seed % 4 !== 0;
    this.scenario = new Scenario('reference', seed, {
      managers: 3,
      workers: 2,
      timing: TIMING,
      hurried: null,
      keepsRuns: way === 'continued',
      maxFinishedTasks: 20,
      maxPendingCommands: 20_000,
      handlers: (process) => ({
        program: {
          errors: [BankError],
          run: (job: Job, context: HandlerContext) => this.#handle(process, job, context),
        },
      }),
    });

    const { world, random } = this.scenario;
    const process = world.newProcess('c1');
    this.#client = new QuorateClient({
      managers: world.addresses,
      transport: world.callPort(process, process.name),
      clock: process.clock,
      random: random.fork('client'),
      tryTimeout: 1000,
    });

    const { onCommit } = world.raft;
    world.raft.onCommit = (mark) => {
      onCommit?.(mark);
      this.#passPoint();
    };
  }

  /** Fills in `trial`. Resolves when the task and its descendants have ended. */
  async run(program: Program, trial: Trial): Promise<void> {
    const { scenario } = this;
    const id = `program-${this.#trials.size}`;
    this.#trials.set(id, trial);
    await scenario.until('the nodes', () => scenario.leader?.replica?.state.nodes.size === 2);
    if (this.#hasRateLimit && this.#trials.size === 1)
      await this.#client.queues.upsert('program', {
        rateLimit: { max: 1000, per: '1s', burst: 1000 },
      });

    this.#current = trial;
    await this.#client.submit('program', { path: '', program, id }, { id, ...RETRY });
    for (const [index, value] of CHAT.entries()) {
      await scenario.world.scheduler.sleep(60 * index);
      await this.#client.signal(id, 'chat', value).catch(ignoreAbsentTask);
    }
    await scenario.until(`the end of ${id}`, () => scenario.world.oracle.state.tasks.size === 0);
    this.#current = null;

    const { state, result } = await this.#client.getTask(id);
    const [error] = result?.errors ?? [];
    if (state === 'succeeded') trial.result = { value: result?.value };
    else if (state === 'cancelled') trial.result = { error: state };
    else trial.result = { error: String(error?.code ?? error?.name ?? result?.error) };

    await scenario.until('the end of the faults', () => this.#faultsInProgress === 0);
    await scenario.until('the release of the shared limiters', () =>
      scenario.world.workers.every(
        ({ process }) => !process || !this.#limiters.get(process)?.activeCount,
      ),
    );
  }

  #handle(process: Process, job: Job & { id?: string }, context: HandlerContext): Promise<number> {
    const trial = this.#trials.get(job.id ?? '') as Trial;
    const seen = trial.seen.get(job.path) ?? new Map<string, string>();
    trial.seen.set(job.path, seen);

    const violate = (check: string, name: string, text: string): void =>
      // Throwing into the worker would only fail the attempt.
      this.scenario.world.scheduler.breakWith(new SimFailure(check, `${job.path} ${name} ${text}`));

    const limit = this.#limiters.get(process) ?? pLimit(2);
    this.#limiters.set(process, limit);
    let position = 0;
    this.#nodeId = process.name;
    this.#passPoint();
    trial.runs++;

    // Only a run with a long history is kept. Each read adds an entry, but no point.
    if (this.#way === 'continued')
      for (let count = 0; !isLongHistory(count); count++) context.getCheckpoint(`padding ${count}`);

    return interpret(job, {
      bank: trial.bank,
      limit,
      continueAsNew: (_name, next) => context.continueAsNew({ ...next, id: job.id }),
      step: (name, { ms, maxAttempts }, body) =>
        context.step(
          name,
          async ({ idempotencyKey }) => {
            this.#passPoint();
            if (ms > 0) await sleep(process.clock, ms);
            this.#passPoint();
            return body(idempotencyKey);
          },
          maxAttempts === null ? {} : { maxAttempts },
        ),
      sleep: (name, ms) => context.sleep(name, ms),
      waitForSignal: (_name, signal, timeout) =>
        context.waitForSignal(signal, { timeout, concurrent: true }),
      runChildren: (name, jobs, allowFailure) =>
        context.runChildren(
          name,
          jobs.map((each) => ({
            name: 'program',
            input: { ...each, id: job.id },
            allowFailure,
            ...RETRY,
          })),
        ),
      setCheckpoint: (_name, value) => context.setCheckpoint('cursor', value),
      getCheckpoint: () => context.getCheckpoint('cursor'),
      nonCancellable: (body) => context.nonCancellable(body),
      observe: (name, outcome) => {
        if (!seen.has(name)) {
          seen.set(name, outcome);
          this.#passPoint();
        }
        const first = [...seen][position++]?.join(': ');
        if (first !== `${name}: ${outcome}`)
          violate('every run sees the same', name, `gives ${outcome}, in place of ${first}`);
      },
    });
  }

  /** Counts a point of the current trial, and injects the fault that is planned for that point. */
  #passPoint(): void {
    const fault = this.#current?.faults.get(this.#current.points++);
    if (fault === undefined) return;

    const { scheduler } = this.scenario.world;
    this.#faultsInProgress++;
    scheduler.at(0, null, fault, () =>
      this.#inject(fault).then(
        () => this.#faultsInProgress--,
        (error: unknown) => scheduler.breakWith(error),
      ),
    );
  }

  async #inject(fault: Fault): Promise<void> {
    const { scenario } = this;
    const { world } = scenario;
    if (fault === 'cancel') {
      await this.#client.cancel(`program-${this.#trials.size - 1}`).catch(ignoreAbsentTask);
      return;
    }

    if (fault === 'failover') {
      const leader = await scenario.until('a leader', () => scenario.leader);
      world.crashManager(leader);
      await world.scheduler.sleep(2 * TIMING.electionTicks * TIMING.tickMs);
      return world.startManager(leader);
    }

    const worker = world.workers.find(({ nodeId }) => nodeId === this.#nodeId);
    const process = worker?.process;
    if (fault === 'silent') {
      process?.pause();
      await world.scheduler.sleep(1.5 * TIMING.leaseMs);
      return process?.resume();
    }
    if (fault === 'deploy') return worker?.stop({ drainMs: 0, graceMs: 100 }, () => worker.start());
    worker?.crash();
    worker?.start();
  }
}

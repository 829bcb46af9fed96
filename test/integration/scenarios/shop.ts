/**
 * An application whose workers run as a service. The manager and all workers are real. Only the
 * processes are fake: when the machine is told to run a program such as `v1`, the shop starts a
 * worker with the handlers of that program.
 */
import type { Worker } from '../../../src/index.ts';
import type { Handlers } from '../../../src/protocol/handlers.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
} from '../../../src/worker/executors/executor.ts';
import type { Application } from './scenario.ts';

const STEP_MS = 250;
const MAX_WAIT_MS = 600_000;
const DEFAULT_SLOTS = 10;

/** The outcome of a process that has been stopped. It is plain data, so it suits every build. */
const STOPPED = createOutcome('cancelled', {});

export interface JobOptions {
  readonly maxAttempts?: number;
  readonly backoff?: { readonly delay: string };
}

export interface ShopProcess {
  readonly program: string;
  /** How long the process has been running. */
  ageMs(): number;
}

/** Returns the handlers of a process, or null if the process does not start a worker yet. */
export type Program = (process: ShopProcess) => Handlers | null;

interface Instance extends ShopProcess {
  readonly assignment: Assignment;
  worker: Worker | null;
  /** Set when the machine has asked the process to stop. */
  signal: { readonly graceMs: number; exit(): void } | null;
}

export class Shop {
  readonly #app: Application;
  readonly #programs: Record<string, Program>;
  readonly #slots: number;
  readonly #instances = new Set<Instance>();
  #jobCount = 0;
  #load: { readonly everyMs: number; dueAt: number; submit(): PromiseLike<unknown> } | null = null;

  /** A program that is not listed, such as a web server, runs without a worker. */
  constructor(app: Application, programs: Record<string, Program>, slots = DEFAULT_SLOTS) {
    this.#app = app;
    this.#programs = programs;
    this.#slots = slots;
  }

  /** Starts the machine, and deploys the first release. */
  async open(services: Record<string, ServiceDefinition>): Promise<void> {
    const executors = { exec: this.#createExecutor() };
    const machine = { nodeId: 'machine', advertise: '127.0.0.1', handlers: {}, executors };
    await this.#app.cluster.startWorker({ ...machine, capacity: { slots: 50 } });
    const { rolledBack } = await this.deploy(services);
    if (rolledBack) throw new Error('the first release has failed');
  }

  /** The running processes, oldest first. */
  get processes(): ShopProcess[] {
    return [...this.#instances];
  }

  runs(program: string): boolean {
    return this.processes.some((each) => each.program === program);
  }

  hasWorker(program: string): boolean {
    return [...this.#instances].some((each) => each.program === program && each.worker !== null);
  }

  /** A task's id decides which version gets the task, so random ids would change the figures. */
  submit(name: string, input: unknown = null, options: JobOptions = {}) {
    return this.#app.client.submit(name, input, { id: `job-${this.#jobCount++}`, ...options });
  }

  /** Calls `submit` whenever time passes, until `finish` is called. */
  setLoad(perSecond: number, submit: () => PromiseLike<unknown>): void {
    this.#load = { everyMs: 1000 / perSecond, dueAt: this.#app.cluster.now(), submit };
  }

  /** Each service has two replicas, unless it says otherwise. */
  async apply(services: Record<string, ServiceDefinition>): Promise<void> {
    const entries = Object.entries(services).map(([name, own]) => [name, { replicas: 2, ...own }]);
    await this.#app.client.apply({ name: 'shop', services: Object.fromEntries(entries) });
  }

  async deploy(services: Record<string, ServiceDefinition>) {
    await this.apply(services);
    return this.untilRolledOut();
  }

  /** `rolledBack` is 1 if `apply` would exit with an error, and otherwise 0. */
  async untilRolledOut(): Promise<{ rolledBack: number; rolloutSeconds: number }> {
    const { cluster, client } = this.#app;
    const startedAt = cluster.now();
    const listStates = async () =>
      (await client.services.list()).map(({ rollout }) => rollout.state);

    await this.until(async () =>
      (await listStates()).every((state) => state !== 'progressing' && state !== 'rollingBack'),
    );
    const isComplete = (await listStates()).every((state) => state === 'complete');
    const rolloutSeconds = Math.ceil((cluster.now() - startedAt) / 1000);
    return { rolledBack: isComplete ? 0 : 1, rolloutSeconds };
  }

  async elapse(ms: number): Promise<void> {
    const endsAt = this.#app.cluster.now() + ms;
    await this.until(() => this.#app.cluster.now() >= endsAt);
  }

  /** Ends the load, and gives the remaining jobs time to end. */
  async finish(): Promise<void> {
    this.#load = null;
    await this.until(() => [...this.#instances].every(({ signal }) => signal === null));
    await this.#app.finish('10m');
  }

  async until(isDone: () => boolean | Promise<boolean>): Promise<void> {
    const { cluster, client } = this.#app;
    const deadline = cluster.now() + MAX_WAIT_MS;
    while (!(await isDone())) {
      if (cluster.now() > deadline)
        throw new Error(`waited in vain: ${JSON.stringify(await client.services.list())}`);

      for (const load = this.#load; load && load.dueAt <= cluster.now(); load.dueAt += load.everyMs)
        await load.submit();
      await cluster.advance(STEP_MS);
      for (const instance of this.#instances) await this.#play(instance);
    }
  }

  #createExecutor(): Executor {
    const { cluster } = this.#app;
    return {
      start: (assignment, hooks) => {
        const { run } = assignment;
        const program = run.type === 'exec' ? run.argv.join(' ') : '';
        const startedAt = cluster.now();
        const ageMs = () => cluster.now() - startedAt;
        const instance: Instance = { program, ageMs, assignment, worker: null, signal: null };
        this.#instances.add(instance);
        queueMicrotask(() => hooks.onStarted?.());

        let resolve: (outcome: ExecutionOutcome) => void;
        const done = new Promise<ExecutionOutcome>((settle) => {
          resolve = settle;
        });
        const exit = () => resolve(STOPPED);
        return {
          done,
          stop(reason, graceMs) {
            if (reason === 'shutdown') exit();
            else instance.signal = { graceMs, exit };
          },
        };
      },
    };
  }

  /** Lets a process start its worker, or close its worker and exit. */
  async #play(instance: Instance): Promise<void> {
    const { worker, signal, program, assignment } = instance;
    if (signal !== null) {
      this.#instances.delete(instance);
      if (worker === null) return signal.exit();
      return withEnvironmentOf(assignment, () => {
        void worker.close({ timeout: signal.graceMs / 2, stopTimeout: 0 }).then(signal.exit);
        return this.#app.cluster.advance(0);
      });
    }

    const handlers = worker === null ? this.#programs[program]?.(instance) : null;
    if (!handlers) return;
    await withEnvironmentOf(assignment, async () => {
      instance.worker = await this.#app.startWorker({ handlers, capacity: { slots: this.#slots } });
    });
  }
}

/**
 * A worker reads its instance from the environment whenever it registers, which it does when it
 * starts and when it begins to close. All workers here share one environment, so they take turns.
 */
async function withEnvironmentOf({ taskId, epoch }: Assignment, register: () => Promise<void>) {
  const variables = {
    QUORATE_TASK_ID: taskId,
    QUORATE_EPOCH: String(epoch),
    QUORATE_STOP_TIMEOUT_MS: '10000',
  };
  Object.assign(process.env, variables);
  try {
    await register();
  } finally {
    for (const name of Object.keys(variables)) delete process.env[name];
  }
}

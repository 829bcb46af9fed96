import type { Clock, Timer } from '../../../clock.js';
import type { Logger } from '../../../logger.js';
import type { ClusterMark } from '../../../protocol/timeline.js';
import type { Assignment } from '../../../protocol/worker-schemas.js';
import { NO_GPUS } from '../exec/exec.js';
import { type Executor, type ExecutorHooks, failure, type RunningAttempt } from '../executor.js';
import { type AttemptContext, ContainerAttempt } from './attempt.js';
import { Engine, type Listed } from './client.js';
import { type Given, NOTHING_GIVEN, variablesOf } from '../../resources/attempt-resources.js';
import { Guard } from './reaper.js';
import type { ContainerRules } from './policy.js';

export interface ContainerOptions {
  /** The engine's unix socket. */
  readonly socket: string;
  readonly rules: ContainerRules;
  readonly limits: AttemptContext['limits'];
  /**
   * Whether this node offers GPUs. If it does, a container sees only the GPUs that its task has.
   */
  readonly hasGpus: () => boolean;
  /**
   * `key` stays the same over restarts of the worker, and `start` is new each time (hexadecimal).
   * `cluster` is null before the first registration.
   */
  readonly worker: {
    readonly key: string;
    readonly start: string;
    readonly nodeId: string;
    readonly cluster: ClusterMark | null;
  };
  /**
   * Whether the container of this attempt is still needed: the attempt runs, or its end was not
   * acknowledged yet.
   */
  readonly wanted: (epoch: number) => boolean;
  /** Called when `available` changes. */
  readonly onChange: () => void;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** An attempt whose container an earlier process of this worker has started. */
export interface Survivor {
  readonly assignment: Assignment;
  readonly ranMs: number;
}

const WORKER = 'quorate.worker';
const EPOCH = 'quorate.epoch';
const ASSIGNMENT = 'quorate.assignment';

/** How often the worker lists its containers. */
const SWEEP_MS = 10_000;
/** The same while the engine does not answer, or an ended container waits for its removal. */
const SWEEP_SOON_MS = 1000;
const LIST_TIMEOUT_MS = 5000;
const LAST_SWEEP_MS = 10_000;

/**
 * Runs attempts in containers. It lists the containers of this worker at intervals, and removes
 * those that are not needed any more. While the engine does not answer, the worker does not offer
 * to run containers.
 */
export class ContainerExecutor implements Executor {
  readonly #options: ContainerOptions;
  readonly #engine: Engine;
  readonly #context: Omit<AttemptContext, 'defaults' | 'variables'>;
  /** Containers of an earlier process of this worker, by epoch. */
  readonly #found = new Map<number, string>();
  /** null until the first container is started. */
  #guard: Guard | null = null;
  /** null until it was asked for the first time. */
  #engineAnswers: boolean | null = null;
  #timer: Timer | null = null;
  #nextSweepMs = Number.POSITIVE_INFINITY;
  #sweeping: Promise<void> = Promise.resolve();
  /** Attempts that wait until the engine answers. */
  #engineWaiters: (() => void)[] = [];
  #closed = false;

  constructor(options: ContainerOptions) {
    this.#options = options;
    const { rules, clock, logger, worker } = options;
    this.#engine = new Engine(options.socket);
    this.#context = {
      engine: this.#engine,
      rules,
      limits: options.limits,
      clock,
      logger,
      nodeId: () => worker.nodeId,
      labels: (assignment) => ({
        [WORKER]: worker.key,
        'quorate.cluster': worker.cluster?.id ?? '',
        'quorate.node': worker.nodeId,
        'quorate.task': assignment.taskId,
        [EPOCH]: String(assignment.epoch),
        [ASSIGNMENT]: JSON.stringify({
          ...assignment,
          run: {
            type: 'container',
            image: assignment.run.type === 'container' ? assignment.run.image : '',
          },
        }),
      }),
      nameOf: (epoch) => this.#nameOf(epoch),
      engineBack: () => this.#engineBack(),
    };
  }

  /** Whether the engine answers. */
  get available(): boolean {
    return this.#engineAnswers === true;
  }

  /**
   * Finds containers that an earlier process has left. The caller must start their attempts like
   * new ones. start() then continues with the container.
   */
  async open(): Promise<Survivor[]> {
    const survivors: Survivor[] = [];
    await this.#sweep((listed) => {
      const survivor = this.#survivorOf(listed);
      if (survivor !== null) survivors.push(survivor);
      return survivor !== null;
    });
    if (survivors.length > 0)
      this.#guard ??= new Guard(
        this.#options.socket,
        this.#options.worker.start,
        this.#options.logger,
      );
    // With the new name they belong to this process, and the guard of the earlier one does not
    // remove them.
    await Promise.all(
      [...this.#found].map(([epoch, id]) =>
        this.#engine.rename(id, this.#nameOf(epoch)).catch(() => {}),
      ),
    );
    // If a task has two attempts, the newer one must be started last.
    return survivors.sort((a, b) => a.assignment.epoch - b.assignment.epoch);
  }

  start(
    assignment: Assignment,
    hooks: ExecutorHooks,
    given: Given = NOTHING_GIVEN,
  ): RunningAttempt {
    const { run, epoch } = assignment;
    if (run.type !== 'container')
      return {
        stop() {},
        done: Promise.resolve(failure(`container executor: cannot run a task of type ${run.type}`)),
      };
    this.#guard ??= new Guard(
      this.#options.socket,
      this.#options.worker.start,
      this.#options.logger,
    );
    const found = this.#found.get(epoch) ?? null;
    this.#found.delete(epoch);
    const attempt = new ContainerAttempt(assignment, run, found, hooks, {
      ...this.#context,
      defaults: this.#options.hasGpus() ? NO_GPUS : {},
      variables: variablesOf(given),
    });
    void attempt.done.then(() => this.#sweepWithin(SWEEP_SOON_MS));
    return attempt;
  }

  /** Removes the containers that are left. All attempts must have ended. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#timer?.cancel();
    await this.#sweeping;
    if (!this.#engineAnswers) return;
    const timeout = new Promise<void>((resolve) => {
      this.#timer = this.#options.clock.after(LAST_SWEEP_MS, resolve);
    });
    await Promise.race([this.#sweep(() => false).then(() => this.#guard?.dismiss()), timeout]);
    this.#timer?.cancel();
  }

  #nameOf(epoch: number): string {
    return `quorate-${epoch}.${this.#options.worker.start}`;
  }

  #engineBack(): Promise<void> {
    return new Promise((resolve) => {
      this.#engineWaiters.push(resolve);
      this.#sweepWithin(0);
    });
  }

  /** Sweeps after `ms`, or earlier if a sweep is planned. */
  #sweepWithin(ms: number): void {
    const { clock, wanted } = this.#options;
    const atMs = clock.nowMs() + ms;
    if (this.#closed || atMs >= this.#nextSweepMs) return;
    this.#nextSweepMs = atMs;
    this.#timer?.cancel();
    this.#timer = clock.after(ms, () => {
      this.#nextSweepMs = Number.POSITIVE_INFINITY;
      this.#sweeping = this.#sweeping.then(() =>
        this.#sweep(({ Labels }) => wanted(Number(Labels[EPOCH]))),
      );
    });
  }

  /** Removes the containers of this worker for which `stays` is false. Never rejects. */
  async #sweep(stays: (listed: Listed) => boolean): Promise<void> {
    const { worker, logger, onChange } = this.#options;
    let listed: Listed[] = [];
    let answers = true;
    try {
      listed = await this.#engine.list(`${WORKER}=${worker.key}`, LIST_TIMEOUT_MS);
    } catch (error) {
      answers = false;
      // Most machines have no engine, so its absence at the start is no warning.
      if (this.#engineAnswers !== false)
        logger.log(
          this.#engineAnswers === null ? 'info' : 'warn',
          `the container engine at ${this.#engine.socket} does not answer: no containers are started here until it does`,
          { error: (error as Error).message },
        );
    }
    const kept = listed.filter(stays);
    const unwanted = listed.filter((each) => !kept.includes(each));
    const removed = await Promise.allSettled(unwanted.map(({ Id }) => this.#engine.remove(Id)));
    for (const each of removed)
      if (each.status === 'rejected')
        logger.log('warn', 'a container could not be removed: the worker will try again', {
          error: String(each.reason),
        });
    if (answers) for (const resolve of this.#engineWaiters.splice(0)) resolve();
    const answered = this.#engineAnswers === true;
    this.#engineAnswers = answers;
    if (answers !== answered) onChange();
    const soon = kept.some(({ State }) => State === 'exited') || this.#engineWaiters.length > 0;
    this.#sweepWithin(soon ? SWEEP_SOON_MS : SWEEP_MS);
  }

  #survivorOf({ Id, State, Created, Labels }: Listed): Survivor | null {
    // A late call of the earlier process could still start this container, so it is removed.
    if (State === 'created') return null;
    try {
      const assignment = JSON.parse(Labels[ASSIGNMENT] ?? '') as Assignment;
      // This process does not know which devices the container uses. They are free when it is
      // removed.
      if (assignment.devices !== undefined) return null;
      this.#found.set(assignment.epoch, Id);
      return { assignment, ranMs: Math.max(0, this.#options.clock.wallMs() - Created * 1000) };
    } catch {
      return null;
    }
  }
}

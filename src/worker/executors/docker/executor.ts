import type { Clock, Timer } from '../../../clock.js';
import type { Logger } from '../../../logger.js';
import type { ClusterRef } from '../../../protocol/timeline.js';
import type { Assignment } from '../../../protocol/schemas/workers.js';
import { GPU_VARIABLES, toGpuVariables } from '../../resources/gpus.js';
import { type Executor, type ExecutorHooks, failure, type RunningAttempt } from '../executor.js';
import { Watchdog } from '../watchdog.js';
import { type AttemptContext, ContainerAttempt } from './attempt.js';
import { DockerClient, type ContainerSummary } from './client.js';
import {
  type AttemptResources,
  NO_ATTEMPT_RESOURCES,
  toEnvironment,
} from '../../resources/attempt-resources.js';
import { ContainerReaper } from './reaper.js';
import type { ContainerPolicy } from './policy.js';

export interface ContainerExecutorOptions {
  /** The engine's unix socket. */
  readonly socket: string;
  readonly policy: ContainerPolicy;
  readonly limits: AttemptContext['limits'];
  /** Whether this node has GPUs. If so, a container sees only those allocated to its task. */
  readonly hasGpus: () => boolean;
  /**
   * `key` stays the same over restarts of the worker, and `start` is new each time (hexadecimal).
   * `cluster` is null before the first registration.
   */
  readonly worker: {
    readonly key: string;
    readonly start: string;
    readonly nodeId: string;
    readonly cluster: ClusterRef | null;
  };
  /** Whether the attempt is still running, or its outcome is unacknowledged. */
  readonly isNeeded: (epoch: number) => boolean;
  /** Called when `available` changes. */
  readonly onChange: () => void;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** An attempt whose container an earlier process of this worker has started. */
export interface RecoveredAttempt {
  readonly assignment: Assignment;
  readonly ranMs: number;
}

const WORKER = 'quorate.worker';
const EPOCH = 'quorate.epoch';
const ASSIGNMENT = 'quorate.assignment';

/** How often the worker lists its containers. */
const SWEEP_MS = 10_000;
/** The same while the engine does not respond, or an ended container waits for its removal. */
const SWEEP_SOON_MS = 1000;
const LIST_TIMEOUT_MS = 5000;
const LAST_SWEEP_MS = 10_000;

/**
 * Runs attempts in containers. It lists the containers of this worker at intervals, and removes
 * those that are not needed any more. While the engine does not respond, the worker does not offer
 * to run containers.
 */
export class ContainerExecutor implements Executor {
  readonly #options: ContainerExecutorOptions;
  readonly #docker: DockerClient;
  readonly #context: Omit<AttemptContext, 'defaults' | 'variables' | 'ports' | 'watchdog'>;
  /** Containers of an earlier process of this worker, by epoch. */
  readonly #recoveredIds = new Map<number, string>();
  /** null until the first container is started. */
  #reaper: ContainerReaper | null = null;
  /** null until it was asked for the first time. */
  #engineAvailable: boolean | null = null;
  #timer: Timer | null = null;
  #nextSweepAt = Number.POSITIVE_INFINITY;
  #sweeping: Promise<void> = Promise.resolve();
  /** Attempts that wait until the engine responds. */
  #engineWaiters: (() => void)[] = [];
  #closed = false;

  constructor(options: ContainerExecutorOptions) {
    this.#options = options;
    const { policy, clock, logger, worker } = options;
    this.#docker = new DockerClient(options.socket);
    this.#context = {
      docker: this.#docker,
      policy,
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
      containerName: (epoch) => this.#containerName(epoch),
      waitForEngine: () => this.#waitForEngine(),
    };
  }

  /** Whether the engine responds. */
  get available(): boolean {
    return this.#engineAvailable === true;
  }

  /** Finds an earlier process's containers. The caller must resume their attempts with start(). */
  async open(): Promise<RecoveredAttempt[]> {
    const recovered: RecoveredAttempt[] = [];
    await this.#sweep((listed) => {
      const attempt = this.#recover(listed);
      if (attempt !== null) recovered.push(attempt);
      return attempt !== null;
    });
    if (recovered.length > 0)
      this.#reaper ??= new ContainerReaper(
        this.#options.socket,
        this.#options.worker.start,
        this.#options.logger,
      );
    // Rename the containers to this process, so that the reaper of the earlier process does not
    // remove them.
    await Promise.all(
      [...this.#recoveredIds].map(([epoch, id]) =>
        this.#docker.rename(id, this.#containerName(epoch)).catch(() => {}),
      ),
    );
    // If a task has two attempts, the newer one must be started last.
    return recovered.sort((a, b) => a.assignment.epoch - b.assignment.epoch);
  }

  start(
    assignment: Assignment,
    hooks: ExecutorHooks,
    resources: AttemptResources = NO_ATTEMPT_RESOURCES,
  ): RunningAttempt {
    const { run, epoch } = assignment;
    if (run.type !== 'container')
      return {
        stop() {},
        done: Promise.resolve(failure(`container executor: cannot run a task of type ${run.type}`)),
      };
    this.#reaper ??= new ContainerReaper(
      this.#options.socket,
      this.#options.worker.start,
      this.#options.logger,
    );
    const existingId = this.#recoveredIds.get(epoch) ?? null;
    this.#recoveredIds.delete(epoch);
    const inherited = Object.fromEntries(
      Object.entries(process.env).filter(([name]) => GPU_VARIABLES.includes(name)),
    ) as Record<string, string>;
    const { lease } = resources;
    const attempt = new ContainerAttempt(assignment, run, existingId, hooks, {
      ...this.#context,
      defaults: { ...inherited, ...(this.#options.hasGpus() ? toGpuVariables([], inherited) : {}) },
      variables: toEnvironment(resources, inherited),
      ports: resources.ports ?? [],
      watchdog: lease === undefined ? null : new Watchdog(assignment, lease, this.#options.clock),
    });
    void attempt.done.then(() => this.#sweepWithin(SWEEP_SOON_MS));
    return attempt;
  }

  /** Removes the containers that are left. All attempts must have finished. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#timer?.cancel();
    await this.#sweeping;
    if (!this.#engineAvailable) return;
    const timeout = new Promise<void>((resolve) => {
      this.#timer = this.#options.clock.after(LAST_SWEEP_MS, resolve);
    });
    await Promise.race([this.#sweep(() => false).then(() => this.#reaper?.close()), timeout]);
    this.#timer?.cancel();
  }

  #containerName(epoch: number): string {
    return `quorate-${epoch}.${this.#options.worker.start}`;
  }

  #waitForEngine(): Promise<void> {
    return new Promise((resolve) => {
      this.#engineWaiters.push(resolve);
      this.#sweepWithin(0);
    });
  }

  /** Sweeps after `ms`, or earlier if a sweep is planned. */
  #sweepWithin(ms: number): void {
    const { clock, isNeeded } = this.#options;
    const sweepAt = clock.nowMs() + ms;
    if (this.#closed || sweepAt >= this.#nextSweepAt) return;
    this.#nextSweepAt = sweepAt;
    this.#timer?.cancel();
    this.#timer = clock.after(ms, () => {
      this.#nextSweepAt = Number.POSITIVE_INFINITY;
      this.#sweeping = this.#sweeping.then(() =>
        this.#sweep(({ Labels }) => isNeeded(Number(Labels[EPOCH]))),
      );
    });
  }

  /** Removes the containers of this worker for which `shouldKeep` is false. Never rejects. */
  async #sweep(shouldKeep: (listed: ContainerSummary) => boolean): Promise<void> {
    const { worker, logger, onChange } = this.#options;
    let listed: ContainerSummary[] = [];
    let isAvailable = true;
    try {
      listed = await this.#docker.list(`${WORKER}=${worker.key}`, LIST_TIMEOUT_MS);
    } catch (error) {
      isAvailable = false;
      // Most machines have no engine, so its absence at the start is not a warning.
      if (this.#engineAvailable !== false)
        logger.log(
          this.#engineAvailable === null ? 'info' : 'warn',
          `the container engine at ${this.#docker.socket} does not respond: no containers are started here until it does`,
          { error: (error as Error).message },
        );
    }
    const retained = listed.filter(shouldKeep);
    const unwanted = listed.filter((item) => !retained.includes(item));
    const removed = await Promise.allSettled(unwanted.map(({ Id }) => this.#docker.remove(Id)));
    for (const item of removed)
      if (item.status === 'rejected')
        logger.log('warn', 'a container could not be removed: the worker will try again', {
          error: String(item.reason),
        });
    if (isAvailable) for (const resolve of this.#engineWaiters.splice(0)) resolve();
    const wasAvailable = this.#engineAvailable === true;
    this.#engineAvailable = isAvailable;
    if (isAvailable !== wasAvailable) onChange();
    const soon = retained.some(({ State }) => State === 'exited') || this.#engineWaiters.length > 0;
    this.#sweepWithin(soon ? SWEEP_SOON_MS : SWEEP_MS);
  }

  #recover({ Id, State, Created, Labels }: ContainerSummary): RecoveredAttempt | null {
    // A late call of the earlier process could still start this container, so it is removed.
    if (State === 'created') return null;
    try {
      const assignment = JSON.parse(Labels[ASSIGNMENT] ?? '') as Assignment;
      // This process does not know which devices the container uses. They are free when it is
      // removed.
      if (assignment.devices !== undefined) return null;
      // Its watchdog belongs to the earlier process, and will kill it.
      if (assignment.leaseDuration !== undefined) return null;
      this.#recoveredIds.set(assignment.epoch, Id);
      return { assignment, ranMs: Math.max(0, this.#options.clock.wallMs() - Created * 1000) };
    } catch {
      return null;
    }
  }
}

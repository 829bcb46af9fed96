/** Drains and then stops the attempts of a worker that is closing. */

import { type Clock, waitAtMost } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import type { StopReason } from '../executors/executor.ts';
import { InstanceAttempt } from '../services/instance.ts';
import type { ReplacementWait } from '../services/replacements.ts';
import type { Attempt } from './attempt.ts';
import type { DeviceQueue } from './device-queue.ts';
import { type LaunchOptions, openHistory } from './launch.ts';
import type { PrefetchedAttempts } from './prefetched.ts';

interface CloseOptions {
  /** The upper limit of the time that an attempt gets to stop. */
  readonly graceMs: number;
  /** How long running attempts may continue before they are stopped. Default: 0. */
  readonly drainMs?: number;
  /**
   * Leaves the attempts running that the worker's next process can adopt. The caller must then call
   * `detach` at the end.
   */
  readonly keepsAdoptable: boolean;
  /** Set if no other node can run the instances, so that they need not wait for replacements. */
  readonly isLastNode?: boolean;
}

interface ShutdownOptions extends LaunchOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly replacements: ReplacementWait;
  readonly deviceQueue: DeviceQueue;
  readonly prefetched: PrefetchedAttempts;
  readonly stop: (epoch: number, reason: StopReason) => void;
}

export class Shutdown {
  hasBegun = false;
  /** The upper limit of the time that an attempt gets to stop. */
  maxGraceMs = Number.POSITIVE_INFINITY;
  maxShutdownDelayMs = Number.POSITIVE_INFINITY;
  readonly #byEpoch: Map<number, Attempt>;
  readonly #options: ShutdownOptions;
  readonly #idleWaiters: (() => void)[] = [];
  #keepsAdoptable = false;
  /** Whether `run` is still draining tasks, and is not waiting for instances yet. */
  #drainsOnlyTasks = false;

  constructor(byEpoch: Map<number, Attempt>, options: ShutdownOptions) {
    this.#byEpoch = byEpoch;
    this.#options = options;
  }

  /**
   * Stops starting attempts, and waits up to `drainMs` for the running attempts to finish. Those
   * that remain are then stopped, with a grace period of at most `graceMs`.
   */
  async run(reason: 'shutdown' | 'superseded', options: CloseOptions): Promise<void> {
    const { graceMs, drainMs = 0, keepsAdoptable, isLastNode = false } = options;
    this.hasBegun = true;
    this.#options.deviceQueue.close();
    this.#keepsAdoptable = keepsAdoptable;
    this.#drainsOnlyTasks = isLastNode;

    this.#beginDrain(reason);
    if (drainMs > 0 && !this.#isIdle)
      await waitAtMost(this.#options.clock, drainMs, this.#waitUntilIdle());
    this.warnOfInterruption(this.#byEpoch.keys(), drainMs);

    this.#drainsOnlyTasks = false;
    this.maxGraceMs = graceMs;
    this.maxShutdownDelayMs = isLastNode ? 0 : graceMs;
    if (drainMs > 0 && !isLastNode) await this.#stopTasksAndAwaitReplacements(reason);
    for (const [epoch, attempt] of [...this.#byEpoch]) {
      if (!this.#isKept(attempt)) this.#options.stop(epoch, reason);
    }
    await this.#waitUntilIdle();
  }

  /** Ends the attempts that are still waiting, and tells the running handlers of the close. */
  #beginDrain(reason: StopReason): void {
    if (reason === 'shutdown') this.#options.prefetched.handBackAll();
    for (const [epoch, { run }] of [...this.#byEpoch]) {
      if (run === null) this.#options.stop(epoch, reason);
    }

    for (const attempt of this.#byEpoch.values()) {
      if (attempt.assignment.run.type === 'handler')
        openHistory(attempt, this.#options).onWorkerClosing();
    }
    if (reason === 'shutdown') this.#options.executors.handler?.drain?.();
  }

  /** Warns that tasks will be interrupted. Call it after a drain, before stopping what is left. */
  warnOfInterruption(epochs: Iterable<number>, drainMs: number): void {
    const tasks = [...epochs]
      .flatMap((epoch) => this.#byEpoch.get(epoch) ?? [])
      .filter(({ assignment, isStopping }) => assignment.instance === undefined && !isStopping);
    if (drainMs === 0 || tasks.length === 0) return;
    this.#options.logger.log(
      'warn',
      `tasks that did not finish within ${drainMs} ms are interrupted: to wait longer, raise the timeout of close(), or --drain-timeout`,
      { tasks: tasks.length },
    );
  }

  /**
   * Stops the tasks, and waits for the instances to be replaced on other nodes. All instances keep
   * running until then, because an instance that awaits its replacement may need the others.
   */
  async #stopTasksAndAwaitReplacements(reason: StopReason): Promise<void> {
    let hasInstance = false;
    for (const [epoch, attempt] of [...this.#byEpoch]) {
      if (attempt.assignment.instance === undefined) this.#options.stop(epoch, reason);
      else if (!attempt.isStopping && !this.#isKept(attempt)) hasInstance = true;
    }
    if (hasInstance) await this.#options.replacements.run(this.#waitUntilIdle());
  }

  /** Whether the shutdown leaves this attempt running, for the worker's next process to adopt. */
  #isKept(attempt: Attempt): boolean {
    return this.#keepsAdoptable && attempt.isAdoptable;
  }

  /** Whether the shutdown has nothing to wait for. */
  get #isIdle(): boolean {
    for (const attempt of this.#byEpoch.values()) {
      if (this.#drainsOnlyTasks && attempt.run instanceof InstanceAttempt) continue;
      if (!this.#isKept(attempt)) return false;
    }
    return true;
  }

  #waitUntilIdle(): Promise<void> {
    if (this.#isIdle) return Promise.resolve();
    return new Promise((resolve) => {
      this.#idleWaiters.push(resolve);
    });
  }

  wakeIfIdle(): void {
    if (this.#idleWaiters.length > 0 && this.#isIdle) {
      for (const resolve of this.#idleWaiters.splice(0)) resolve();
    }
  }
}

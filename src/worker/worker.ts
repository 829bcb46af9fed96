/*
 * The public class `Worker`. wiring.ts creates the parts behind it, and lifecycle.ts starts and
 * stops them.
 */

import { parseAddresses } from '../client/managers/check-addresses.ts';
import { QuorateError } from '../protocol/errors.ts';
import { needsTls } from '../protocol/token.ts';
import type { ExecUser } from './executors/exec/exec-user.ts';
import type { Isolation } from './executors/exec/launcher.ts';
import { getDefaultNodeId } from './identity.ts';
import { WorkerLifecycle } from './lifecycle.ts';
import {
  checkWorkerOptions,
  copyWorkerOptions,
  type WorkerCloseOptions,
  type WorkerOptions,
} from './options.ts';
import type { SessionStats } from './session.ts';
import type { AttemptStats } from './tasks/attempt-counts.ts';
import type { WorkerEvents, WorkerListener } from './tasks/events.ts';
import { MAX_SLOTS, type WorkerParts } from './wiring.ts';

/**
 * Counters since the worker started: its attempts by outcome, its registrations and its reports.
 * `running` is the number of attempts that are running now.
 */
export type WorkerStats = Readonly<AttemptStats & SessionStats & { readonly running: number }>;

/** Serves one node: runs the tasks that the leader assigns to it, and reports how they end. */
export class Worker {
  /** Resolves with the reason if the worker stops by itself. It never settles after close(). */
  readonly failed: Promise<Error>;
  /**
   * The isolation mode for programs, or null if the worker runs no programs. Rejects if the
   * requested mode is unavailable.
   */
  readonly isolation: Promise<Isolation | null>;
  /** The user that programs run as. null for the worker's own user, or if it runs no programs. */
  readonly execUser: ExecUser | null;
  /** The names of the handlers. If their module cannot be loaded, both this and start() reject. */
  readonly handlers: Promise<readonly string[]>;
  readonly #lifecycle: WorkerLifecycle;
  readonly #parts: WorkerParts;

  /**
   * Checks the options and creates the worker. The worker takes no tasks until you call `start()`.
   *
   * @throws AddressError if a manager's address is not valid; QuorateError invalidRequest for
   * an unknown option.
   */
  constructor(options: WorkerOptions) {
    checkWorkerOptions(options);
    const { nodeId = getDefaultNodeId() } = options;
    const managers = parseAddresses(options.managers, needsTls(options.token));

    this.#lifecycle = new WorkerLifecycle(
      { ...copyWorkerOptions(options), nodeId, managers },
      (closeOptions) => this.close(closeOptions),
    );
    this.#parts = this.#lifecycle.parts;
    this.failed = this.#lifecycle.failed;
    this.isolation = this.#parts.executorSet.isolation;
    this.execUser = this.#parts.executorSet.execUser;
    this.handlers = this.#parts.handlerNames;
  }

  /** Calls `listener` for attempts that end on this worker: see WorkerEvents. */
  on<Name extends keyof WorkerEvents>(event: Name, listener: WorkerListener<Name>): this {
    this.#parts.events.on(event, listener);
    return this;
  }

  /** Removes a listener that `on` has added. */
  off<Name extends keyof WorkerEvents>(event: Name, listener: WorkerListener<Name>): this {
    this.#parts.events.off(event, listener);
    return this;
  }

  /**
   * Starts the worker, and resolves when its node has registered for the first time. The worker
   * keeps retrying until then, or until close() is called, and logs why it is waiting.
   */
  start(): Promise<void> {
    return this.#lifecycle.start();
  }

  /** The id of the node that this worker serves. The id can change until start() has resolved. */
  get nodeId(): string {
    return this.#parts.nodeId;
  }

  /**
   * Stops taking new tasks until you call `resume`. Resolves when the tasks that were assigned
   * before the pause have arrived and are counted in `stats.running`. The call needs a leader in
   * order to resolve, except before `start()` and after `close()`.
   */
  pause(): Promise<void> {
    this.#parts.isPaused = true;
    return this.#parts.updateSpec();
  }

  /** Takes new tasks again after `pause`. Like `pause`, it resolves when the cluster knows. */
  resume(): Promise<void> {
    this.#parts.isPaused = false;
    return this.#parts.updateSpec();
  }

  /** Whether the worker is paused, which it is from a call of `pause` until a call of `resume`. */
  get isPaused(): boolean {
    return this.#parts.isPaused;
  }

  /**
   * Changes how many tasks this worker runs at once. Lowering the number does not stop any running
   * task. Handlers are also limited by their `threads` or `processes`. Resolves like `pause`.
   * @throws QuorateError invalidRequest unless `slots` is an integer from 1 to 100,000.
   */
  async setSlots(slots: number): Promise<void> {
    if (!Number.isInteger(slots) || slots < 1 || slots > MAX_SLOTS)
      throw new QuorateError(
        'invalidRequest',
        `slots: expected an integer from 1 to ${MAX_SLOTS}, got ${slots}. To take no tasks, call pause()`,
      );

    this.#parts.setSlots(slots);
    return this.#parts.updateSpec();
  }

  /** The slots that the worker offers. */
  get slots(): number {
    return this.#parts.capacity.slots;
  }

  /**
   * Whether tasks may run containers here and the container engine responds.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  get runsContainers(): boolean {
    return this.#parts.runsContainers;
  }

  /**
   * Stops accepting tasks, and waits up to `timeout` for the running tasks. Tasks that are still
   * running then are released: they will run elsewhere without losing an attempt, or fail if they
   * have `maxAttempts: 1`. If an option is invalid, the call rejects and the worker keeps running.
   */
  async close(options: WorkerCloseOptions = {}): Promise<void> {
    return this.#lifecycle.close(options);
  }

  /** Calls `close` with its defaults at the end of a block with `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** A copy of the worker's current counters. */
  get stats(): WorkerStats {
    const { attempts, session } = this.#parts;
    return { ...attempts.counts.stats, ...session.stats, running: attempts.size };
  }

  /** The port of `listenMetrics`, or null while metrics are not served. */
  get metricsPort(): number | null {
    return this.#parts.metrics?.port ?? null;
  }

  /**
   * How long close() can take after the drain, which is the longest stop timeout of the running
   * tasks. The value grows if close() begins to wait for the replacement of a service's instance.
   * @internal
   */
  get stopTimeoutMs(): number {
    return this.#parts.attempts.stopTimeoutMs;
  }
}

import type { Outcome } from '../../../model/command.ts';
import type { MonotonicTime } from '../../../model/time.ts';
import type { ControllerName } from '../../shared/config.ts';
import { toFatalError } from '../../shared/fatal-error.ts';
import type { Controller, ControllerContext } from './controller.ts';

const DEFAULT_COMMAND_BYTES = 128;

export interface NamedController {
  readonly name: ControllerName;
  readonly controller: Controller;
}

/** Names the controller that threw. */
export const controllerError = (name: ControllerName, cause: unknown): Error =>
  toFatalError('controllerFailed', `the controller ${name} failed`, cause);

/** Calls code of a controller. Throws `controllerError`. */
export function callController<T>(name: ControllerName, call: () => T): T {
  try {
    return call();
  } catch (error) {
    throw controllerError(name, error);
  }
}

interface Slot extends NamedController {
  /** The number of the controller's decisions that wait for their commit. */
  inFlight: number;
  /** The controller does not run before this time. */
  nextAt: MonotonicTime;
}

/** Runs controllers in order and proposes their decisions until the leadership ends. */
export class ControllerRunner {
  readonly #context: ControllerContext;
  readonly #slots: readonly Slot[];
  /** Set by the leadership when it ends. */
  stopped = false;

  constructor(context: ControllerContext, controllers: readonly NamedController[]) {
    const nowMs = context.host.clock.nowMs();
    this.#context = context;
    this.#slots = controllers.map(({ name, controller }) => ({
      name,
      controller,
      inFlight: 0,
      nextAt: Number.NEGATIVE_INFINITY,
    }));
    for (const slot of this.#slots) {
      if (slot.controller.intervalMs !== undefined) this.#run(slot, nowMs);
    }
  }

  tick(nowMs: MonotonicTime): void {
    const { clock } = this.#context.host;
    for (const slot of this.#slots) {
      if (slot.controller.trigger === 'afterIo') {
        // One pass of the event loop reads all sockets. The second is for requests that arrived in
        // two parts.
        const run = () => this.failOnThrow(() => this.#run(slot, nowMs));
        clock.soon(() => clock.soon(run));
      } else {
        this.#run(slot, nowMs);
      }
    }
  }

  /** The time until the first controller has something to do. */
  getIdleMs(): number {
    const { host, time } = this.#context;
    const now = { monotonic: host.clock.nowMs(), cluster: time.nowMs() };
    let idleMs = Number.POSITIVE_INFINITY;
    for (const { controller } of this.#slots)
      idleMs = Math.min(idleMs, controller.idleMs?.(host.state, now) ?? idleMs);
    return idleMs;
  }

  /** Runs the controllers that react to applied entries, without waiting for the next tick. */
  iterate(): void {
    for (const slot of this.#slots) {
      if (slot.controller.trigger === 'iteration')
        this.#run(slot, this.#context.host.clock.nowMs());
    }
  }

  /**
   * Stops the manager if `work` throws. The replica's loop does that for the code that it calls,
   * but callbacks run outside of that loop.
   */
  failOnThrow(work: () => void): void {
    try {
      work();
    } catch (error) {
      this.#context.host.fail(error);
    }
  }

  #run(slot: Slot, nowMs: MonotonicTime): void {
    const { intervalMs, maxInFlight = 1 } = slot.controller;
    if (this.stopped || slot.inFlight >= maxInFlight || nowMs < slot.nextAt) return;
    if (intervalMs !== undefined) slot.nextAt = nowMs + intervalMs;
    callController(slot.name, () => this.#reconcile(slot, nowMs, maxInFlight));
  }

  #reconcile(slot: Slot, nowMs: MonotonicTime, maxInFlight: number): void {
    const { host, time } = this.#context;
    const now = { monotonic: nowMs, cluster: time.nowMs() };
    for (const decision of slot.controller.reconcile(host.state, now)) {
      const { commands, bytes = commands.length * DEFAULT_COMMAND_BYTES } = decision;
      const settle = (outcomes: Outcome[] | null): void =>
        this.failOnThrow(() => {
          slot.inFlight -= 1;
          callController(slot.name, () => decision.settled?.(outcomes));
          this.iterate();
          if (outcomes !== null && decision.requeue === true) this.#run(slot, host.clock.nowMs());
        });

      slot.inFlight += 1;
      host.proposeInternal(commands, bytes).then(settle, () => settle(null));
      if (slot.inFlight >= maxInFlight) return;
    }
  }
}

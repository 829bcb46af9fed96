import type { Outcome } from '../../../model/command.js';
import type { MonotonicTime } from '../../../model/time.js';
import type { ControllerName } from '../../shared/config.js';
import { toFatalError } from '../../shared/fatal-error.js';
import type { Controller, ControllerContext } from './controller.js';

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
  inFlight: number;
  nextAt: MonotonicTime;
}

/** Runs controllers in order and proposes their decisions until the leadership ends. */
export class ControllerRunner {
  readonly #context: ControllerContext;
  readonly #slots: readonly Slot[];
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
    for (const slot of this.#slots)
      if (slot.controller.intervalMs !== undefined) this.#run(slot, nowMs);
  }

  tick(nowMs: MonotonicTime): void {
    const { clock } = this.#context.host;
    for (const slot of this.#slots) {
      const { trigger } = slot.controller;
      if (trigger !== 'afterIo') this.#run(slot, nowMs);
      // One pass of the event loop reads all sockets. The second is for requests that arrived in
      // two parts.
      else clock.soon(() => clock.soon(() => this.failOnThrow(() => this.#run(slot, nowMs))));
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

  iterate(): void {
    for (const slot of this.#slots)
      if (slot.controller.trigger === 'iteration')
        this.#run(slot, this.#context.host.clock.nowMs());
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
    for (const decision of slot.controller.reconcile(host.state, {
      monotonic: nowMs,
      cluster: time.nowMs(),
    })) {
      const { commands, bytes = commands.length * 128 } = decision;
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

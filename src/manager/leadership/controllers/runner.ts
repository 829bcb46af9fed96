import type { Outcome } from '../../../model/command.js';
import type { MonotonicTime } from '../../../model/time.js';
import type { Controller, ControllerContext } from './controller.js';

interface Slot {
  readonly controller: Controller;
  inFlight: number;
  nextAt: MonotonicTime;
}

/** Runs controllers in order and proposes their decisions until the leadership ends. */
export class ControllerRunner {
  readonly #context: ControllerContext;
  readonly #slots: readonly Slot[];
  stopped = false;

  constructor(context: ControllerContext, controllers: readonly Controller[]) {
    const nowMs = context.host.clock.nowMs();
    this.#context = context;
    this.#slots = controllers.map((controller) => ({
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
      if (trigger === undefined) this.#run(slot, nowMs);
      // One pass of the event loop reads all sockets. The second is for requests that arrived in
      // two parts.
      else if (trigger === 'afterIo') clock.soon(() => clock.soon(() => this.#run(slot, nowMs)));
    }
  }

  iterate(): void {
    for (const slot of this.#slots)
      if (slot.controller.trigger === 'iteration')
        this.#run(slot, this.#context.host.clock.nowMs());
  }

  #run(slot: Slot, nowMs: MonotonicTime): void {
    const { host, time } = this.#context;
    const { intervalMs, maxInFlight = 1 } = slot.controller;
    if (this.stopped || slot.inFlight >= maxInFlight || nowMs < slot.nextAt) return;
    if (intervalMs !== undefined) slot.nextAt = nowMs + intervalMs;
    for (const decision of slot.controller.reconcile(host.state, {
      monotonic: nowMs,
      cluster: time.nowMs(),
    })) {
      const { commands, bytes = commands.length * 128 } = decision;
      const settle = (outcomes: Outcome[] | null): void => {
        slot.inFlight -= 1;
        decision.settled?.(outcomes);
        this.iterate();
        if (outcomes !== null && decision.requeue === true) this.#run(slot, host.clock.nowMs());
      };
      slot.inFlight += 1;
      host.proposeInternal(commands, bytes).then(settle, () => settle(null));
      if (slot.inFlight >= maxInFlight) return;
    }
  }
}

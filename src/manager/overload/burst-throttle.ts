import Denque from 'denque';
import type { Clock } from '../../shared/clock.ts';

/** Admits one caller per event loop iteration, in order, so bursts do not delay Raft heartbeats. */
export class OnePerPass {
  readonly #clock: Clock;
  readonly #queue = new Denque<() => void>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get waiting(): number {
    return this.#queue.length;
  }

  wait(): Promise<void> {
    return new Promise((resolve) => {
      this.#queue.push(resolve);
      if (this.#queue.length === 1) this.#releaseSoon();
    });
  }

  #releaseSoon(): void {
    this.#clock.soon(() => {
      this.#queue.shift()?.();
      if (this.#queue.length > 0) this.#releaseSoon();
    });
  }
}

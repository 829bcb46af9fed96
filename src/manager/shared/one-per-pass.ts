import Denque from 'denque';
import type { Clock } from '../../clock.js';

/**
 * Lets one caller proceed in each pass of the event loop, in order, so that a burst of expensive
 * requests does not delay Raft's heartbeats.
 */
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

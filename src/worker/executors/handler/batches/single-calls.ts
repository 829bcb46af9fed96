/**
 * When a batch of a thousand items has failed, all of them may have to run alone at the same time
 * (isolation.ts). They take turns, so that the receiver does not get a thousand requests at once.
 * An item waits for its turn before its attempt starts, so its timeout is not running yet.
 */
import { Semaphore } from '../../../../client/semaphore.js';
import type { Clock } from '../../../../shared/clock.js';
import type { Executor, Reservation } from '../../executor.js';

/** The limit for one handler on one worker. It fits into a usual pool of ten connections. */
const MAX_SINGLE_CALLS = 8;

export class SingleCalls {
  readonly #turns: Semaphore;

  constructor(clock: Clock) {
    this.#turns = new Semaphore(MAX_SINGLE_CALLS, clock);
  }

  reserve(start: Executor['start']): Reservation {
    const released = new AbortController();
    const acquired = this.#turns.acquire(Number.POSITIVE_INFINITY, released.signal);

    const release = (): void => {
      if (released.signal.aborted) return;
      released.abort();
      void acquired.then((hasTurn) => hasTurn && this.#turns.release());
    };
    const ready = new Promise<null>((resolve) => {
      void acquired.then(() => released.signal.aborted || resolve(null));
    });
    return { ready, start, release };
  }
}

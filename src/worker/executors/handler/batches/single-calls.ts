/**
 * When a batch of a thousand items has failed, all of them may have to run alone at the same time
 * (isolation.ts). They take turns, so that the receiver does not get a thousand requests at once.
 * An item waits for its turn before its attempt starts, so its timeout is not running yet.
 *
 * If the receiver refuses one of these calls with a RetryAfterError, the items behind that call are
 * postponed until the same time, without a call.
 */
import { Semaphore } from '../../../../client/semaphore.js';
import { hasRetryAfter } from '../../../../model/attempts.js';
import type { Assignment } from '../../../../protocol/schemas/workers.js';
import type { Clock } from '../../../../shared/clock.js';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  finishedAttempt,
  type Reservation,
} from '../../executor.js';
import { nameRetryAfter } from './isolation.js';

/** The limit for one handler on one worker. It fits into a usual pool of ten connections. */
const MAX_SINGLE_CALLS = 8;

export class SingleCalls {
  readonly #turns: Semaphore;
  readonly #clock: Clock;
  /** The latest pause that the receiver has asked for. */
  #pause: { readonly key: string; readonly endsAt: number } | null = null;

  constructor(clock: Clock) {
    this.#turns = new Semaphore(MAX_SINGLE_CALLS, clock);
    this.#clock = clock;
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
    return { ready, start: this.#withPauses(start), release };
  }

  #withPauses(start: Executor['start']): Executor['start'] {
    return (assignment, hooks, resources) => {
      const key = toPauseKey(assignment);
      const pauseMs = this.#pause?.key === key ? this.#pause.endsAt - this.#clock.nowMs() : 0;
      if (pauseMs > 0) return finishedAttempt(postponeWithoutCall(pauseMs));

      const attempt = start(assignment, hooks, resources);
      void attempt.done.then(({ state, result, postpone }) => {
        if (state === 'released' && postpone !== undefined && hasRetryAfter(result))
          this.#pause = { key, endsAt: this.#clock.nowMs() + postpone.delay };
      });
      return attempt;
    };
  }
}

/** Another queue or group may belong to another tenant, who has a separate limit. */
const toPauseKey = ({ queue, group }: Assignment): string => JSON.stringify([queue, group]);

const postponeWithoutCall = (delayMs: number): ExecutionOutcome =>
  nameRetryAfter({
    ...createOutcome('released', { error: 'the call of another item has asked for a delay' }),
    postpone: { delay: Math.ceil(delayMs), queue: false },
  });

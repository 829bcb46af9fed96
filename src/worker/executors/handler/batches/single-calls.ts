/**
 * When a batch of a thousand items has failed, all of them may have to run alone at the same time
 * (isolation.ts). They take turns, so that the receiver does not get a thousand requests at once.
 * An item waits for its turn before its attempt starts, so its timeout is not running yet.
 *
 * If the receiver refuses one of these calls with a RetryAfterError, the items behind that call are
 * postponed until the same time, without a call. A refusal is free only until the receiver has
 * refused every call for an hour, because the items would otherwise be postponed without end.
 */
import { Semaphore } from '../../../../client/semaphore.ts';
import { hasRetryAfter } from '../../../../model/tasks/attempts.ts';
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import type { Clock } from '../../../../shared/clock.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  finishedAttempt,
  type Reservation,
} from '../../executor.ts';
import { nameRetryAfter } from './isolation.ts';

/** The limit for one handler on one worker. It fits into a usual pool of ten connections. */
const MAX_SINGLE_CALLS = 8;
/** Refusals are free until the receiver has asked for this many pauses in a row, and for this long. */
const FREE_PAUSES = { count: 10, totalMs: 3_600_000 };
/** A shorter pause counts as this long, so that even pauses of 0 add up. */
const MIN_COUNTED_PAUSE_MS = 100;
const FORGET_AFTER_MS = 3_600_000;
const MAX_REMEMBERED_KEYS = 10_000;

/** The pauses that a receiver has asked for since the last single call that it has accepted. */
interface Pauses {
  count: number;
  totalMs: number;
  /** The end of the latest pause. */
  endsAt: number;
}

export class SingleCalls {
  readonly #turns: Semaphore;
  readonly #clock: Clock;
  readonly #pausesByKey = new Map<string, Pauses>();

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
      const pauses = this.#pausesByKey.get(key);
      const pauseMs = pauses === undefined ? 0 : pauses.endsAt - this.#clock.nowMs();
      if (pauseMs > 0) return finishedAttempt(postponeWithoutCall(pauseMs));

      const attempt = start(assignment, hooks, resources);
      return {
        stop: (...values) => attempt.stop(...values),
        leftover: () => attempt.leftover?.() ?? null,
        done: attempt.done.then((outcome) => this.#onCallEnded(key, outcome)),
      };
    };
  }

  /** Returns the outcome to report. */
  #onCallEnded(key: string, outcome: ExecutionOutcome): ExecutionOutcome {
    const { state, result, postpone } = outcome;
    const wasRefused = state === 'released' && postpone !== undefined && hasRetryAfter(result);
    if (!wasRefused) {
      // A pause that another call has begun in the meantime still holds.
      const pauses = this.#pausesByKey.get(key);
      if (state === 'succeeded' && pauses !== undefined)
        this.#pausesByKey.set(key, { ...pauses, count: 0, totalMs: 0 });
      return outcome;
    }

    const { count, totalMs } = this.#recordPause(key, postpone.delay);
    const isFree = count <= FREE_PAUSES.count || totalMs <= FREE_PAUSES.totalMs;
    return isFree ? outcome : { ...outcome, state: 'failed' };
  }

  #recordPause(key: string, delayMs: number): Pauses {
    const nowMs = this.#clock.nowMs();
    let pauses = this.#pausesByKey.get(key);
    if (pauses === undefined || nowMs - pauses.endsAt > FORGET_AFTER_MS) {
      if (this.#pausesByKey.size >= MAX_REMEMBERED_KEYS) this.#pausesByKey.clear();
      pauses = { count: 0, totalMs: 0, endsAt: nowMs };
      this.#pausesByKey.set(key, pauses);
    }

    // The calls that were running together share one pause.
    const isNewPause = nowMs >= pauses.endsAt;
    if (isNewPause) {
      pauses.count += 1;
      pauses.totalMs += Math.max(delayMs, MIN_COUNTED_PAUSE_MS);
    }
    pauses.endsAt = nowMs + delayMs;
    return pauses;
  }
}

/** Another queue or group may belong to another tenant, who has a separate limit. */
const toPauseKey = ({ queue, group }: Assignment): string => JSON.stringify([queue, group]);

const postponeWithoutCall = (delayMs: number): ExecutionOutcome =>
  nameRetryAfter({
    ...createOutcome('released', { error: 'the call of another item has asked for a delay' }),
    postpone: { delay: Math.ceil(delayMs), queue: false },
  });

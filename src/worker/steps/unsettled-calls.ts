/*
 * A step that never settled would keep the limiter around it, and other tasks would hang in every
 * slot. Only a worker that closes is exempt from rejecting such steps. A drain, a preemption and a
 * lost lease are not, because their process runs other tasks afterwards.
 */

import { MAX_STEPS } from '../../model/steps/history.ts';
import type { Clock } from '../../shared/clock.ts';
import { getProcessWide } from '../../shared/process-wide.ts';
import { SuspendedError } from '../executors/errors.ts';
import { getCurrentOwner } from '../executors/handler/current-attempt.ts';
import { type Call, createAnswer } from './calls.ts';
import { listWrappedErrors } from './values/stored-errors.ts';

type Answer = Pick<Call, 'answer' | 'reject'>;

/**
 * The step calls that a run will not answer. These calls reject when the run has ended, so that the
 * limiters, locks and connections around them are released.
 */
export class UnansweredSteps {
  readonly calls = new Set<Answer>();
  readonly #clock: Clock;
  /** Why the run has ended, or null until then. */
  #endMessage: string | null = null;
  #error: SuspendedError | null = null;
  #rounds = 0;
  #isScheduled = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get hasRejected(): boolean {
    return this.#error !== null;
  }

  /** The promise for a call that is refused, or comes too late. */
  create(): Promise<never> {
    const call = createAnswer();
    this.calls.add(call);
    this.#schedule();
    return call.answer as Promise<never>;
  }

  /** The run has ended. Rejects these calls, and all others from now on. */
  reject(open: readonly Answer[], message: string): void {
    for (const call of open) this.calls.add(call);
    this.#endMessage = message;
    this.#schedule();
  }

  /** The run goes on in another attempt, so its calls must not reject until it ends again. */
  reopen(): void {
    this.#endMessage = null;
  }

  /**
   * Rejects the calls in the next turn of the event loop, so that a handler which catches the error
   * and retries in a loop cannot block the worker. After more rounds than a task may have steps,
   * further calls are left pending. A valid queue of steps behind a limiter never gets that far.
   */
  #schedule(): void {
    const message = this.#endMessage;
    if (message === null || this.#isScheduled || this.calls.size === 0) return;
    if (this.#rounds > MAX_STEPS) return;
    this.#rounds += 1;

    this.#isScheduled = true;
    this.#clock.soon(() => {
      this.#isScheduled = false;
      ignoreUnhandledSuspensions();
      this.#error ??= new SuspendedError(message);
      for (const { answer, reject } of this.calls) {
        answer.catch(() => {});
        reject(this.#error);
      }
      this.calls.clear();
    });
  }
}

/** Whether this is a SuspendedError, or has one among its causes. */
export const isSuspension = (error: unknown): boolean =>
  listWrappedErrors(error).some((wrapped) => wrapped instanceof SuspendedError);

const filter = getProcessWide('suspensionFilter', { isInstalled: false });

/**
 * Keeps an unhandled SuspendedError from ending the process. If both calls reject in
 * `const a = f(), b = f(); await a; await b`, nothing handles the rejection of `b`. Adding a
 * listener would not be enough, because many applications have their own listener that exits. So
 * this wraps `process.emit`.
 */
function ignoreUnhandledSuspensions(): void {
  if (filter.isInstalled) return;
  filter.isInstalled = true;

  const { emit } = process;
  const ignored = new WeakSet<object>();
  process.emit = function (this: unknown, event: string, ...values: object[]): boolean {
    if (event === 'unhandledRejection') {
      const [error, promise] = values;
      if (absorbRejection(error)) {
        if (typeof promise === 'object') ignored.add(promise);
        return true;
      }
    }
    if (event === 'uncaughtException' && isSuspension(values[0])) return true;
    // Node.js would warn if a rejection that was ignored above is handled later.
    if (event === 'rejectionHandled' && ignored.has(values[0] as object)) return true;

    return Reflect.apply(emit, this, [event, ...values]);
  } as typeof emit;
}

/** Returns true if a suspension has caused this rejection, so the application must not see it. */
function absorbRejection(error: unknown): boolean {
  const owner = getCurrentOwner();
  if (!owner?.hasRejectedSteps) return isSuspension(error);

  // A `catch` may have replaced the suspension with another error, which the attempt only logs.
  owner.onUncaughtError(error);
  return true;
}

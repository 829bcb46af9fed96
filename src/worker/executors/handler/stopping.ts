/*
 * How the attempt of a handler is stopped. A function cannot be killed, so a stop goes through these
 * stages:
 *
 * 1. `request` records the first reason, and lets the attempt abort its signals.
 * 2. A batched item may first wait for its batch's call, which other items need (`#deferGrace`).
 * 3. The grace period, which users know as the stop timeout, runs (`#endWithin`).
 * 4. `#onGraceEnded` ends the attempt, even if the function is still running. Only a preempted
 *    handler that has not noticed the stop may go on, until it returns or is stopped for another
 *    reason.
 */
import { STOPPED_IN_BATCH } from '../../../model/tasks/attempts.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { Clock } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import { StoppedError } from '../errors.ts';
import {
  asUnstarted,
  type ExecutionOutcome,
  type ExecutorHooks,
  formatStopReason,
  mayRunToEnd,
  type StopReason,
  stoppedOutcome,
  withOutput,
} from '../executor.ts';
import { GracePeriod } from './grace-period.ts';

export interface StoppableAttempt {
  readonly assignment: Assignment;
  readonly hooks: ExecutorHooks;
  readonly hasOutcome: boolean;
  readonly wasHandlerCalled: boolean;
  /** Tells the handler about the first stop. */
  onStopped(error: StoppedError): void;
  end(outcome: ExecutionOutcome): void;
}

export class Stopping {
  /** The first reason, or null if the attempt has not been stopped. */
  reason: StopReason | null = null;
  /** The handler's code has seen that its signal is aborted (abort.ts). */
  isNoticed = false;
  readonly #attempt: StoppableAttempt;
  readonly #clock: Clock;
  readonly #logger: Logger;
  #grace: GracePeriod | null = null;
  /** The attempt has been preempted, and has not been stopped for any other reason. */
  #isOnlyPreempted = false;
  /** The attempt is waiting for a batch whose call has not been asked to stop. */
  #awaitsBatch = false;
  /** The stop timeout that will begin when the attempt no longer waits for its batch. */
  #deferredGraceMs: number | null = null;

  constructor(attempt: StoppableAttempt, clock: Clock, logger: Logger) {
    this.#attempt = attempt;
    this.#clock = clock;
    this.#logger = logger;
  }

  /**
   * Whether the handler's return value counts. A handler that has noticed its abort signal may have
   * returned before it finished its work.
   */
  get isReturnValueTrusted(): boolean {
    return this.reason === null || (mayRunToEnd(this.reason) && !this.isNoticed);
  }

  /** Why work that begins now must stop at once, or null. */
  get reasonForNewWork(): StopReason | null {
    return this.#attempt.hasOutcome ? 'superseded' : this.reason;
  }

  get wasDeferred(): boolean {
    return this.#deferredGraceMs !== null;
  }

  /** The attempt must not have an outcome yet. */
  request(reason: StopReason, graceMs: number): void {
    if (this.reason === null) {
      this.reason = reason;
      this.#attempt.onStopped(this.toError(reason));
    } else if (reason === 'preempted') {
      // A preemption must not soften an earlier stop.
      return;
    }
    this.#isOnlyPreempted = reason === 'preempted';

    // Only a preempted attempt can be unfinished after its stop timeout.
    if (this.#grace?.hasEnded) this.#attempt.end(this.toOutcome());
    else if (this.#awaitsBatch && canWaitForBatch(reason)) this.#deferGrace(graceMs);
    else this.#endWithin(graceMs);
  }

  beginBatchWait(): void {
    this.#awaitsBatch = true;
  }

  endBatchWait(): void {
    this.#awaitsBatch = false;
    if (this.#deferredGraceMs !== null && !this.#attempt.hasOutcome)
      this.#endWithin(this.#deferredGraceMs);
  }

  /** The leader watches the stop timeout too, so the progress tells the leader why the item waits. */
  #deferGrace(graceMs: number): void {
    this.#deferredGraceMs ??= graceMs;
    this.#attempt.hooks.progress(null, STOPPED_IN_BATCH);
  }

  #endWithin(graceMs: number): void {
    this.#grace ??= new GracePeriod(this.#clock);
    this.#grace.endWithin(graceMs, () => this.#onGraceEnded(graceMs));
  }

  #onGraceEnded(graceMs: number): void {
    const { hooks, assignment } = this.#attempt;
    // From now on, the batch no longer explains why the attempt is still running.
    if (this.wasDeferred) hooks.progress(null, null);

    if (!this.#awaitsBatch)
      this.#logger.log(
        'warn',
        'a handler ignores its signal: it is still running after its stop timeout',
        { taskId: assignment.taskId, epoch: assignment.epoch, reason: this.reason, graceMs },
      );

    // A preempted handler occupies its slot until it returns, whatever the worker does. Dropping
    // its result would free nothing, so only report the attempt as stuck.
    if (this.#isOnlyPreempted && !this.isNoticed)
      hooks.onStuck?.(withOutput(this.toOutcome(), hooks.output));
    else this.#attempt.end(this.toOutcome());
  }

  onAttemptEnd(): void {
    // A preempted item succeeds or runs again, so its progress must no longer say that it stopped.
    if (this.#isOnlyPreempted && this.wasDeferred) this.#attempt.hooks.progress(null, null);
    this.#grace?.cancel();
  }

  toOutcome(): ExecutionOutcome {
    const outcome = stoppedOutcome(this.reason as StopReason, this.#attempt.assignment.timeout);
    return this.#attempt.wasHandlerCalled ? outcome : asUnstarted(outcome);
  }

  toError(reason: StopReason): StoppedError {
    return new StoppedError(reason, formatStopReason(reason, this.#attempt.assignment.timeout));
  }
}

/**
 * The call of a batch has to go on for the other items, so a stopped item is not stuck. After any
 * other kind of stop, the worker or the cluster cannot wait for that call.
 */
const canWaitForBatch = (reason: StopReason): boolean =>
  reason === 'cancelled' || reason === 'timeout' || reason === 'deadline' || reason === 'preempted';

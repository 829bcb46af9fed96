/**
 * What an attempt knows about the call that has got its item.
 *
 * Suppose that an item with a timeout of 60 s waits 30 s for its batch. Its call may then run until
 * second 90. But the leader counts from the start of the attempt, and would take the item for stuck
 * soon after second 60. So at second 60, the item's progress tells the leader why it is still running.
 */
import { LATE_CALL_IN_BATCH } from '../../../../model/tasks/attempts.ts';
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import type { Clock, Timer } from '../../../../shared/clock.ts';
import type { ExecutionOutcome, ExecutorHooks, StopReason } from '../../executor.ts';
import { toItemOutcome } from './isolation.ts';

/** The leader's own margin covers a shorter wait. */
const MIN_ANNOUNCED_WAIT_MS = 1000;

export class ItemCall {
  /** While this is set, the handler must not replace the progress. */
  hasAnnouncedDelay = false;
  readonly #assignment: Assignment;
  readonly #hooks: ExecutorHooks;
  readonly #clock: Clock;
  #startedAt: number | undefined;
  #timer: Timer | null = null;
  #isShared = false;
  #hasFailed = false;

  constructor(assignment: Assignment, hooks: ExecutorHooks, clock: Clock) {
    this.#assignment = assignment;
    this.#hooks = hooks;
    this.#clock = clock;
  }

  /** `firstTimeoutAt` is when the attempt would have timed out, or Infinity. */
  onStarted(size: number, firstTimeoutAt: number): void {
    this.#isShared = size > 1;
    this.#startedAt = this.#clock.nowMs();

    const remainingMs = firstTimeoutAt - this.#clock.nowMs();
    const hasWaitedLong = this.#assignment.timeout - remainingMs >= MIN_ANNOUNCED_WAIT_MS;
    if (!hasWaitedLong) return;
    this.#timer ??= this.#clock.after(Math.max(0, remainingMs), () => {
      this.hasAnnouncedDelay = true;
      this.#hooks.progress(null, LATE_CALL_IN_BATCH);
    });
  }

  onFailed(): void {
    this.#hasFailed = true;
  }

  /** Called when the attempt is stopped or ends, and so needs no more time. */
  withdrawDelay(): void {
    this.#timer?.cancel();
    if (this.hasAnnouncedDelay) this.#hooks.progress(null, null);
    this.hasAnnouncedDelay = false;
  }

  toReported(outcome: ExecutionOutcome, stopReason: StopReason | null): ExecutionOutcome {
    const hasFailed = stopReason === null ? this.#hasFailed : stopReason === 'timeout';
    const call = { isShared: this.#isShared, hasFailed };
    return { ...toItemOutcome(this.#assignment, outcome, call), startedAt: this.#startedAt };
  }
}

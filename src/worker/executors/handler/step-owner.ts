import { isSuspension } from '../../steps/unsettled-calls.ts';
import type { CodeOwner } from './current-attempt.ts';
import type { HandlerRun } from './run.ts';

/**
 * Owns the code of the steps that one attempt runs. Every promise, timer and socket that a step
 * creates refers to its owner. A kept run (kept-runs.ts) may hold such things through many attempts,
 * so the owner refers only to the run, and the earlier attempts can be collected.
 */
export class StepOwner implements CodeOwner {
  readonly epoch: number;
  readonly #run: HandlerRun;

  constructor(run: HandlerRun, epoch: number) {
    this.#run = run;
    this.epoch = epoch;
  }

  get taskId(): string {
    return this.#run.taskId;
  }

  get timeoutMs(): number {
    return this.#run.timeoutMs;
  }

  get hasRejectedSteps(): boolean {
    return this.#run.hasRejectedSteps;
  }

  get onIdleChanged(): CodeOwner['onIdleChanged'] {
    return this.#run.onIdleChanged;
  }

  set onIdleChanged(listener: CodeOwner['onIdleChanged']) {
    this.#run.onIdleChanged = listener;
  }

  remainingBlockMs(blockedMs: number): number {
    return this.#run.remainingBlockMs(blockedMs);
  }

  /** What a step has left behind, such as a timer that throws, must not fail a later attempt. */
  onUncaughtError(error: unknown): void {
    const { attempt } = this.#run;
    if (attempt.epoch === this.epoch) attempt.onUncaughtError(error);
    else if (!isSuspension(error)) attempt.logLateError(error, this.epoch);
  }
}

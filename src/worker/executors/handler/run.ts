/*
 * A *run* is one call of a handler's function, together with its middleware. Usually a run has one
 * attempt, but a kept run moves from attempt to attempt (kept-runs.ts). So the handler's context and
 * its async context refer to the run, which passes everything on to its current attempt.
 *
 * Some things cannot be passed on. After `const { epoch } = context`, the handler would go on with
 * the number of an attempt that has ended. Such a run is *tied* to its attempt, and is never
 * continued. A read inside a step ties nothing, because no step is running at a suspension.
 */

import { must } from '../../../model/util/invariant.ts';
import type { AnySchema, HandlerContext } from '../../../protocol/handlers.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { Decoder } from '../../../shared/payload.ts';
import type { AttemptResources } from '../../resources/attempt-resources.ts';
import { forever, type HandlerEnd } from '../../steps/calls.ts';
import type { Steps } from '../../steps/steps.ts';
import type { ExecutorHooks } from '../executor.ts';
import type { AttemptSignals } from './attempt-signals.ts';
import type { BatchSettings } from './batches/batched.ts';
import type { CodeOwner } from './current-attempt.ts';
import type { RunFollower } from './middleware.ts';

/** What a run and its context need of the current attempt (attempt.ts). */
export interface AttemptOfRun extends CodeOwner {
  readonly assignment: Assignment;
  readonly hooks: ExecutorHooks;
  readonly resources: AttemptResources;
  readonly decode: Decoder;
  readonly hasOutcome: boolean;
  readonly signals: AttemptSignals;
  /** Null until the first use, and again once the run has moved on. */
  steps: Steps | null;
  getSteps(): Steps;
  getSignal(): AbortSignal;
  /** Logs an uncaught error from the code of an attempt that has ended. */
  logLateError(error: unknown, epoch: number): void;
  step: Steps['calls']['step'];
  progress(value?: unknown, message?: string | null): void;
  admitOutput(): boolean;
  withParsedInput(
    name: string,
    schema: AnySchema,
    raw: unknown,
    next: (input: unknown) => unknown,
  ): unknown;
  joinBatch(settings: BatchSettings, input: unknown, context: HandlerContext): Promise<unknown>;
  onHandlerEnd(end: HandlerEnd): void;
}

type Listener = (error: unknown) => void;

export class HandlerRun implements CodeOwner {
  /** On the worker's clock. */
  readonly startedAt: number;
  #attempt: AttemptOfRun;
  #isTied = false;
  /** The listener of the innermost middleware, which passes an end on to the outer layers. */
  #onEnded: Listener | null = null;
  /** The outermost comes first. */
  readonly #followers: RunFollower[] = [];

  constructor(attempt: AttemptOfRun, startedAt: number) {
    this.#attempt = attempt;
    this.startedAt = startedAt;
  }

  get attempt(): AttemptOfRun {
    return this.#attempt;
  }

  // Keeping the run.

  /** How many entries of the history the run has, or null if the run cannot be continued. */
  get suspendedLength(): number | null {
    return this.#isTied ? null : (this.#attempt.steps?.suspendedLength ?? null);
  }

  tie(): void {
    this.#isTied = true;
  }

  /** Returns the attempt, for code that reads a value which the next attempt will not share. */
  readAttempt(): AttemptOfRun {
    if (!this.#attempt.steps?.isInBody) this.#isTied = true;
    return this.#attempt;
  }

  /** Returns the attempt, for a call of the handler. Only a replay could repeat a call that is late. */
  callAttempt(): AttemptOfRun {
    if (this.#attempt.hasOutcome) this.#isTied = true;
    return this.#attempt;
  }

  /** Returns the steps, which the previous attempt can no longer stop. */
  moveTo(attempt: AttemptOfRun): Steps {
    const steps = must(this.#attempt.steps, 'a kept run has steps');
    this.#attempt.steps = null;
    this.#attempt = attempt;

    for (const follower of this.#followers) follower.onContinued();
    return steps;
  }

  joinBatch(settings: BatchSettings, input: unknown, context: HandlerContext): Promise<unknown> {
    return this.readAttempt().joinBatch(settings, input, context);
  }

  // The middleware.

  get hasMiddleware(): boolean {
    return this.#onEnded !== null;
  }

  /** Called when a middleware calls `next`. */
  addMiddleware(listener: Listener, follower: RunFollower | undefined): void {
    this.#onEnded = listener;
    // What a middleware has given to the handler, such as a connection, ends with the attempt.
    if (follower === undefined) this.#isTied = true;
    else this.#followers.push(follower);
  }

  /**
   * Each middleware calls this when its `next` settles. For the innermost one, that is the end of
   * the handler's own function. Nobody awaits the steps that are still open then.
   */
  onNextSettled(listener: Listener, settled: Promise<unknown>): Promise<never> | undefined {
    const { steps } = this.#attempt;
    const isInnermost = listener === this.#onEnded;
    if (isInnermost && steps?.outlivesHandler) {
      // An `undo` may need what the middleware provides, so `next` settles only with the run.
      settled.then(
        (value) => steps.onHandlerEnd({ type: 'returned', value }),
        (error) => steps.onHandlerEnd({ type: 'threw', error }),
      );
      return forever();
    }

    if (isInnermost) steps?.onContinued();
    steps?.abandonCalls(settled);
    return undefined;
  }

  /** Makes `next` reject, because the handler's function may never settle. */
  endMiddleware(error: unknown): void {
    this.#onEnded?.(error);
  }

  /** Tells the middleware of a kept run that the attempt has ended. */
  suspendMiddleware(error: unknown): void {
    for (const follower of this.#followers.toReversed()) follower.onSuspended(error);
  }

  // The handler's code outside its steps belongs to whichever attempt is current.

  get taskId(): string {
    return this.#attempt.taskId;
  }

  get epoch(): number {
    return this.#attempt.epoch;
  }

  get timeoutMs(): number {
    return this.#attempt.timeoutMs;
  }

  get hasRejectedSteps(): boolean {
    return this.#attempt.hasRejectedSteps ?? false;
  }

  get onIdleChanged(): CodeOwner['onIdleChanged'] {
    return this.#attempt.onIdleChanged;
  }

  set onIdleChanged(listener: CodeOwner['onIdleChanged']) {
    this.#attempt.onIdleChanged = listener;
  }

  remainingBlockMs(blockedMs: number): number {
    return this.#attempt.remainingBlockMs(blockedMs);
  }

  onUncaughtError(error: unknown): void {
    this.callAttempt().onUncaughtError(error);
  }
}

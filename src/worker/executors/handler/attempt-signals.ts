/* The abort signals of an attempt. PERF: most handlers use none, so each is created on first use. */

import type { Steps } from '../../steps/steps.ts';
import type { StoppedError } from '../errors.ts';
import { abortAndWatch, peekReason, unwatch } from './abort.ts';
import { type CodeOwner, runAs } from './current-attempt.ts';
import type { Stopping } from './stopping.ts';

type Owner = CodeOwner & { readonly steps: Steps | null };

export class AttemptSignals {
  readonly #attempt: Owner;
  readonly #stopping: Stopping;
  #ofContext: AbortController | null = null;
  /** For steps inside `nonCancellable`. A cancel does not abort its signal. */
  #ofNonCancellable: AbortController | null = null;
  /** Tells the attempt's batch about a stop. It is null unless the handler is batched. */
  #ofBatch: AbortController | null = null;

  constructor(attempt: Owner, stopping: Stopping) {
    this.#attempt = attempt;
    this.#stopping = stopping;
  }

  getController(isCancellable: boolean): AbortController {
    const existing = isCancellable ? this.#ofContext : this.#ofNonCancellable;
    if (existing !== null) return existing;

    const controller = new AbortController();
    if (isCancellable) {
      this.#ofContext = controller;
      this.watchForCancel({ isNew: true });
    } else {
      this.#ofNonCancellable = controller;
    }

    const { reason } = this.#stopping;
    if (reason !== null) this.abort(this.#stopping.toError(reason));
    return controller;
  }

  getBatchSignal(): AbortSignal {
    this.#ofBatch ??= new AbortController();
    const reason = this.#stopping.reasonForNewWork;
    if (reason !== null) this.#ofBatch.abort(this.#stopping.toError(reason));
    return this.#ofBatch.signal;
  }

  /** Lets the attempt's steps watch the context's signal, if both exist. */
  watchForCancel(options: { readonly isNew: boolean }): void {
    if (this.#ofContext !== null)
      this.#attempt.steps?.cancelWatch.watch(this.#ofContext.signal, options);
  }

  /** The signals that the handler's code may hold. */
  list(): AbortSignal[] {
    return [this.#ofContext, this.#ofNonCancellable].flatMap(
      (controller) => controller?.signal ?? [],
    );
  }

  /** Afterwards, the previous attempt can no longer abort these signals. */
  takeFrom(previous: AttemptSignals): void {
    for (const signal of previous.list()) unwatch(signal);
    this.#ofContext = previous.#ofContext;
    this.#ofNonCancellable = previous.#ofNonCancellable;
    previous.#ofContext = null;
    previous.#ofNonCancellable = null;
  }

  /** Abort listeners are handler code, so their errors are attributed to the attempt. */
  abort(reason: StoppedError): void {
    const onNoticed = (): void => {
      this.#stopping.isNoticed = true;
    };
    for (const controller of [this.#ofContext, this.#ofNonCancellable]) {
      if (controller !== null && peekReason(controller.signal) === undefined)
        runAs(this.#attempt, () => abortAndWatch(controller, reason, onNoticed));
    }
    this.#ofBatch?.abort(reason);
  }
}

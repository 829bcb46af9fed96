/*
 * Finds the steps that may have returned early because of a cancel. Suppose that one step passes
 * the signal to a model's client, while a parallel step charges a card without the signal. Both
 * steps return after the cancel, but only the first step may be incomplete.
 *
 * A handler and its steps share one signal, so we record from which body the signal is used. A step
 * counts as aborted in these cases:
 *
 * - Its body looks at the signal after the abort.
 * - Its body has used the signal earlier, and the signal has a listener at the abort.
 * - Code outside the steps listens to the signal, and the body is running at the abort. We cannot
 *   tell which body such a listener stops.
 */

import { isObserved, peekReason, WATCHED_MEMBERS } from '../executors/handler/abort.ts';
import { type Scope, scopes } from './calls.ts';

/** Sets `wasAborted` in the scopes of the bodies that a cancel may have cut short. */
export class CancelWatch {
  /** The running bodies, and whether each body has used the signal. */
  readonly #bodies = new Map<Scope, boolean>();
  #isUsedOutside = false;
  /** True during `abort`. The reads by Node.js and by listeners at that time are not new uses. */
  #isAborting = false;

  /**
   * Call this once, as soon as the handler has both a signal and steps. `isNew` means that the
   * signal has just been created, so that nothing can have used it yet.
   */
  watch(signal: AbortSignal, { isNew }: { readonly isNew: boolean }): void {
    // After a stop, abort.ts watches the signal, and a body that notices the stop stores no value.
    if (peekReason(signal) !== undefined) return;
    this.#isUsedOutside = !isNew && isObserved(signal);

    for (const member of WATCHED_MEMBERS)
      Object.defineProperty(signal, member, {
        configurable: true,
        get: () => {
          this.#onUse(signal, member);
          return Reflect.get(AbortSignal.prototype, member, signal);
        },
        // A test may replace a method with a spy.
        set: (value) => Object.defineProperty(signal, member, { value, writable: true }),
      });
  }

  onBodyStart(scope: Scope): void {
    this.#bodies.set(scope, false);
  }

  onBodyEnd(scope: Scope): void {
    this.#bodies.delete(scope);
  }

  /** Records that a running body has taken the signal from its context. */
  onSignalTaken(scope: Scope): void {
    if (this.#bodies.has(scope)) this.#bodies.set(scope, true);
  }

  /** Aborts the watched signal because of a cancel. */
  abort(controller: AbortController, reason: Error): void {
    if (isObserved(controller.signal)) this.#markUsers();

    this.#isAborting = true;
    controller.abort(reason);
    this.#isAborting = false;
  }

  #onUse(signal: AbortSignal, member: (typeof WATCHED_MEMBERS)[number]): void {
    if (this.#isAborting) return;
    const scope = scopes.getStore();
    const isInBody = scope !== undefined && this.#bodies.has(scope);
    const isAborted = peekReason(signal) !== undefined;

    if (isInBody) {
      if (isAborted) scope.wasAborted = true;
      else this.onSignalTaken(scope);
    } else if (isAborted) {
      // A body's callback can run outside the body's scope, for example on a shared event emitter.
      this.#markUsers();
    } else if (member !== 'throwIfAborted') {
      // `AbortSignal.any` only reads `aborted`, so that counts as listening too.
      this.#isUsedOutside = true;
    }
  }

  #markUsers(): void {
    for (const [scope, hasUsedSignal] of this.#bodies) {
      if (hasUsedSignal || this.#isUsedOutside) scope.wasAborted = true;
    }
  }
}

import { getEventListeners } from 'node:events';

/**
 * Aborts the controller, and calls `onNoticed` if any code learns of the abort, now or later:
 * through a listener, through a derived signal, or by reading the signal. A handler that returns
 * without having noticed the abort must have done all of its work.
 */
export function abortAndWatch(
  controller: AbortController,
  reason: Error,
  onNoticed: () => void,
): void {
  const { signal } = controller;
  if (isObserved(signal)) onNoticed();
  controller.abort(reason);

  for (const name of ['aborted', 'reason', 'throwIfAborted'] as const)
    Object.defineProperty(signal, name, {
      configurable: true,
      get() {
        onNoticed();
        return Reflect.get(AbortSignal.prototype, name, signal);
      },
    });
}

/** The members through which code can learn of an abort. */
export const WATCHED_MEMBERS = ['aborted', 'reason', 'throwIfAborted', 'addEventListener'] as const;

/** Calls `onUse` just before the next use of the signal, unless `unwatch` is called first. */
export function watchUse(signal: AbortSignal, onUse: () => void): void {
  for (const member of WATCHED_MEMBERS)
    Object.defineProperty(signal, member, {
      configurable: true,
      get() {
        unwatch(signal);
        onUse();
        return signal[member];
      },
    });
}

export function unwatch(signal: AbortSignal): void {
  for (const member of WATCHED_MEMBERS) Reflect.deleteProperty(signal, member);
}

/** Whether an abort would reach a listener or a derived signal. */
export const isObserved = (signal: AbortSignal): boolean =>
  getEventListeners(signal, 'abort').length > 0 || mayHaveDependents(signal);

/** The reason of an abort, or undefined. Reading it this way does not count as noticing. */
export const peekReason = (signal: AbortSignal): unknown =>
  Reflect.get(AbortSignal.prototype, 'reason', signal);

/**
 * Whether `AbortSignal.any` may have derived a signal from this signal. That function adds no
 * listener. In Node.js it fills in a hidden field instead, which was absent or, in newer releases,
 * undefined. We find that field by trying the function on a probe. If a runtime has no such field,
 * the answer is true.
 *
 * Some releases, such as 26.2, fill in the field only once the derived signal has a listener. Until
 * then, each read of the derived signal reads `aborted` of the original, which our callers watch.
 */
function mayHaveDependents(signal: AbortSignal): boolean {
  const listFilled = (target: AbortSignal) =>
    Reflect.ownKeys(target).filter((key) => Reflect.get(target, key) !== undefined);

  const probe = new AbortController().signal;
  const before = listFilled(probe);
  const derived = AbortSignal.any([probe]);
  const listener = (): void => {};
  derived.addEventListener('abort', listener);
  const added = listFilled(probe).filter((key) => !before.includes(key));
  // Node.js never frees a derived signal that has a listener.
  derived.removeEventListener('abort', listener);

  return added.length === 0 || listFilled(signal).some((key) => added.includes(key));
}

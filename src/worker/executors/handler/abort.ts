import { getEventListeners } from 'node:events';

/**
 * Aborts, and calls `onNoticed` if code learns of it, now or later: through a listener, a derived
 * signal, or by reading the signal. A handler that returns without having noticed did all its work.
 */
export function abortAndWatch(
  controller: AbortController,
  reason: Error,
  onNoticed: () => void,
): void {
  const { signal } = controller;
  if (getEventListeners(signal, 'abort').length > 0 || mayHaveDependents(signal)) onNoticed();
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

/** The reason of an abort, or undefined. Reading it this way does not count as noticing. */
export const peekReason = (signal: AbortSignal): unknown =>
  Reflect.get(AbortSignal.prototype, 'reason', signal);

/**
 * Whether `AbortSignal.any` may have derived a signal from this one. It adds no listener. Node.js
 * adds a field to the signal instead; on runtimes that do not, the answer is always true.
 */
function mayHaveDependents(signal: AbortSignal): boolean {
  const probe = new AbortController().signal;
  const before = Reflect.ownKeys(probe);
  AbortSignal.any([probe]);
  return Reflect.ownKeys(probe).every((key) => before.includes(key) || key in signal);
}

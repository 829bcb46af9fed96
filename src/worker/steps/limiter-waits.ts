/*
 * Suppose that tasks call `limit(() => step(...))`, and one step keeps the limiter through a
 * backoff of 30 s. The tasks behind it time out outside their steps, which must not use up their
 * attempts.
 *
 * JavaScript does not show what a handler awaits. But a limiter starts its next function in the
 * microtasks that follow the end of the previous function. So a call counts as *delayed* if it has
 * had a backoff, or if it is made in the microtasks that follow the answer to a delayed call.
 */

const delayed = new WeakSet<Promise<unknown>>();
let isAnswering = false;

/** Whether the calling code runs because a delayed call has just been answered. */
export const followsBackoff = (): boolean => isAnswering;

export function markDelayed(answer: Promise<unknown>): void {
  delayed.add(answer);
}

/** Called when the promise of any call is settled. */
export function onAnswer(answer: Promise<unknown>): void {
  if (isAnswering || !delayed.has(answer)) return;
  isAnswering = true;
  // A tick that a microtask schedules runs when no microtask is left.
  void Promise.resolve().then(() =>
    process.nextTick(() => {
      isAnswering = false;
    }),
  );
}

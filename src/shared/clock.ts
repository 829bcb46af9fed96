import type { MonotonicTime, WallTime } from '../model/time.ts';

/** The port for time. `nowMs` is monotonic with an arbitrary start, `wallMs` is the date. */
export interface Clock {
  /** Milliseconds since an arbitrary start. It never decreases. */
  nowMs(): MonotonicTime;
  /** Milliseconds since 1970 (UTC). It can jump, so it must not decide about safety or leases. */
  wallMs(): WallTime;
  /** Calls once after at least `ms`. */
  after(ms: number, call: () => void): Timer;
  /** Calls after the event loop's current work, before timers. The real clock uses setImmediate. */
  soon(call: () => void): void;
  /**
   * Like `soon`, but returns a function that tells whether `call` is still the last immediate that
   * any code has queued. In case of doubt, that function returns false. Only a clock that runs all
   * promise callbacks between two calls of `soon` may have this method.
   */
  soonWatched?(call: () => void): () => boolean;
  /**
   * The clock of a test may let long timers fire late. It then has a punctual clock here, which is
   * used for the timeouts that a caller has asked for.
   */
  readonly exact?: Clock;
}

/** A call that `Clock.after` has planned. */
export interface Timer {
  /** Prevents the call. Does nothing if it has happened. */
  cancel(): void;
  /** Lets the process end before the call. The timers of a test's clock need no such method. */
  unref?(): void;
}

/** The longest delay of a Node.js timer (about 25 days). A longer timer would fire at once. */
const MAX_TIMER_MS = 0x7fff_ffff;

/** A timer of Node.js can fire this much too early. */
const EARLY_MS = 2;

export const systemClock: Clock = {
  nowMs: () => performance.now(),
  wallMs: () => Date.now(),
  after: (ms, call) => {
    let handle: ReturnType<typeof setTimeout>;
    const wait = (left: number): void => {
      handle =
        left <= MAX_TIMER_MS
          ? setTimeout(call, left)
          : setTimeout(() => wait(left - MAX_TIMER_MS), MAX_TIMER_MS);
    };
    // Node.js warns about a negative time.
    wait(Math.max(0, ms));
    // Under jsdom, the handle is a plain number.
    return { cancel: () => clearTimeout(handle), unref: () => void handle.unref?.() };
  },
  soon: (call) => {
    setImmediate(call);
  },
  soonWatched: (call) => {
    // Node.js links its immediates through a private field. The public ways to notice an immediate
    // are too costly (worker/steps/replay-pace.ts). Deno only imitates that list.
    // A polyfill may return a handle without that field, or no handle.
    const immediate = setImmediate(call) as unknown as { readonly _idleNext?: unknown } | undefined;
    return () => immediate?._idleNext === null && !('Deno' in globalThis);
  },
};

/**
 * Calls at the next multiple of `periodMs`, so that the periodic checks of a process share one
 * wake-up. It skips a multiple that is very near, because a timer can fire a little early.
 */
export const atNextPeriod = (clock: Clock, periodMs: number, call: () => void): Timer =>
  clock.after(periodMs + EARLY_MS - ((clock.nowMs() + EARLY_MS) % periodMs), call);

export const sleep = (clock: Clock, ms: number): Promise<void> =>
  new Promise((resolve) => {
    clock.after(ms, resolve);
  });

/**
 * Resolves after `ms`, or when the signal aborts. While the pause lasts, `wakers` has a function
 * that ends the pause early.
 */
export function pause(
  clock: Clock,
  ms: number,
  signal?: AbortSignal,
  wakers?: Set<() => void>,
): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted === true) {
      resolve();
      return;
    }

    const done = (): void => {
      timer.cancel();
      signal?.removeEventListener('abort', done);
      wakers?.delete(done);
      resolve();
    };
    const timer = clock.after(ms, done);
    wakers?.add(done);
    signal?.addEventListener('abort', done);
  });
}

/** Waits for `promise`, but at most `ms`. Returns false if it takes longer. */
export async function waitAtMost(
  clock: Clock,
  ms: number,
  promise: Promise<unknown>,
): Promise<boolean> {
  const timeout = new AbortController();
  const inTime = await Promise.race([
    promise.then(() => true),
    pause(clock, ms, timeout.signal).then(() => false),
  ]);
  timeout.abort();
  return inTime;
}

/**
 * Waits for a condition in real time. A test on virtual time moves its clock instead.
 *
 * The deadlines only catch hangs, so they are long enough for a slow machine.
 */
import { setTimeout as delay } from 'node:timers/promises';

export const WAIT_MS = 90_000;
/** By default, the pause between two looks grows, so that a long wait costs little CPU time. */
const FIRST_PAUSE_MS = 25;
const MAX_PAUSE_MS = 100;

type NotYet = null | false | undefined;

/**
 * Calls `look` until it returns a value, and resolves to that value. After `withinMs`, the promise
 * rejects with an error that names `what`, and `seen` describes the last observation in that error.
 */
export type Wait = <Value>(
  what: string | (() => string),
  look: () => Promise<Value | NotYet> | Value | NotYet,
  seen?: () => string,
  withinMs?: number,
) => Promise<Value>;

interface WaitOptions {
  /** The deadline of a call that gives none. */
  readonly withinMs?: number;
  /** The pause between two looks. */
  readonly everyMs?: number;
  /** Whether there is a pause before the first look too. */
  readonly pausesFirst?: boolean;
  /** Whether an error of `look` counts as "not yet". The last error will be the timeout's cause. */
  readonly ignoresErrors?: boolean;
}

/** Returns a function like `waitFor`, for conditions that take minutes or are costly to check. */
export function createWait(options: WaitOptions = {}): Wait {
  const pause = (looks: number): Promise<void> =>
    delay(options.everyMs ?? Math.min(FIRST_PAUSE_MS + 2 * looks, MAX_PAUSE_MS));

  return async (what, look, seen, withinMs = options.withinMs ?? WAIT_MS) => {
    if (options.pausesFirst) await pause(0);
    const untilMs = performance.now() + withinMs;
    let cause: unknown;

    for (let looks = 0; ; looks++) {
      try {
        const found = await look();
        if (found !== null && found !== false && found !== undefined) return found;
      } catch (error) {
        if (!options.ignoresErrors) throw error;
        cause = error;
      }

      if (performance.now() > untilMs) {
        const goal = typeof what === 'string' ? what : what();
        const message = `waited ${withinMs / 1000} s for ${goal}; ${seen?.() || 'timed out'}`;
        throw new Error(message, { cause });
      }
      await pause(looks);
    }
  };
}

/** Waits for something that another process does. */
export const waitFor = createWait();

/** Waits for something that is cheap to check, such as a variable of this process. */
export const waitUntil = createWait({ everyMs: 2 });

import { type Clock, systemClock } from './clock.ts';

/** The time within which a launcher repeats a signal. */
const FORWARDING_MS = 1000;

/**
 * Returns a function to call at each signal. It is true if the signal only repeats the first one.
 * One Ctrl-C can arrive from the terminal and again from npm, and nodemon and timeout(1) send their
 * signal to a process in two ways.
 */
export function createDuplicateCheck(clock: Clock = systemClock): () => boolean {
  let firstAt: number | null = null;
  return () => {
    if (firstAt !== null) return clock.nowMs() - firstAt < FORWARDING_MS;
    firstAt = clock.nowMs();
    return false;
  };
}

/** The names of a task's steps, waits, signals and checkpoints. */

/** Long enough for a name such as `fetch ${url}`. */
export const MAX_NAME_CHARS = 4096;

/**
 * A longer name needs the rule `longStepNames`. This is also the length above which a derived name
 * has a hash, so it must never change: stored undos would get new names, and would run again.
 */
export const MAX_SHORT_NAME_CHARS = 128;

export const isLongName = (name: string): boolean => name.length > MAX_SHORT_NAME_CHARS;

/**
 * What a name counts towards the size of its history. The fixed overhead of a record covers a short
 * name, so the histories from before `longStepNames` keep their sizes.
 */
export const measureName = (name: string): number =>
  isLongName(name) ? new TextEncoder().encode(name).length : 0;

export const LONG_NAME_TOO_EARLY = `a name of more than ${MAX_SHORT_NAME_CHARS} characters needs a cluster whose upgrade to 0.14.0 is finished: shorten the name, or run quorate upgrade finish`;

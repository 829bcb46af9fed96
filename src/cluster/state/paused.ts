import type { RunKind } from './entries.js';

/** Among the names of paused handlers, this one pauses all tasks. No handler has this name. */
export const ALL_TASKS = '';

export const isPaused = (paused: ReadonlyMap<string, number>, run: RunKind): boolean =>
  paused.size > 0 && (paused.has(ALL_TASKS) || (run.type === 'handler' && paused.has(run.name)));

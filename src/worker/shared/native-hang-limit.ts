/*
 * While the main thread hangs in a native call, such as `execSync`, nobody can ask it whose call
 * that is. So the main thread writes down in advance how long a call may take, in memory that the
 * connection thread can read (connection/host.ts).
 */
import { getProcessWide } from '../../shared/process-wide.ts';

/**
 * Indexes into the shared array `blockLimit`:
 * - LONGEST_MS is the longest limit among the running handlers, or 0 if no handler is running.
 * - IS_DEBUGGED is 1 while the inspector is open.
 * - OWNS_PROCESS is 1 if a worker may end the process, which an embedded agent may not.
 */
export const LONGEST_MS = 0;
export const IS_DEBUGGED = 1;
export const OWNS_PROCESS = 2;

export const blockLimit = getProcessWide('blockLimit', new Float64Array(new SharedArrayBuffer(24)));

/** How many running handlers have each limit. PERF: most handlers share a few limits. */
const handlerCounts = getProcessWide('handlersByBlockLimit', new Map<number, number>());

/** Counts a handler with this limit when it starts (1), and again when it has ended (-1). */
export function countHandler(limitMs: number, change: 1 | -1): void {
  const count = (handlerCounts.get(limitMs) ?? 0) + change;
  if (count > 0) handlerCounts.set(limitMs, count);
  else handlerCounts.delete(limitMs);

  let longestMs = 0;
  for (const ms of handlerCounts.keys()) longestMs = Math.max(longestMs, ms);
  blockLimit[LONGEST_MS] = longestMs;
}

/** The rules by which the SDK and the dashboard repeat a call (docs/reference/repeated-calls.md). */
import type { ErrorCode } from './errors.js';

/** After these errors another manager may serve the call, or the same manager a little later. */
export const RETRYABLE_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  'overloaded',
  'noLeader',
  'outcomeUnknown',
  'shuttingDown',
  'notBootstrapped',
  'wrongCluster',
  'staleTimeline',
]);

/**
 * A submit is repeated only within this share of the retry window. The rest of the window leaves
 * time for the repeated submit to reach the log.
 */
export const USABLE_WINDOW_SHARE = 0.9;

const CONCLUSIVE_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  // The request itself is at fault, so the first attempt was refused too.
  'invalidRequest',
  'bodyTooLarge',
  // A task has the id already, so the first attempt cannot create a task any more.
  'taskConflict',
  'taskFinished',
]);

/** Whether this error of a repeated submit also says what has become of the earlier attempts. */
export const isConclusive = (code: string): boolean => CONCLUSIVE_CODES.has(code);

/*
 * Suppose that a submit is committed, but its response is lost. The client repeats the submit, and
 * the manager refuses the repeat because the token has just expired. If the caller got that
 * refusal, the caller would believe that there is no task, and might submit the work a second time.
 * So the caller gets `outcomeUnknown`, unless the refusal also explains the first attempt.
 *
 * python/quorate/client/_managers.py has the same rule.
 */

import { type ErrorCode, QuorateError } from '../../protocol/errors.js';

const CONCLUSIVE_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  // The request itself is at fault, so the first attempt was refused too.
  'invalidRequest',
  'bodyTooLarge',
  'upgradeUnfinished',
  // The cluster gives these errors only after it has looked for a task with the same id.
  'taskConflict',
  'taskFinished',
  'uniqueConflict',
  'dependencyNotFound',
  'deadlineExceeded',
  'queueFull',
  'tooManyQueues',
  'stateFull',
]);

/** Whether this error of a repeated submit also says what has become of the earlier attempts. */
export const isConclusive = (code: string): boolean => CONCLUSIVE_CODES.has(code);

/** `subject` names what was submitted, such as `task a`. `reason` says why the repeat failed. */
export const mayHaveBeenSubmitted = (subject: string, reason: string): QuorateError =>
  new QuorateError(
    'outcomeUnknown',
    `${subject} may have been submitted, and sending it again failed: ${reason}`,
  );

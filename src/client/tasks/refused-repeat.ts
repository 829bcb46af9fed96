/*
 * Suppose that a submit is committed, but its response is lost. The client repeats the submit, and
 * the manager refuses the repeat because the token has just expired. If the caller got that
 * refusal, the caller would believe that there is no task, and might submit the work a second time.
 * So the caller gets `outcomeUnknown`, unless the refusal also explains the first attempt.
 *
 * A refusal that depends on the state of the cluster, such as `queueFull`, explains nothing. The
 * first attempt may still be on its way, and find room in the queue when it arrives.
 *
 * python/quorate/client/_managers.py has the same rule.
 */

import { type ErrorCode, fromProblem, QuorateError } from '../../protocol/errors.js';
import type { ResponseOf } from '../../protocol/http.js';
import type { RouteName } from '../../protocol/routes.js';
import type { OperationResult } from '../transport/retry.js';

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

/** `subject` names what was submitted, such as `task a`. `reason` says why the repeat failed. */
export const mayHaveBeenSubmitted = (subject: string, reason: string): QuorateError =>
  new QuorateError(
    'outcomeUnknown',
    `${subject} may have been submitted, and sending it again failed: ${reason}`,
  );

/** Returns the response to a call that submits `subject`, or throws what its caller should get. */
export function unwrapSubmit<Name extends RouteName>(
  subject: string,
  result: OperationResult<Name>,
): ResponseOf<Name> {
  if (result.kind === 'ok') return result.response;

  const { problem, ambiguous } = result;
  if (ambiguous && !isConclusive(problem.code)) throw mayHaveBeenSubmitted(subject, problem.detail);
  throw fromProblem(problem);
}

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

import { fromProblem, QuorateError } from '../../protocol/errors.ts';
import type { ResponseOf } from '../../protocol/http.ts';
import { isConclusive } from '../../protocol/repeats.ts';
import type { RouteName } from '../../protocol/routes.ts';
import type { OperationResult } from '../transport/retry.ts';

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

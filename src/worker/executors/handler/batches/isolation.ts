/**
 * Decides which items run alone, so that a bad item fails without the other items of its batch.
 *
 * Suppose that one row among a hundred makes a database reject the whole insert. Each item uses up
 * an attempt, and the retries form batches again, because most errors are outages that pass. But an
 * item's last attempt gets a call of its own, and so only the bad row fails for good.
 *
 * - `run` sees an item once in each run of an attempt. Every repetition goes through the cluster,
 *   so it has a fresh input and a new timeout.
 * - A call with several items never fails an item for good, unless the item has `maxAttempts: 1` or
 *   the error is a RetryAfterError.
 * - The single calls may be too many for the receiver. That is not the fault of an item, so a
 *   RetryAfterError from such a call uses up no attempt, within the limit of single-calls.ts.
 */
import { hasRetryAfter, RETRY_AFTER_ERROR } from '../../../../model/tasks/attempts.ts';
import type { Assignment } from '../../../../protocol/schemas/workers.ts';
import { MAX_CHAIN_LENGTH } from '../../describe-thrown.ts';
import type { ExecutionOutcome } from '../../executor.ts';

/** An item with many attempts runs alone after this many failures, instead of waiting for its last. */
const MAX_FAILURES_IN_BATCHES = 3;
/** A quarantine begins with the second loss, and then no other item can reach the node. */
const MAX_LOSSES_IN_BATCHES = 2;

function countAttempts({ attempt, maxAttempts, maxStepAttempts }: Assignment) {
  // Each lost attempt raises `maxAttempts`. In that case, `maxStepAttempts` has the task's option.
  const allowed = maxStepAttempts ?? maxAttempts;
  const losses = maxAttempts - allowed;
  return { allowed, losses, failures: attempt - 1 - losses, isLast: attempt >= maxAttempts };
}

/** Whether this attempt of an item gets a call of its own, without waiting for other items. */
export function mustRunAlone(assignment: Assignment): boolean {
  const { losses, failures, isLast } = countAttempts(assignment);
  if (losses >= MAX_LOSSES_IN_BATCHES) return true;
  // A receiver that has asked for a pause must not get a hundred calls in place of one.
  if (assignment.followsRetryAfter) return false;
  return failures >= MAX_FAILURES_IN_BATCHES || (isLast && failures > 0);
}

/**
 * Returns the outcome to report for an item. `hasFailed` means that the item's whole call has
 * thrown or timed out. If that call `isShared`, another item may be to blame.
 */
export function toItemOutcome(
  assignment: Assignment,
  outcome: ExecutionOutcome,
  call: { readonly isShared: boolean; readonly hasFailed: boolean },
): ExecutionOutcome {
  if (outcome.state !== 'failed' && outcome.state !== 'timedOut') return outcome;

  const { allowed, losses, isLast } = countAttempts(assignment);
  const mayRepeatCall = call.hasFailed && allowed > 1;

  if (outcome.postpone !== undefined) {
    const refused = nameRetryAfter(outcome);
    // An item that runs alone after crashes never returns to a batch, so its attempts must count.
    const isFree = mayRepeatCall && mustRunAlone(assignment) && losses < MAX_LOSSES_IN_BATCHES;
    return isFree ? { ...refused, state: 'released' } : refused;
  }
  if (!mayRepeatCall || !call.isShared) return outcome;

  const retryable = { ...outcome, result: { ...outcome.result, nonRetryable: false } };
  if (!isLast) return retryable;
  // A last attempt shares a call only after a RetryAfterError. Its next run will be alone.
  return { ...retryable, state: 'released', postpone: { delay: 0, queue: false } };
}

/** The leader recognises a RetryAfterError by its name, which a subclass may have replaced. */
export function nameRetryAfter(outcome: ExecutionOutcome): ExecutionOutcome {
  const { result } = outcome;
  if (hasRetryAfter(result)) return outcome;

  const cause = {
    name: RETRY_AFTER_ERROR,
    message: 'the handler has asked for a delay',
    code: null,
  };
  const errors = [...result.errors.slice(0, MAX_CHAIN_LENGTH - 1), cause];
  return { ...outcome, result: { ...result, errors } };
}

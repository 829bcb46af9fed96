/* Turns the outcome that an executor returns into the report that the leader gets. */

import { pickHints } from '../../model/tasks/attempts.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { type ExecutionOutcome, toReportedResult } from '../executors/executor.ts';
import type { Attempt } from './attempt.ts';
import type { OutcomeItem } from './reports.ts';

export const LEASE_EXPIRED =
  'its lease could not be renewed: the worker did not reach a quorum in time';

export function maskSecrets(attempt: Attempt, unmasked: ExecutionOutcome): ExecutionOutcome {
  // Do not mask the image digest that a preflight reports. A short secret could appear in the
  // digest by chance, and masking it would corrupt the digest.
  const isDigest = attempt.assignment.preflight !== undefined && unmasked.state === 'succeeded';
  if (isDigest) return unmasked;
  return attempt.mask?.outcome(unmasked) ?? unmasked;
}

/**
 * An exclusive attempt is stopped when its lease runs out. That is not the task's fault, so the
 * attempt is reported as released, and not as failed. Any other outcome is returned unchanged.
 */
export function blameLease(attempt: Attempt, outcome: ExecutionOutcome): ExecutionOutcome {
  if (!wasEndedByLease(attempt, outcome) || outcome.state === 'succeeded') return outcome;

  const result = { ...outcome.result, error: LEASE_EXPIRED, errors: [], nonRetryable: false };
  return { state: 'released', result, bytes: outcome.bytes, lease: 'expired' };
}

function wasEndedByLease(
  { lease, isLeaseLost, isStopping }: Attempt,
  { state }: ExecutionOutcome,
): boolean {
  if (lease === null) return false;
  // The worker saw the end of the lease coming. The attempt has obeyed the stop, or was killed.
  if (isLeaseLost) return state === 'released' || lease.isExpired;
  // If the worker was frozen, it has stopped nothing, and the watchdog has killed the attempt.
  return !isStopping && lease.isExpired;
}

/**
 * `holdsLease` means that the attempt is exclusive, and that its code may still be running. `ranMs`
 * is undefined if the attempt has not run to its end here.
 */
export function toOutcomeItem(
  assignment: Assignment,
  outcome: ExecutionOutcome,
  holdsLease: boolean,
  ranMs?: number,
): OutcomeItem {
  const result = toReportedResult(outcome.result);

  // Report an instance that never started as rejected. It has written no data, so it must not tie
  // its service to this node.
  const isReleasedInstance = assignment.instance !== undefined && outcome.state === 'released';
  const hasRun = result.exitCode != null || result.signal != null;
  const hints = isReleasedInstance && !hasRun ? { ...outcome, rejected: true } : outcome;

  return {
    taskId: assignment.taskId,
    epoch: assignment.epoch,
    state: outcome.state,
    result,
    ...(ranMs !== undefined && { ranMs: Math.round(ranMs) }),
    // Hints tell the leader when and where the task's next attempt may run.
    ...pickHints(holdsLease ? { lease: 'held' } : hints),
    ...(outcome.suspend && { suspend: outcome.suspend }),
  };
}

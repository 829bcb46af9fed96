/*
 * A schedule is failing if too many due times pass without a success. But suppose that it is due
 * every second, skips overlaps, and has runs that succeed after six seconds. Its skipped times then
 * say nothing about its health, so they do not count while the run in their way looks healthy.
 */

import type { Schedule } from '../../../model/schedule.ts';
import { hasRule } from '../../../model/versions.ts';
import type { ClusterState } from '../../state/state.ts';

/** A run of any kind may take this long before the times that it overlaps count against it. */
const GRACE_MS = 30_000;

/** Whether the schedule's unfinished run gives no reason to think that the schedule is failing. */
export function hasHealthyRun(state: ClusterState, schedule: Schedule): boolean {
  const { activeTaskId, recentOutcomes } = schedule;
  const run = activeTaskId === null ? undefined : state.tasks.get(activeTaskId);
  if (run === undefined || !hasRule(state, 'healthyOverlaps')) return false;

  // If every run fails, each new run would otherwise end the alert for a while.
  if (recentOutcomes.findLast((outcome) => outcome !== 'overlap') === 'failed') return false;
  if (state.nowMs - run.submitted.at < GRACE_MS) return true;

  // A timeout says how long a healthy attempt may take, and ends an attempt that hangs.
  const { attempt, attempts, state: runState } = run.status;
  const [first] = attempts;
  const isOnFirstAttempt = attempt === 1 && runState !== 'pending' && first !== undefined;
  return isOnFirstAttempt && state.nowMs - first.assignedAt < run.options.timeout;
}

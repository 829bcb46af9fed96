import { getCorrectedMs } from '../../model/dates.ts';
import {
  type FullTask,
  hasDates,
  type Task,
  TIME_OPTION_NAMES,
  type TimeOption,
} from '../../model/task.ts';
import { createTask, withOptions } from '../../model/tasks/spec.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { ClusterState } from './state.ts';

type Correction = { [Name in TimeOption]?: ClusterTime } & { readonly correctedMs: number };

/**
 * A task stores its dates as cluster times, so a correction of the clock must shift them: a task
 * for 09:00 should still run at 09:00. Returns the changed options for all corrections that the
 * task has missed, or null if it needs none (docs/decisions/cluster.md#time).
 */
export function getCorrection(
  { clockSegments, nowMs }: ClusterState,
  { own, options, status }: Task,
): Correction | null {
  if (!hasDates(own)) return null;
  // This is the sum of all corrections so far. The task has the sum that its times already include.
  const correctedMs = getCorrectedMs(clockSegments);
  if (options.correctedMs === correctedMs) return null;

  const changes: Correction = { correctedMs };
  for (const name of TIME_OPTION_NAMES) {
    if (own[name] === 0) continue;
    // The start deadline of a scheduled run comes from a duration, not a date, so it does not move.
    if (name === 'startDeadline' && options.scheduleId !== '') continue;
    // A task that has been due stays due.
    if (name === 'runAt' && own.runAt <= (status.finishedAt ?? nowMs)) continue;
    // The time must stay above 0, which would mean that the option is not set.
    changes[name] = Math.max(1, own[name] + options.correctedMs - correctedMs);
  }

  // A debounced task must start within `maxWait` of the first submit that it has replaced.
  if (changes.runAt !== undefined && own.unique?.maxWait) {
    const latestAt = status.debouncedSince + own.unique.maxWait;
    // A start that `maxWait` has brought forward comes from a duration too.
    if (own.runAt === latestAt) changes.runAt = latestAt;
    else if (own.runAt < latestAt) changes.runAt = Math.min(changes.runAt, latestAt);
  }
  return changes;
}

/** Returns a copy of the task with `getCorrection` applied, or the task itself if it needs none. */
export function withCorrection(state: ClusterState, task: FullTask): FullTask;
export function withCorrection(state: ClusterState, task: Task): Task;
export function withCorrection(state: ClusterState, task: Task): Task {
  const changes = getCorrection(state, task);
  if (changes === null) return task;
  return createTask(withOptions(task, changes), task.submitted, task.queuedSeq, task.status);
}

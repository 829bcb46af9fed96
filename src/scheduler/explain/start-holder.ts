import { findStartBlocker } from '../../cluster/state/queues/start-blockers.ts';
import type { TaskEntry } from '../../cluster/state/state.ts';
import { queueOf } from '../../model/queue.ts';
import type { ExplainContext } from './context.ts';

/**
 * Names the task for which the last start under this task's limits is set aside, or returns null.
 * With a shared limit, that task may belong to a queue which the caller cannot see.
 */
export function formatStartHolder(
  task: TaskEntry,
  { scheduler, nowMs, canSee }: ExplainContext,
): string | null {
  if (scheduler === null || findStartBlocker(scheduler.state, task, nowMs) !== null) return null;
  const holder = scheduler.findHolderOfStart(task, nowMs);
  if (holder === undefined) return null;
  return canSee(queueOf(holder)) ? `task ${holder.id}` : 'a task of another queue';
}

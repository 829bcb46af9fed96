import { findStartBlocker } from '../../cluster/state/queues/start-blockers.js';
import type { TaskEntry } from '../../cluster/state/state.js';
import { queueOf } from '../../model/queue.js';
import type { ExplainContext } from './context.js';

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

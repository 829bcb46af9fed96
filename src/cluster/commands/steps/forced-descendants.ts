/*
 * A child that is cancelled by force normally tells its parent (`noteUndoneChild`). But if the parent
 * itself is cancelled by force, it finishes before its descendants do. Its retry must then search
 * for them.
 */
import type { Task } from '../../../model/task.ts';
import { hasRule } from '../../../model/versions.ts';
import { findChildren } from '../../queries/steps/history.ts';
import { listMembers, type Reader } from '../../queries/workflows/workflows.ts';
import { describeForcedChild, wasForced } from './forced-cancels.ts';
import { listReopenedChildren } from './manual-retry.ts';

/**
 * Limits the work of one command. If the search misses a descendant, that descendant still does not
 * run (workflows/retry-members.ts), and the retried task fails with `childFailed`.
 */
const MAX_SEARCHED_TASKS = 10_000;

/** Why a plain retry of this finished task must be refused, or null. */
export function findForcedDescendant(reader: Reader, task: Task): string | null {
  const { state } = reader;
  const isPossible = task.status.state === 'cancelled' && state.finished.owingUndo.size > 0;
  if (!isPossible || !hasRule(state, 'forcedCancelsStay')) return null;

  const cancelled = [task];
  let searched = 0;
  for (const parent of cancelled) {
    for (const child of listChildrenToRetry(reader, parent)) {
      if (++searched > MAX_SEARCHED_TASKS) return null;
      if (child?.status.state !== 'cancelled') continue;
      if (wasForced(child)) return describeForcedChild(child);
      cancelled.push(child);
    }
  }
  return null;
}

function* listChildrenToRetry(reader: Reader, parent: Task): Generator<Task | null> {
  for (const id of listReopenedChildren(reader, parent)) {
    const workflow = findChildren(reader, parent, id);
    if (workflow === null) continue;
    for (const { task } of listMembers(reader, workflow, 0)) yield task;
  }
}

/*
 * A child that is cancelled by force normally tells its parent (`noteUndoneChild`). But if the parent
 * itself is cancelled by force, it finishes before its descendants do. Its retry must then search
 * for them.
 */
import type { Task } from '../../../model/task.js';
import { hasRule } from '../../../model/versions.js';
import { findChildren } from '../../queries/steps/history.js';
import { listMembers, type Reader } from '../../queries/workflows/workflows.js';
import { describeForcedChild, wasForced } from './forced-cancels.js';
import { listReopenedChildren } from './manual-retry.js';

/**
 * Limits the work of one command. If the search misses a descendant, that descendant still does not
 * run (workflows/retry.ts), and the retried task fails with `childFailed`.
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

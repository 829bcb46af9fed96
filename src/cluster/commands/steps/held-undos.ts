/*
 * Suppose that a parent charges a card, and runs a child for each of two parcels. One parcel leaves,
 * and the other child fails. Only a person can say whether the order is refunded now. So once a
 * descendant has passed an irreversible step, or may have left work behind at its end, it *holds* the
 * undos of all its ancestors:
 *
 * - An ancestor that does not succeed ends with its undoing outstanding (`needsUndo`). A cancel of
 *   that finished task begins the undoing (`undoFinished`), and a retry continues its work.
 * - The mark is in the ancestor's header, because the descendant may expire first. Only the
 *   ancestor's own irreversible step removes the mark, together with the undos so far (undo.ts).
 * - A descendant can be retried while an ancestor is finished. The record of a finished task never
 *   changes, so the mark waits in the last entry of its history until the ancestor is retried.
 */
import { hasTaskRule } from '../../../model/steps/task-rules.ts';
import { getUndoState } from '../../../model/steps/undo.ts';
import type { Task } from '../../../model/task.ts';
import { hasRule } from '../../../model/versions.ts';
import { findTaskOrRemains, type Reader } from '../../queries/workflows/workflows.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeHeader, headerOf, putEntry, readEntry } from '../../state/steps/records.ts';

/**
 * For a task that has finished. An irreversible step may fail after its effect, and without an `undo`
 * nothing has checked that. Within one task, such a step prevents the refund too.
 */
export function mayHaveLeftWork(task: Task): boolean {
  const { history } = task.status;
  const hasUncheckedStep = history?.irreversible === 'begun' && history.undo === undefined;
  return hasUncheckedStep || getUndoState(task) === 'outstanding';
}

export function holdUndosOfAncestors(context: ApplyContext, descendant: Task): void {
  const { state } = context;
  if (!hasRule(state, 'undoHeldByDescendants')) return;

  for (const ancestor of listAncestors(context, descendant)) {
    const header = headerOf(ancestor);
    // PERF: the tasks above a marked task have been marked with it.
    if (header.undoHeldBy !== undefined) return;
    if (!hasTaskRule(header, 'undoHeldByDescendants')) continue;

    const unfinished = state.tasks.get(ancestor.id);
    if (unfinished !== undefined) {
      changeHeader(context, unfinished, { undoHeldBy: descendant.id });
    } else if (mayContinue(ancestor)) {
      const last = readEntry(context, header, header.length - 1);
      putEntry(context, header, header.length - 1, { ...last, undoHeldBy: descendant.id });
    }
  }
}

/** Moves the mark that a task has got while it was finished into its header. */
export function restoreHold(context: ApplyContext, retried: TaskEntry): void {
  const header = headerOf(retried);
  if (!hasTaskRule(header, 'undoHeldByDescendants') || header.length === 0) return;

  const { undoHeldBy } = readEntry(context, header, header.length - 1);
  if (undoHeldBy !== undefined) changeHeader(context, retried, { undoHeldBy });
}

const mayContinue = (task: Task): boolean =>
  task.status.state !== 'succeeded' &&
  task.own.links?.isDigest !== true &&
  headerOf(task).length > 0;

/** The stored ancestors of a task, beginning with the nearest. */
function* listAncestors(reader: Reader, task: Task): Generator<Task> {
  for (let next = findNearest(reader, task); next; next = findNearest(reader, next)) yield next;
}

function findNearest(reader: Reader, task: Task): Task | null {
  for (const id of task.own.links?.ancestors?.toReversed() ?? []) {
    const ancestor = findTaskOrRemains(reader, id);
    // A task that was submitted later has only reused the ancestor's id.
    if (ancestor !== null && ancestor.submitted.revision < task.submitted.revision) return ancestor;
  }
  return null;
}

/*
 * The delete of a parent with 1,500 children takes several commands, and a manager may die between
 * them. A retry of that parent would then add up the results of the 500 children that are left. So
 * the first of those commands *marks* the parent, and from then on nothing in its family runs again.
 * The parent stays visible until the last command, so that a repeated delete finds it.
 */

import type { Outcome } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import { withStatus } from '../../../model/tasks/spec.ts';
import { shell } from '../../../model/text/shell.ts';
import { listOpenChildren } from '../../queries/steps/history.ts';
import type { Reader } from '../../queries/workflows/workflows.ts';
import type { ApplyContext } from '../../state/state.ts';
import { findRemains, findSlot, Slot } from '../../state/tasks/finished.ts';

/** Limits the reads of one retry, because a handler may run itself as its own child without end. */
const MAX_CHECKED_ANCESTORS = 32;

export function markBeingDeleted({ state, lookup }: ApplyContext, id: TaskId): void {
  const slot = findSlot(state.finished, id, lookup);
  if (slot === null || slot.isDeleted) return;

  const task = slot.getTask();
  if (!task.status.isBeingDeleted)
    Slot.rewrite(state.finished, slot, withStatus(task, { isBeingDeleted: true }));
}

/** Refuses the delete of these descendants if one has been retried since the leader's search. */
export function checkNotRetried(
  context: ApplyContext,
  rootId: TaskId,
  slots: readonly Slot[],
): Outcome | null {
  const root = findRemains(context, rootId);
  const [reopened] = root === null ? [] : listOpenChildren(context.state, root);
  const retried = reopened ?? slots.find((slot) => slot.state === 'retried');
  return retried ? { code: 'taskNotFinished', taskId: retried.id, state: 'pending' } : null;
}

/** Why this finished task must not run again, or null if no delete has begun to remove it. */
export function findUnfinishedDelete(reader: Reader, task: Task): string | null {
  if (task.status.isBeingDeleted)
    return `its delete has begun, so its members or children may be gone. To finish that: ${shell`quorate delete ${task.id}`}`;

  let ancestor: Task | null = task;
  for (let depth = 0; ancestor !== null && depth < MAX_CHECKED_ANCESTORS; depth++) {
    ancestor = findFinishedAbove(reader, ancestor);
    // What remains of a deleted ancestor keeps the mark, and a child that owes an undo outlives it.
    // The caller may not be allowed to see the ancestor, so it is not named.
    if (ancestor?.status.isBeingDeleted && !ancestor.status.isErased)
      return 'the delete of its workflow or of an ancestor has begun: repeat that delete to finish it';
  }
  return null;
}

/** The workflow of a member, or the parent that owns a workflow. Null unless that has finished. */
function findFinishedAbove(reader: Reader, { own, submitted }: Task): Task | null {
  const id = own.links?.parent ?? own.links?.owner;
  const above = id === undefined || reader.state.tasks.has(id) ? null : findRemains(reader, id);
  // A younger task has only reused the id.
  return above !== null && above.submitted.revision <= submitted.revision ? above : null;
}

/**
 * Plans a delete by filter, which change.ts then carries out. Most tasks need only one command. A
 * task that may have descendants is deleted by the code of the single call.
 */

import { weighRecord } from '../../../../cluster/state/sizes.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { getUndoState } from '../../../../model/steps/undo.ts';
import { TASK_STATES, type Task } from '../../../../model/task.ts';
import { type ErrorCode, QuorateError } from '../../../../protocol/errors.ts';
import { checkDeleteByFilter } from '../../../../protocol/owed-undos.ts';
import { COMMAND_BYTES } from '../propose.ts';
import { requireLeadership } from '../read-consistency.ts';
import {
  type Deletion,
  deleteFamily,
  FAR_SEQS,
  findDeletable,
  listJobIds,
  requireNoStrays,
} from '../tasks/delete.ts';
import { mayHaveDescendants } from '../tasks/descendants.ts';
import type { Planner, Refusal, Target, Verdict } from './change.ts';
import { requireRoom, type Search, type Selection } from './selection.ts';

const STATES = ['succeeded', 'failed', 'cancelled'] as const;
/**
 * The weight of a task that may have descendants, or that is far from the previous task and so needs
 * a record to itself. A slice has 64 such tasks.
 */
const HEAVY_BYTES = 8 << 10;
/** A delete only reads its task, so a slice may have this many times the bytes of other changes. */
const READ_DISCOUNT = 8;
/** Any other error, such as a lost leadership, ends the call, and the client repeats the call. */
const REFUSALS: readonly ErrorCode[] = [
  'permissionDenied',
  'taskNotFinished',
  'descendantsUnknown',
];

/** What is kept of a selected task. */
interface Found {
  readonly id: TaskId;
  /** The task's number in the order of finishing, or 0 for a named task that is unfinished. */
  readonly finishedSeq: number;
  readonly bytes: number;
  readonly mayHaveDescendants: boolean;
}

/** Deletes tasks in the order in which they finished, so a member goes before its workflow. */
export const planDelete = (retryWindowMs: number): Planner =>
  async function* (selection, onFound, isResumed) {
    const { replica, caller, start, hasIds } = selection;
    const found = new Map<TaskId, Found>();
    const leftOut = new Map<TaskId, Refusal>();

    // A named task that is unfinished is selected too, so that its refusal is reported.
    yield* selection.visitMatches(hasIds ? TASK_STATES : STATES, (task) => {
      const { id } = task;
      const { finishedSeq } = task.status;
      if (finishedSeq > start.finishedSeq || found.has(id)) return;
      requireRoom(found.size, 'delete');

      const bytes = weighRecord(task);
      found.set(id, { id, finishedSeq, bytes, mayHaveDescendants: mayHaveDescendants(task) });
      const refusal = hasIds ? null : checkDeleteByFilter(id, getUndoState(task), selection.query);
      if (refusal !== null) leftOut.set(id, refusal);
      onFound(task);
    });
    // This change may have deleted the named tasks before the search was repeated.
    if (isResumed) selection.missing.clear();

    for (const id of leftOut.keys()) found.delete(id);

    const deletion = { replica, caller, retryWindowMs };
    const sorted = [...found.values()].sort((a, b) => a.finishedSeq - b.finishedSeq);
    const descendants = yield* countDescendants(selection, sorted, deletion);
    return {
      targets: listTargets(selection, sorted, deletion),
      descendants,
      leftOut,
      maxChangedBefore: Number.POSITIVE_INFINITY,
      onChanged: (ids) => requireLeadership(replica).nodeFailures.forgetErrors(ids, replica.state),
    };
  };

/** PERF: ancestors come first, so that no part of a deep family is searched twice. */
async function* countDescendants(
  selection: Selection,
  sorted: readonly Found[],
  deletion: Deletion,
): Search<Map<TaskId, number>> {
  const counts = new Map<TaskId, number>();
  const selected = new Set(sorted.map(({ id }) => id));
  const seen = new Set<TaskId>();
  for (const { id, mayHaveDescendants } of sorted.toReversed()) {
    const task = mayHaveDescendants && !seen.has(id) ? selection.find(id) : null;
    if (task === null) continue;

    try {
      const family = await findDeletable(deletion, task, (each) => selected.has(each));
      const further = listJobIds(family).filter((each) => !seen.has(each) && !selected.has(each));
      if (further.length > 0) counts.set(id, further.length);
      for (const each of family.generations.flat()) seen.add(each.id);
    } catch (error) {
      // The task's turn will show whether it is still refused.
      toVerdict(error);
    }
    yield;
  }
  return counts;
}

function* listTargets(
  selection: Selection,
  sorted: readonly Found[],
  deletion: Deletion,
): Generator<Target, void> {
  const { retryWindowMs } = deletion;
  let previousSeq = 0;
  for (const { id, finishedSeq, bytes, mayHaveDescendants } of sorted) {
    const isHeavy = mayHaveDescendants || finishedSeq - previousSeq > FAR_SEQS;
    previousSeq = finishedSeq;
    yield {
      id,
      bytes: Math.max(isHeavy ? HEAVY_BYTES : COMMAND_BYTES, bytes / READ_DISCOUNT),
      decide() {
        const command = { type: 'deleteTask', taskId: id, retryWindowMs } as const;
        const isUnchanged = selection.findFinishedSlot(id)?.finishedSeq === finishedSeq;
        if (isUnchanged && !mayHaveDescendants) return command;

        const task = selection.find(id);
        if (task === null) return 'changed';
        // The task was retried or submitted anew, and may not match any more.
        if (task.status.finishedSeq !== finishedSeq) return 'skipped';
        return () => tryDeleteFamily(deletion, task);
      },
      // The task has gone with an ancestor that was selected too.
      judge: ({ code }) => (code === 'taskNotFound' ? 'changed' : null),
    };
  }
}

async function tryDeleteFamily(deletion: Deletion, task: Task): Promise<Verdict> {
  try {
    const family = await findDeletable(deletion, task);
    await deleteFamily(deletion, task, family);
    await requireNoStrays(deletion, task, family);
    return 'changed';
  } catch (error) {
    return toVerdict(error);
  }
}

/** Throws the error again, unless it concerns only one task. */
function toVerdict(error: unknown): Verdict {
  if (!(error instanceof QuorateError)) throw error;
  if (error.code === 'taskNotFound') return 'changed';
  if (REFUSALS.includes(error.code)) return error;
  throw error;
}

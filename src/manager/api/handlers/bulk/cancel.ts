/**
 * Plans a cancel by filter, which change.ts then carries out. Each task is cancelled before the
 * tasks that it waits for, so that a cancel does not let another selected task start.
 *
 * A task gets the next `queuedSeq` when it is queued, and the next `finishedSeq` when it finishes.
 * `selection.start` has both counters as they were when the bulk change began. The generators yield
 * only to let change.ts pause between pieces of work.
 */

import { CancelOrder } from '../../../../cluster/queries/tasks/cancel-order.ts';
import { isRetrying } from '../../../../cluster/state/queues/retrying.ts';
import { taskBytes } from '../../../../cluster/state/sizes.ts';
import type { TaskEntry } from '../../../../cluster/state/state.ts';
import type { Task } from '../../../../model/task.ts';
import { weighPackReads } from '../../../shared/pack-reads.ts';
import type { Planner, Target } from './change.ts';
import { expandArrays, wasQueuedBeforeStart } from './queued-before.ts';
import type { Selection } from './selection.ts';

export const planCancel = (reason: string, force: boolean): Planner =>
  async function* (selection, onFound, isResumed) {
    const { replica, start } = selection;
    const { tasks } = replica.state;
    yield* expandArrays(selection);

    const order = new CancelOrder(replica.state);
    yield* selection.visitMatches(['pending', 'assigned', 'running'], (task) => {
      if (!wasQueuedBeforeStart(selection, task)) return;
      const isAdded = order.add(task as TaskEntry);
      if (isAdded) onFound(task, countsAsPending(selection, task) ? 'pending' : task.status.state);
    });

    // A new leader repeats the search, and no longer finds the tasks that were already cancelled.
    // Count them for the progress. This is an upper bound, because others may have cancelled some.
    let maxChangedBefore = 0;
    if (isResumed)
      yield* selection.visitCancelled((task) => {
        if (task.status.finishedSeq > start.finishedSeq && wasQueuedBeforeStart(selection, task))
          maxChangedBefore++;
      });

    const weighRead = weighPackReads(replica.state);
    const toTarget = (task: TaskEntry): Target => ({
      id: task.id,
      // The size limits a batch, and a read from the disk counts as extra bytes.
      bytes: taskBytes(task) + reason.length + weighRead(task.id),
      // For some tasks no order is safe, so the scheduler must start nothing between their cancels.
      holdsPlacement: order.together.has(task),
      decide() {
        const hasFinished = tasks.get(task.id) !== task;
        if (hasFinished) return task.status.state === 'cancelled' ? 'changed' : 'skipped';
        if (countsAsPending(selection, task))
          return { type: 'cancel', taskId: task.id, reason, unlessStarted: true };
        if (!stillMatches(selection, task)) return 'skipped';
        return { type: 'cancel', taskId: task.id, reason, ...(force && { force }) };
      },
    });

    function* listTargets(): Generator<Target | null, void> {
      // Null is not a task, but a point at which the caller may pause.
      for (const task of order.walk()) yield task && toTarget(task);
    }
    return { targets: listTargets(), maxChangedBefore };
  };

/** A prefetched task has been assigned, but is still waiting for a slot on its node. */
const countsAsPending = (selection: Selection, task: Task): boolean =>
  task.status.prefetch === 'waiting' && selection.includesPrefetched;

/** A task that was selected as pending or retrying may have started since the search. */
function stillMatches({ query, replica }: Selection, task: Task): boolean {
  if (query.state === 'pending' && task.status.state !== 'pending') return false;
  return !query.isRetrying || isRetrying(replica.state, task.id);
}

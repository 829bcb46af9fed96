import { CancelOrder } from '../../../../cluster/queries/cancel-order.js';
import { isRetrying } from '../../../../cluster/state/queues/retrying.js';
import { taskBytes } from '../../../../cluster/state/sizes.js';
import type { TaskEntry } from '../../../../cluster/state/state.js';
import type { Task } from '../../../../model/model.js';
import { weighPackReads } from '../../../shared/pack-reads.js';
import { COMMAND_BYTES } from '../outcomes.js';
import type { Planner, Target } from './change.js';
import type { Search, Selection } from './selection.js';

export const planCancel = (reason: string, force: boolean): Planner =>
  async function* (selection, onFound, isResumed) {
    const { replica, query, start } = selection;
    const { tasks } = replica.state;
    yield* expandArrays(selection);

    const order = new CancelOrder(replica.state);
    const isWaiting = (task: Task): boolean =>
      task.status.prefetch === 'waiting' && selection.includesPrefetched;
    yield* selection.visitMatches(['pending', 'assigned', 'running'], (task) => {
      if (wasQueued(selection, task) && order.add(task as TaskEntry))
        onFound(task, isWaiting(task) ? 'pending' : task.status.state);
    });

    let maxChangedBefore = 0;
    if (isResumed)
      yield* selection.visitCancelled((task) => {
        if (task.status.finishedSeq > start.finishedSeq && wasQueued(selection, task))
          maxChangedBefore++;
      });

    const weighRead = weighPackReads(replica.state);
    const toTarget = (task: TaskEntry): Target => ({
      id: task.id,
      bytes: taskBytes(task) + reason.length + weighRead(task.id),
      holdsPlacement: order.together.has(task),
      decide() {
        const { state } = task.status;
        if (tasks.get(task.id) !== task) return state === 'cancelled' ? 'changed' : 'skipped';
        if (isWaiting(task))
          return { type: 'cancel', taskId: task.id, reason, unlessStarted: true };
        if (query.state === 'pending' && state !== 'pending') return 'skipped';
        if (query.isRetrying && !isRetrying(replica.state, task.id)) return 'skipped';
        return { type: 'cancel', taskId: task.id, reason, ...(force && { force }) };
      },
    });

    function* listTargets(): Generator<Target | null, void> {
      for (const task of order.walk()) yield task && toTarget(task);
    }
    return { targets: listTargets(), maxChangedBefore };
  };

/** Waits until the arrays that were submitted before the bulk change have all their elements. */
async function* expandArrays({ replica, start }: Selection): Search {
  for (const { record, node } of replica.state.graph.workflows.values())
    while (record.unexpanded > 0 && node !== null && node.queuedSeq <= start.queuedSeq) {
      await replica.propose([{ type: 'tick' }], COMMAND_BYTES);
      yield;
    }
}

/**
 * Whether the task was submitted before the bulk change started, and has not been retried since.
 * Both counters are needed: a retried task keeps its old revision, and a coalesced task inherits an
 * old queuedSeq.
 */
function wasQueued(selection: Selection, task: Task): boolean {
  const { revision, queuedSeq } = selection.start;
  if (task.submitted.revision <= revision) return task.queuedSeq <= queuedSeq;
  const { isElement, parent } = task.own.links ?? {};
  const array = isElement && parent && task.status.retriedAt === 0 ? selection.find(parent) : null;
  return array !== null && wasQueued(selection, array);
}

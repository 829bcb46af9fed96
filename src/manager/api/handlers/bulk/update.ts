/** Plans an update by filter, which change.ts then carries out. */

import { taskBytes } from '../../../../cluster/state/sizes.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { TASK_STATES } from '../../../../model/task.ts';
import { weighPackReads } from '../../../shared/pack-reads.ts';
import { COMMAND_BYTES } from '../propose.ts';
import { checkUpdatable, type ToUpdateCommand } from '../tasks/update.ts';
import type { Planner, Target } from './change.ts';
import { expandArrays, wasQueuedBeforeStart } from './queued-before.ts';

/** Updates the oldest task first, because a task that becomes due may start at once. */
export const planUpdate = (toCommand: ToUpdateCommand): Planner =>
  async function* (selection, onFound, isResumed) {
    const { replica, hasIds } = selection;
    yield* expandArrays(selection);

    // A named task that is not pending is refused, unless it may have started since its update.
    const refusesStarted = hasIds && !isResumed;
    const queuedSeqs = new Map<TaskId, number>();
    yield* selection.visitMatches(refusesStarted ? TASK_STATES : ['pending'], (task) => {
      if (task.status.state !== 'pending' && !refusesStarted) return;
      if (queuedSeqs.has(task.id) || !wasQueuedBeforeStart(selection, task)) return;
      queuedSeqs.set(task.id, task.queuedSeq);
      onFound(task);
    });

    const weighRead = weighPackReads(replica.state);
    function toTarget(id: TaskId, queuedSeq: number): Target {
      const found = replica.state.tasks.get(id);
      return {
        id,
        bytes: found === undefined ? COMMAND_BYTES : taskBytes(found) + weighRead(id),
        decide() {
          const task = replica.state.tasks.get(id);
          if (task === undefined) return hasIds ? toCommand(id) : 'skipped';
          // The task has finished since the search, and was then retried or submitted anew.
          if (task.queuedSeq !== queuedSeq) return 'skipped';
          return checkUpdatable(task) ?? toCommand(id);
        },
        judge: ({ code }) => (code === 'taskNotPending' && !hasIds ? 'skipped' : null),
      };
    }

    function* listTargets(): Generator<Target, void> {
      const sorted = [...queuedSeqs].sort(([, a], [, b]) => a - b);
      for (const [id, queuedSeq] of sorted) yield toTarget(id, queuedSeq);
    }
    // A repeated search also finds the updated tasks that still match, and updates them again.
    return { targets: listTargets(), maxChangedBefore: Number.POSITIVE_INFINITY };
  };

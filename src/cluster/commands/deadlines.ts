import { nextDeadline } from '../state/deadlines.js';
import type { Turn } from '../state/state.js';
import type { Deadline } from '../../model/command.js';
import type { NodeId } from '../../model/ids.js';
import { invariant } from '../../model/invariant.js';
import { endAttempt, finishTask } from './tasks.js';

/** Limits the work of one block. If more tasks are overdue, the leader proposes another `tick`. */
const ENDED_PER_BLOCK_MAX = 2000;

const MISSED: { readonly [Name in Deadline]: string } = {
  startDeadline: 'startDeadline: it had not begun by the time that its submit set',
  deadline: 'deadline: it had not ended by the time that its submit set',
};

/**
 * Ends tasks whose deadline has passed at the time of the block. Those beyond the limit are not
 * assigned meanwhile.
 */
export function endOverdue(turn: Turn): void {
  const { state } = turn;
  for (let left = ENDED_PER_BLOCK_MAX; left > 0; left--) {
    const due = state.deadlines.first;
    if (due === undefined || due.at > state.nowMs) return;
    const task = state.tasks.getForUpdate(due.id);
    const missed = task === undefined ? null : nextDeadline(task);
    invariant(task !== undefined && missed !== null, 'a deadline belongs to an alive task', due.id);
    const reason = MISSED[missed.deadline];
    if (task.state === 'pending') finishTask(turn, task, 'failed', null, reason);
    else {
      turn.events.push({
        type: 'stop',
        nodeId: task.nodeId as NodeId,
        taskId: due.id,
        epoch: task.epoch,
        reason: 'superseded',
      });
      endAttempt(turn, task, 'timedOut', reason, null, true);
    }
  }
}

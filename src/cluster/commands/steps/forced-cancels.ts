/*
 * Suppose that somebody cancels an order by force after its charge, and later retries the order's
 * parent or workflow, or all cancelled tasks. None of these retries may ship the order. Only a retry
 * that names the task continues it.
 */
import type { Task } from '../../../model/task.ts';
import { shell } from '../../../model/text/shell.ts';
import { hasRule, type Versioned } from '../../../model/versions.ts';

/** Whether a forced cancel has skipped the undos of this finished task. */
export function wasForced({ status: { history, state } }: Task): boolean {
  const undo = history?.undo;
  return undo?.phase === 'declared' && undo.isForced === true && state !== 'succeeded';
}

/** Whether a retry of this finished task's parent or workflow must not continue the task. */
export const needsOwnRetry = (state: Versioned, task: Task): boolean =>
  wasForced(task) && hasRule(state, 'forcedCancelsStay');

export const adviseAfterForce = ({ id }: Task): string =>
  shell`To undo it: quorate cancel ${id}. To continue it: quorate retry ${id}`;

export const describeForcedChild = (child: Task): string =>
  `its child ${child.id} was cancelled by force. ${adviseAfterForce(child)}`;

/*
 * Suppose that caller A submits a task and waits for it. Caller B then submits the same id or
 * unique key, and is told that the task exists. If A gives up now, the task must go on for B.
 *
 * B's request looks exactly like a request that A has repeated after a lost response. So a caller
 * that may give up sends a random `callerId`, which the task remembers. Any later submit with
 * another `callerId`, or with none, *joins* the task. A cancel with `unlessJoined` leaves such a
 * task alone. Reasons: docs/decisions/code.md#a-caller-who-gives-up.
 */

import type { Outcome } from '../../model/command.ts';
import type { TaskId } from '../../model/ids.ts';
import type { ApplyContext, ClusterState } from '../state/state.ts';
import { changeTask } from '../state/tasks/change.ts';

/** Records that the submit with this outcome has created or joined its task. */
export function recordCaller(context: ApplyContext, outcome: Outcome, callerId?: string): void {
  const { tasks } = context.state;

  if (outcome.code === 'submitted' && callerId !== undefined) {
    const task = tasks.get(outcome.taskId);
    if (task !== undefined) changeTask(context, task, { creator: { callerId, isJoined: false } });
  }

  if (outcome.code === 'existing' && isFirstToJoin(context.state, outcome.taskId, callerId)) {
    const task = tasks.get(outcome.taskId);
    if (task?.status.creator)
      changeTask(context, task, { creator: { ...task.status.creator, isJoined: true } });
  }
}

const getCreator = ({ tasks }: ClusterState, id: TaskId) => tasks.get(id)?.status.creator ?? null;

export function isFirstToJoin(state: ClusterState, id: TaskId, callerId?: string): boolean {
  const creator = getCreator(state, id);
  return creator !== null && !creator.isJoined && creator.callerId !== callerId;
}

export const isCreator = (state: ClusterState, id: TaskId, callerId?: string): boolean =>
  callerId !== undefined && getCreator(state, id)?.callerId === callerId;

export const isJoined = (state: ClusterState, id: TaskId): boolean =>
  getCreator(state, id)?.isJoined === true;

/** The rules that `updateTask` and `updateTasks` share. */

import type { CommandOf } from '../../../../model/command.ts';
import { getCorrectedMs, toOptionTime } from '../../../../model/dates.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { TIME_ADVICE } from '../../../../model/options/types.ts';
import type { Task } from '../../../../model/task.ts';
import { fieldError, QuorateError } from '../../../../protocol/errors.ts';
import type { TaskUpdate } from '../../../../protocol/schemas/task-changes.ts';
import type { Replica } from '../../../replica/replica.ts';
import { timeMs } from '../../../tasks/options.ts';

/** The `runAt` of a task that may start at once. */
const RUN_NOW = 0;

export type ToUpdateCommand = (taskId: TaskId) => CommandOf<'updateTask'>;

/** Throws QuorateError invalidRequest. */
export function parseUpdate(replica: Replica, { priority, runAt }: TaskUpdate): ToUpdateCommand {
  if (priority === undefined && runAt === undefined)
    throw fieldError([], 'give priority, runAt or both');
  const dateMs = runAt === undefined || runAt === 'now' ? RUN_NOW : timeMs(runAt);
  if (Number.isNaN(dateMs))
    throw fieldError(['runAt'], `${JSON.stringify(runAt)} is not valid: ${TIME_ADVICE}, or now`);

  return (taskId) => {
    const { clockSegments } = replica.state;
    const startTime = runAt !== undefined && {
      runAt: dateMs === RUN_NOW ? RUN_NOW : toOptionTime(clockSegments, dateMs),
      correctedMs: getCorrectedMs(clockSegments),
    };
    return {
      type: 'updateTask',
      taskId,
      ...(priority !== undefined && { priority }),
      ...startTime,
    };
  };
}

/** Returns why a task of this kind cannot be updated, or null. */
export function checkUpdatable({ id, options: { kind } }: Task): QuorateError | null {
  if (kind === 'workflow')
    return new QuorateError('invalidRequest', `${id} is a workflow or array: update its tasks`);
  if (kind === 'instance')
    return new QuorateError('invalidRequest', `${id} is an instance: change its service`);
  return null;
}

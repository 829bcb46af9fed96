/*
 * Several callers can share one task: a submit with an existing id or unique key *joins* that task.
 * If one caller of `run` gives up, it must not cancel a task that others still wait for. So each
 * such submit has a `callerId`, with which the managers tell the callers apart.
 */

import type { SubmitResult, TaskRequest } from '../../protocol/schemas/task-requests.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';

/** Whether a caller who gives up may cancel its task. It must then pass `unlessJoined`. */
export function mayCancel(
  { unique }: Pick<TaskRequest, 'unique'>,
  { isCreator }: Pick<SubmitResult, 'isCreator'>,
): boolean {
  // A `coalesce` task must go on, because it also does the work of the tasks that it has replaced.
  if (typeof unique === 'object' && unique?.onConflict === 'coalesce') return false;
  return Boolean(isCreator);
}

/** If this task was replaced by coalescing, returns the id of its replacement. Otherwise null. */
export const getSuccessor = ({ state, unique, replacedBy }: TaskView): string | null =>
  state === 'cancelled' && unique?.onConflict === 'coalesce' ? replacedBy : null;

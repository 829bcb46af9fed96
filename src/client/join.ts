/*
 * Several callers can share one task: a submit with an existing id or unique key *joins* that task.
 * If one caller of `run` gives up, it must not cancel a task that others still wait for. So each
 * such submit has a `callerId`, with which the managers tell the callers apart.
 */

import type { Problem } from '../protocol/errors.js';
import type { SubmitResult, TaskRequest, TaskView } from '../protocol/schemas/tasks.js';

/** The options with which a caller who gives up cancels its task. */
export interface GiveUpOptions {
  readonly unlessJoined?: true;
}

/** Says how a caller who gives up may cancel its task. Returns null if the task must go on. */
export function getGiveUpOptions(
  { id, unique }: Pick<TaskRequest, 'id' | 'unique'>,
  result: Pick<SubmitResult, 'id' | 'existing' | 'isCreator'>,
  hasGeneratedId: boolean,
): GiveUpOptions | null {
  // A `coalesce` task must go on, because it also does the work of the tasks that it has replaced.
  if (typeof unique === 'object' && unique?.onConflict === 'coalesce') return null;
  if (result.isCreator) return { unlessJoined: true };

  // Before cluster version 6, the managers do not say who has created a task. With a generated id,
  // `existing` only means that the request was repeated.
  const isOwnRepeat = hasGeneratedId && result.id === id;
  const isOwnTask = !result.existing || isOwnRepeat;
  return isOwnTask ? {} : null;
}

/** Managers of 0.8.0 reject a submit with a `callerId`. The client then leaves that field out. */
export const isCallerIdUnknown = ({ path, reason }: Problem): boolean =>
  path?.at(-1) === 'callerId' && reason?.startsWith('unknown field') === true;

export const withoutCallerId = <Request extends { readonly callerId?: string }>({
  callerId: _,
  ...request
}: Request) => request;

/** If this task was replaced by coalescing, returns the id of its replacement. Otherwise null. */
export const getSuccessor = ({ state, unique, replacedBy }: TaskView): string | null =>
  state === 'cancelled' && unique?.onConflict === 'coalesce' ? replacedBy : null;

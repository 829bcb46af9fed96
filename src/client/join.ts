import type { SubmitResult, TaskRequest, TaskView } from '../protocol/schemas/tasks.js';

/**
 * Whether a submit has ended up with a task that may be another caller's work, so that giving up
 * must not cancel it. With a generated id, `existing` only means that the request was repeated.
 */
export const isSharedTask = (
  { id, unique }: Pick<TaskRequest, 'id' | 'unique'>,
  result: Pick<SubmitResult, 'id' | 'existing'>,
  hasGeneratedId: boolean,
): boolean =>
  (result.existing && !(hasGeneratedId && result.id === id)) ||
  (typeof unique === 'object' && unique?.onConflict === 'coalesce');

/** The task that does the work of a coalesced one, or null. */
export const getSuccessor = ({ state, unique, replacedBy }: TaskView): string | null =>
  state === 'cancelled' && unique?.onConflict === 'coalesce' ? replacedBy : null;

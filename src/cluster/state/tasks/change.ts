/*
 * The only code that creates, changes and removes unfinished tasks. It keeps up to date what
 * follows from a task: sizes, counts, shared options, deadlines, its revision and its record.
 *
 * To save memory, a task shares what it can: its `options` with all tasks whose options are equal,
 * `own` with all tasks that set none of those fields, `status` with all tasks that have not changed
 * since their submit, `submitted` with its command batch, and a handler's `run` with its scheduling
 * class.
 */

import type { TaskId } from '../../../model/ids.ts';
import { historyBytes } from '../../../model/steps/stored-history.ts';
import {
  type FinishedState,
  type FullTask,
  type LinkState,
  NEW_STATUS,
  OWN_OPTIONS,
  type OwnOptions,
  type Task,
  type TaskLinks,
  type TaskStatus,
  type TimeOption,
} from '../../../model/task.ts';
import { type OptionChanges, withOptions } from '../../../model/tasks/spec.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import { withLinkState } from '../../../model/workflow.ts';
import { hasDefaults } from '../../codec/fields.ts';
import { TaskEntry } from '../entries.ts';
import { updateRetrying } from '../queues/retrying.ts';
import { countStateChange, joinQueue } from '../queues/table.ts';
import { joinClass, leaveClass } from '../queues/waiting-tasks.ts';
import { diskBytes, droppableBytes, statusBytes, taskBytes } from '../sizes.ts';
import type { ApplyContext, ClusterState } from '../state.ts';
import { findRemains } from './finished.ts';

type Writable<Fields> = { -readonly [Name in keyof Fields]: Fields[Name] };

/**
 * Makes a new or restored task part of the state. The caller adds it to `tasks`, and enqueues it.
 */
export function createEntry(state: ClusterState, task: FullTask): TaskEntry {
  const schedulingClass = joinClass(state.queues, task);
  const options = state.optionPool.acquire(task.options);
  const entry = new TaskEntry(task, schedulingClass, options, orDefaults(task.own));

  joinQueue(state.queues, entry);
  state.deadlines.update(entry);
  state.schedules.onAdded(entry);
  state.uniqueKeys.acquire(entry);
  countTask(state, entry, 1);
  state.histories.onAdded(entry);
  updateRetrying(state, entry);
  return entry;
}

/**
 * Adds the sizes of a task to the sums, or subtracts them. `changeTask` counts a change of its
 * status.
 */
function countTask(state: ClusterState, task: TaskEntry, sign: 1 | -1): void {
  const { usage } = state;
  // The input, labels and headers (the task's texts) are droppable if they may leave memory.
  const droppable = droppableBytes(task);
  addTaskBytes(state, task, sign * taskBytes(task));
  addToSum(state.queueUsage.droppableBytes, task.schedulingClass.queue, sign * droppable);
  usage.droppableBytes += sign * droppable;
  // All tasks without options of their own share the object OWN_OPTIONS.
  if (droppable > 0 && task.own !== OWN_OPTIONS) usage.droppableWithOptions += sign;
  usage.payloadBytes += sign * diskBytes(task);
  usage.textBytes += sign * droppable;
}

function addTaskBytes({ usage, queueUsage }: ClusterState, task: TaskEntry, bytes: number): void {
  usage.taskBytes += bytes;
  if (task.options.serviceId === null)
    addToSum(queueUsage.taskBytes, task.schedulingClass.queue, bytes);
  else usage.serviceTaskBytes += bytes;
}

/** Replaces options that equal the defaults by the shared object, which saves memory. */
const orDefaults = (own: OwnOptions): OwnOptions =>
  hasDefaults(OWN_OPTIONS, own) ? OWN_OPTIONS : own;

/**
 * Changes the status of a task. A new state is recorded in the event log. Dequeue a pending task
 * before changing its times.
 */
export function changeTask(
  { state, index, packBudget }: ApplyContext,
  task: TaskEntry,
  changes: Partial<TaskStatus>,
): void {
  const before = task.status.state;
  const bytesBefore = statusBytes(task.status);
  if (changes.history !== undefined)
    state.usage.payloadBytes += historyBytes(changes.history) - historyBytes(task.status.history);

  // All new tasks share one status, so a task needs its own copy before its first change.
  if (task.status === NEW_STATUS) (task as Writable<Task>).status = { ...NEW_STATUS };
  const status: Writable<TaskStatus> = Object.assign(task.status, changes);
  status.revision = index;
  addTaskBytes(state, task, statusBytes(status) - bytesBefore);

  state.tasks.markDirty(task);
  packBudget?.add(task);
  state.deadlines.update(task);
  state.histories.onChanged(task);
  updateRetrying(state, task);

  if (status.state === before) return;
  countStateChange(state, task, before);
  state.recorder.recordTask(task, before);
  const isPendingOrAssigned = status.state === 'pending' || status.state === 'assigned';
  if (task.own.links !== null && isPendingOrAssigned) state.graph.onChanged(task);
}

/**
 * Changes the links of a task, which are its relations to its workflow and to other tasks. The task
 * must have links. Such changes do not affect the task's size.
 */
export function changeLinks(context: ApplyContext, task: TaskEntry, changes: LinkState): void {
  const links = withLinkState(task.own.links as TaskLinks, changes);
  (task as Writable<Task>).own = { ...task.own, links };
  markChanged(context, task);
  context.state.graph.onChanged(task, (id) => findEnded(context, id));
}

/** The task with this id if it has finished, even if it was purged but is still needed; or null. */
export const findEnded = (
  context: Pick<ApplyContext, 'state' | 'lookup'>,
  id: TaskId,
): Task | null => (context.state.tasks.has(id) ? null : findRemains(context, id));

/** Changes options on which the task's class and group do not depend. Dequeue the task first. */
export function changeOptions(
  context: ApplyContext,
  task: TaskEntry,
  changes: Pick<OptionChanges, 'priority' | 'delay' | 'correctedMs' | TimeOption>,
): void {
  const { state } = context;
  const { optionPool } = state;
  const { options, own } = withOptions(task, changes);

  countTask(state, task, -1);
  const previous = task.options;
  Object.assign(task, { options: optionPool.acquire(options), own: orDefaults(own) });
  optionPool.release(previous);
  countTask(state, task, 1);
  markChanged(context, task);
}

/** Updates the revision, record and indexes of a task after a change outside its status. */
function markChanged(context: ApplyContext, task: TaskEntry): void {
  changeTask(context, task, {});
}

/** Removes a task that `changeTask` has finished. */
export function removeEntry({ state, removed }: ApplyContext, task: TaskEntry): void {
  removed.push(task);
  leaveClass(state.queues, task.schedulingClass);
  state.optionPool.release(task.options);
  countTask(state, task, -1);
  state.histories.onRemoved(task);
  state.tasks.delete(task);
}

/**
 * The shared statuses that replace an entry's own status after the batch that finished its task.
 */
const RELEASED: { readonly [State in FinishedState]: TaskStatus } = {
  succeeded: { ...NEW_STATUS, state: 'succeeded' },
  failed: { ...NEW_STATUS, state: 'failed' },
  cancelled: { ...NEW_STATUS, state: 'cancelled' },
};

/**
 * Ends a batch by dropping the statuses of the entries that the batch has removed. Such an entry
 * keeps only its final state, unless `findTask` has returned it. So do not keep the result of
 * `tasks.get` beyond the next batch.
 *
 * PERF: the entry of a task that has waited is in V8's old generation. Until the next full
 * collection, the entry would keep its status, attempts and result alive, and those would be copied
 * to the old generation too.
 */
export function releaseStatuses({ state, removed }: ApplyContext): void {
  for (const task of removed) {
    if (!state.tasks.readByRequests.has(task))
      (task as Writable<Task>).status = RELEASED[task.status.state as FinishedState];
  }
}

/*
 * Suppose that a handler waits for a signal in an otherwise idle cluster. The batch with the signal
 * makes the task due, and a second batch would assign it. The leader saves that second commit by
 * adding the assignment to the first batch.
 *
 * The predictor (in-flight/predictor.ts) gives up on such a batch, because it cannot tell where a
 * woken task goes in the order of the waiting tasks. But there is no order to get wrong if the task
 * is *alone*: no other task waits, and nothing else in flight can make one wait.
 *
 * `assign` checks pauses, limits and room as usual. If it refuses the pair, the task simply waits.
 *
 * Without this path, a signal takes 11 % longer, and a short sleep 18 % (bench/restate.ts).
 */

import { nextWaitEndsAt } from '../cluster/queries/steps/due-waits.ts';
import { nextLimitOpensAt } from '../cluster/state/queues/table.ts';
import type { ClusterState, TaskEntry } from '../cluster/state/state.ts';
import type { AssignedPair, Command, ReportItem } from '../model/command.ts';
import type { TaskId } from '../model/ids.ts';
import type { ClusterTime } from '../model/time.ts';
import { NodeSearch } from './node-search.ts';
import type { PassContext } from './pass-context.ts';
import { nextChangeBesidesWaitsAt } from './timers.ts';

/** What the unpredicted batches in flight do to waiting handlers. */
interface Effects {
  /** The tasks of which a wait ends. */
  readonly notified: Set<TaskId>;
  /** The tasks that are suspended, with the length of the history that each handler has seen. */
  readonly suspended: Map<TaskId, number>;
}

/** Returns the task that the batches in flight will wake, if that task is alone. */
export function findLoneWokenTask(context: PassContext, nowMs: ClusterTime): TaskEntry | null {
  const { state, inFlight } = context;
  const effects = readEffects(context, nowMs);
  if (effects === null) return null;

  const [taskId, otherId] = new Set([...effects.notified, ...effects.suspended.keys()]);
  const task = taskId === undefined ? undefined : state.tasks.get(taskId);
  if (task === undefined || otherId !== undefined) return null;
  if (inFlight.assigns(task) || !isWoken(task, effects)) return null;

  const otherTimerAt = Math.min(nextChangeBesidesWaitsAt(state), nextLimitOpensAt(state.queues));
  return otherTimerAt <= nowMs || inFlight.hasWaitingTasks(state) ? null : task;
}

/** Returns null if the batches may do more than to suspend or wake a task. */
function readEffects({ state, inFlight }: PassContext, nowMs: ClusterTime): Effects | null {
  const effects: Effects = { notified: new Set(), suspended: new Map() };
  for (const command of inFlight.listUnpredictedCommands()) {
    if (!addCommand(effects, state, command)) return null;
  }
  if (nextWaitEndsAt(state) > nowMs) return effects;

  // Thousands of waits may be due, so give up at the second.
  const [due, alsoDue] = state.histories.listDue(nowMs);
  if (due !== undefined) effects.notified.add(due.taskId);
  return alsoDue === undefined ? effects : null;
}

/** Returns false if the command may have other effects. */
function addCommand(effects: Effects, { histories }: ClusterState, command: Command): boolean {
  switch (command.type) {
    case 'tick':
      return true;
    case 'signal':
    case 'wake': {
      const { type, taskId, name } = command;
      const wait = histories.findWait(taskId, type === 'signal' ? 'wait' : 'sleep', name);
      if (wait !== undefined) effects.notified.add(taskId);
      return true;
    }
    case 'report':
      return command.items.every((item) => addReportItem(effects, item));
    default:
      return false;
  }
}

function addReportItem({ suspended }: Effects, item: ReportItem): boolean {
  // A write can start children, and `continueAsNew` can cancel children.
  if (item.state === 'running') return item.write === undefined;
  if (item.suspend === undefined || item.suspend.nextInputIndex !== undefined) return false;

  suspended.set(item.taskId, item.suspend.length);
  return true;
}

function isWoken({ id, status }: TaskEntry, { notified, suspended }: Effects): boolean {
  const seenLength = suspended.get(id);
  if (seenLength === undefined) return status.suspension !== null;

  // A very short sleep ends before its task is suspended.
  return notified.has(id) || (status.history?.length ?? 0) > seenLength;
}

/** Chooses the node for a task from `findLoneWokenTask`. The index of nodes must be up to date. */
export function planWokenTask(context: PassContext, task: TaskEntry): AssignedPair[] {
  // Only a pass knows the rules for reserved room and for quarantines.
  const { reservations } = context;
  const hasReservations = reservations.all.length > 0 || !reservations.firm.isEmpty;
  if (hasReservations || task.status.quarantinedUntil !== 0) return [];

  const search = new NodeSearch(context);
  const query = { ...search.getClassQuery(task.schedulingClass, null), since: 0 };
  const nodeId = search.findPreferred(task, search.narrowQuery(task, query))?.node.id;
  if (nodeId === undefined) return [];

  // A task whose suspension is in flight still counts as load, which must not drive it off its node.
  const wouldMove = task.status.nodeId !== null && task.status.nodeId !== nodeId;
  return wouldMove ? [] : [{ taskId: task.id, nodeId }];
}

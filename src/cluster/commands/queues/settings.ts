/* The commands that change the settings of a queue, which also apply to the tasks already in it. */

import type { Command, Outcome } from '../../../model/command.ts';
import { MAX_GROUP_LIMITS } from '../../../model/options/queue.ts';
import {
  getGroupLimits,
  getOwnLimits,
  NO_LIMITS,
  QUEUE_SETTINGS,
  type QueuePatch,
  type QueueSettings,
  schedulingQueueOf,
} from '../../../model/queue.ts';
import { convertBucket } from '../../../model/queues/rate-limit.ts';
import { addUpdates, omitUpdates } from '../../../model/queues/updated-settings.ts';
import { groupSeqOf, type Task } from '../../../model/task.ts';
import { hasRule } from '../../../model/versions.ts';
import { fromTemplate } from '../../../model/workflow.ts';
import { hasDefaults, sameFields } from '../../codec/fields.ts';
import type { QueueEntry } from '../../state/entries.ts';
import { joinGroup, leaveGroup, setGroupBucket, touchGroup } from '../../state/queues/groups.ts';
import { removeHalt } from '../../state/queues/ordered-groups.ts';
import { relinkGroups } from '../../state/queues/shared-groups.ts';
import {
  checkQueueCount,
  getOrCreateQueue,
  getQueueSettings,
  getQueueUpdates,
  linkLimiter,
  markQueue,
} from '../../state/queues/table.ts';
import { dequeue, enqueue } from '../../state/queues/waiting-tasks.ts';
import { groupLimitsBytes, QUEUE_BYTES } from '../../state/sizes.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { type CheckContext, checkSpace } from '../../state/usage.ts';
import { isHeld } from '../../state/workflows/graph-node.ts';
import { checkLimiter, type PlannedLimiters } from './shared-limits.ts';

type Upsert = Extract<Command, { type: 'upsertQueue' }>;

/** The settings that the queue has after the command. */
export function resolveSettings(state: ClusterState, command: Upsert): QueueSettings {
  const { name, settings, merge } = command;
  if (merge) return changeSettings(getQueueSettings(state.queues, name), settings);

  const kept = changeSettings(QUEUE_SETTINGS, resolveUpdates(state, command) ?? {});
  return changeSettings(kept, settings);
}

/** The settings that count as set by an update after the command, or null for none. */
export function resolveUpdates(state: ClusterState, command: Upsert): QueuePatch | null {
  if (!hasRule(state, 'keptQueueUpdates')) return null;

  const updates = getQueueUpdates(state.queues, command.name);
  if (command.merge) return addUpdates(updates, command.settings);
  return command.keepsUpdates ? omitUpdates(updates, command.settings) : null;
}

function changeSettings(current: QueueSettings, settings: QueuePatch): QueueSettings {
  if (!settings.groupLimits) return patch(QUEUE_SETTINGS, current, settings);

  // A group keeps the limits that the command omits, and loses its entry with its last limit.
  const entries = Object.entries(settings.groupLimits).map(([group, changes]) => {
    const limits = { ...getOwnLimits(current, group), ...(changes ?? NO_LIMITS) };
    return [group, hasDefaults(NO_LIMITS, limits) ? null : limits];
  });
  return patch(QUEUE_SETTINGS, current, { ...settings, groupLimits: Object.fromEntries(entries) });
}

/**
 * Returns why the command would be rejected, or null. The commands of one file are checked before
 * any is stored, so each check adds what it needs to `context.planned`.
 */
export function checkQueueSettings(
  context: CheckContext,
  command: Upsert,
  limiters?: PlannedLimiters,
): Outcome | null {
  const { state, planned = { bytes: 0, queues: 0 } } = context;
  const { queues } = state;
  const { name } = command;
  const current = getQueueSettings(queues, name);
  const next = resolveSettings(state, command);
  if (Object.keys(next.groupLimits).length > MAX_GROUP_LIMITS)
    return { code: 'tooManyGroupLimits', queue: name };
  if (next.haltOnFailure && !next.ordered) return { code: 'haltNeedsOrder', queue: name };
  const invalidLimiter = checkLimiter(state, name, next.limitedBy, limiters);
  if (invalidLimiter !== null) return invalidLimiter;

  const bytes =
    (queues.byName.has(name) ? 0 : QUEUE_BYTES) +
    groupLimitsBytes(next) -
    groupLimitsBytes(current);
  const error =
    checkQueueCount(queues, name, planned.queues) ?? checkSpace(state, bytes, planned.bytes);
  if (error !== null) return error;

  planned.bytes += bytes;
  if (!queues.byName.has(name)) planned.queues++;

  const isOrdering = next.ordered && !current.ordered;
  const waiting = isOrdering ? countWaitingInGroups(state, name) : 0;
  return waiting > 0 ? { code: 'orderConflict', queue: name, waiting } : null;
}

/** Replaces or changes the settings of a queue. A pause and a hold are not settings, and stay. */
export function upsertQueue(context: ApplyContext, command: Upsert): Outcome {
  const { state, index } = context;
  const error = checkQueueSettings(context, command);
  if (error !== null) return error;
  storeQueue(state, command);
  return { code: 'ok', revision: index };
}

/** Applies a command that has passed `checkQueueSettings`. */
export function storeQueue(state: ClusterState, command: Upsert): void {
  const queue = getOrCreateQueue(state.queues, command.name);
  setSettings(state, queue, resolveSettings(state, command), resolveUpdates(state, command));
}

/**
 * Counts the tasks of a queue that wait for other tasks, or have yet to be created. Such a task may
 * wait for a task that is behind it in its group. If the queue became `ordered`, neither task would
 * ever run.
 */
function countWaitingInGroups({ graph, tasks }: ClusterState, queue: string): number {
  let count = 0;
  for (const node of graph.nodes.values()) {
    const task = tasks.get(node.id);
    if (node.workflow === null) {
      if (isHeld(node) && schedulingQueueOf(task as Task) === queue) count++;
      continue;
    }

    // The owner of a workflow is a task that waits for its children.
    const ownerId = task?.own.links?.owner;
    const owner = ownerId && tasks.get(ownerId);
    if (owner && schedulingQueueOf(owner) === queue) count++;

    const uncreatedElements = node.workflow.record.unexpanded;
    if (uncreatedElements > 0) {
      const template = node.workflow.spec?.template;
      const element = template === undefined ? (task as Task) : fromTemplate(template);
      if (schedulingQueueOf(element) === queue) count += uncreatedElements;
    }
  }
  return count;
}

/** Removes the settings of a queue. Its tasks stay. */
export function resetQueue({ state, index }: ApplyContext, name: string): Outcome {
  const queue = state.queues.byName.get(name);
  if (queue !== undefined) setSettings(state, queue, QUEUE_SETTINGS, null);
  return { code: 'ok', revision: index };
}

/**
 * Applies `changes` to `current`. Null resets a field to its default, or deletes a field that has
 * no default. A field whose default is an object is a section, which is patched in turn.
 */
function patch<Table extends object>(defaults: Table, current: Table, changes: object): Table {
  // Use a Map, because a group may be named like an inherited property, such as `constructor`.
  const result = new Map(Object.entries(current));
  for (const [name, value] of Object.entries(changes)) {
    const fallback = Object.hasOwn(defaults, name) ? defaults[name as keyof Table] : undefined;
    const isSection = typeof fallback === 'object' && fallback !== null;
    if (value === null && fallback === undefined) result.delete(name);
    else if (value !== null && isSection)
      result.set(name, patch(fallback, result.get(name), value));
    else result.set(name, value ?? fallback);
  }
  return Object.fromEntries(result) as Table;
}

function setSettings(
  state: ClusterState,
  queue: QueueEntry,
  next: QueueSettings,
  updates: QueuePatch | null,
): void {
  const { queues, nowMs } = state;
  const before = queue.settings;
  const { rateLimit, ordered } = before;

  queue.settings = next;
  queue.updates = updates;
  queues.bytes += groupLimitsBytes(next) - groupLimitsBytes(before);
  // A bucket records the recent starts, which must count towards the new rate limit too.
  queue.bucket = convertBucket(queue.bucket, rateLimit, next.rateLimit, nowMs);
  linkLimiter(queues, queue);
  markQueue(queues, queue);

  // Only an ordered group can halt at a failed task.
  if (!next.ordered) {
    for (const heap of queue.halts.values()) {
      while (heap.first !== undefined) removeHalt(queues, heap.first.halt.taskId);
    }
  }

  if (ordered !== next.ordered) regroup(state, queue);
  for (const name of listAffectedGroups(queue, before, next)) {
    const group = queue.groups.get(name);
    if (group === undefined) continue;
    const from = getGroupLimits(before, name).rateLimit;
    const to = getGroupLimits(next, name).rateLimit;
    setGroupBucket(queues, group, convertBucket(group.bucket, from, to, nowMs));
    touchGroup(queues, group);
  }

  if (before.limitedBy !== next.limitedBy) relinkGroups(queues, queue, queue.groups.keys());
  for (const sharer of queue.sharing?.sharers ?? [])
    relinkGroups(queues, sharer, listAffectedGroups(sharer, before, next));
}

/** The names of the groups whose limits may differ between the two settings. */
function listAffectedGroups(
  queue: QueueEntry,
  before: QueueSettings,
  next: QueueSettings,
): Iterable<string> {
  const affectsAll =
    before.ordered !== next.ordered || !sameFields(NO_LIMITS, before.perGroup, next.perGroup);
  if (affectsAll) return queue.groups.keys();
  return Object.keys({ ...before.groupLimits, ...next.groupLimits });
}

/**
 * An ordered queue keeps its tasks without a group in a group with an empty name. This function
 * moves those tasks into or out of that group when `ordered` changes.
 */
function regroup({ queues, tasks, nowMs }: ClusterState, queue: QueueEntry): void {
  if (queue.classes.size === 0) return;
  const moved = [...tasks.values()]
    .filter(({ own, schedulingClass }) => own.group === '' && schedulingClass.queueEntry === queue)
    .sort((a, b) => groupSeqOf(a) - groupSeqOf(b));
  for (const task of moved) {
    const isDue =
      task.queued === 'listed' || task.queued === 'requeued' || task.queued === 'grouped';
    const active = task.status.state === 'pending' ? 0 : 1;

    if (isDue) dequeue(queues, task);
    // A task has a `lane` if it is in a group. So it joins if it has none, and otherwise leaves.
    if (task.lane === null) {
      const group = joinGroup(queues, task);
      group.active += active;
    } else {
      task.lane.group.active -= active;
      leaveGroup(queues, task, task.lane);
      task.lane = null;
    }
    if (isDue) enqueue(queues, task, nowMs);
  }
}

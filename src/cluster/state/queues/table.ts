/*
 * The named queues: their lifetime, their counts, and the use of their limits.
 *
 * A queue is created when it is first needed. A change only marks the queue as *touched*. At the
 * end of the batch, `settleQueues` looks at each touched queue. It deletes a queue that is unused,
 * and sets a timer for a queue that is *throttled* by its rate limit or by a *hold* (a handler's
 * request to postpone the whole queue).
 *
 * A queue without settings of its own has the shared object QUEUE_SETTINGS. Only jobs wait in the
 * users' queues (`byName`), and other kinds of tasks wait in `internal` queues. A task's `lane`
 * leads to its group, and is null if the task has no group.
 */

import type { Outcome } from '../../../model/command.ts';
import {
  getGroupLimits,
  MAX_QUEUES,
  QUEUE_SETTINGS,
  type QueuePatch,
  type QueueRecord,
  type QueueSettings,
  schedulingQueueOf,
} from '../../../model/queue.ts';
import { chargeStart, rateOpensAt } from '../../../model/queues/rate-limit.ts';
import { FINISHED, type Resources, type TaskState } from '../../../model/task.ts';
import { isJob, type TaskKind } from '../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { GroupEntry, QueueEntry, Queues, TaskEntry } from '../entries.ts';
import { QUEUE_BYTES } from '../sizes.ts';
import {
  dropGroup,
  joinGroup,
  leaveGroup,
  newcomerTurn,
  setGroupBucket,
  settleGroup,
  settleTouchedGroups,
  takeTurn,
  touchGroup,
} from './groups.ts';
import { setLimiter } from './shared-limits.ts';
import { WaitTimes } from './wait-times.ts';

export const getQueueSettings = ({ byName }: Queues, name: string): QueueSettings =>
  byName.get(name)?.settings ?? QUEUE_SETTINGS;

export const getQueueUpdates = ({ byName }: Queues, name: string): QueuePatch | null =>
  byName.get(name)?.updates ?? null;

/** True for every job of an ordered queue. Jobs without a group form a group with an empty name. */
export const isInOrderedGroup = (
  queues: Queues,
  task: Parameters<typeof schedulingQueueOf>[0],
): boolean => getQueueSettings(queues, schedulingQueueOf(task)).ordered;

/** The entry for a name from `schedulingQueueOf`. */
export const findQueue = ({ byName, internal }: Queues, name: string): QueueEntry | undefined =>
  byName.get(name) ?? internal.get(name);

const getTable = (queues: Queues, kind: TaskKind): Map<string, QueueEntry> =>
  kind === 'job' ? queues.byName : queues.internal;

export function getOrCreateQueue(queues: Queues, name: string, kind: TaskKind = 'job'): QueueEntry {
  let queue = getTable(queues, kind).get(name);
  if (queue === undefined) {
    queue = {
      name,
      kind,
      settings: QUEUE_SETTINGS,
      limiter: null,
      sharing: null,
      updates: null,
      heldUntil: 0,
      bucket: null,
      active: 0,
      slots: 0,
      turn: newcomerTurn(queues),
      round: { turn: 0, newTurn: 0, busyGroups: 0 },
      ungrouped: { turn: 0, due: 0, isBusy: false },
      counts: {
        pending: 0,
        assigned: 0,
        running: 0,
        scheduled: 0,
        backoff: 0,
        suspended: 0,
        retryBackoff: 0,
      },
      retrying: new Set(),
      retryingByGroup: new Map(),
      due: new WaitTimes(),
      classes: new Set(),
      groups: new Map(),
      heldGroups: new Set(),
      pausedGroups: new Set(),
      halts: new Map(),
      wakeAt: 0,
      heapIndex: -1,
    };
    getTable(queues, kind).set(name, queue);
    queues.bytes += QUEUE_BYTES;
  }
  return queue;
}

/** Called after the queue's settings have been changed or loaded. */
export function linkLimiter(queues: Queues, queue: QueueEntry): void {
  const { limitedBy } = queue.settings;
  setLimiter(queues, queue, limitedBy === null ? null : getOrCreateQueue(queues, limitedBy));
}

/** Returns null if the queue exists or may be created. */
export const checkQueueCount = ({ byName }: Queues, name: string, newQueues = 0): Outcome | null =>
  byName.size + newQueues < MAX_QUEUES || byName.has(name)
    ? null
    : { code: 'tooManyQueues', queue: name };

/** Returns null if the queue accepts `count` more pending tasks, after `newQueues` are created. */
export function checkQueueSpace(
  queues: Queues,
  name: string,
  count = 1,
  newQueues = 0,
): Outcome | null {
  const queue = queues.byName.get(name);
  if (queue === undefined) return checkQueueCount(queues, name, newQueues);
  const { maxPending } = queue.settings;
  return maxPending !== null && queue.counts.pending + count > maxPending
    ? { code: 'queueFull', queue: name, maxPending }
    : null;
}

/** Returns null if the queue has nothing to store. */
export function toQueueRecord({
  name,
  settings,
  updates,
  heldUntil,
  bucket,
}: QueueEntry): QueueRecord | null {
  if (settings !== QUEUE_SETTINGS)
    return { name, settings, heldUntil, bucket, ...(updates && { updates }) };
  return heldUntil === 0 ? null : { name, settings: null, heldUntil, bucket };
}

/** Called after a stored field of the queue has changed. */
export function markQueue(queues: Queues, queue: QueueEntry): void {
  queues.dirty.set(queue.name, toQueueRecord(queue));
  queues.touched.add(queue);
}

/** Starts no task of the queue before `until`. Never shortens an earlier hold. */
export function holdQueue(queues: Queues, queue: QueueEntry, until: ClusterTime): void {
  queue.heldUntil = Math.max(queue.heldUntil, until);
  markQueue(queues, queue);
}

/** Adds a new or restored task to the counts of its queue, and to its group. */
export function joinQueue(queues: Queues, task: TaskEntry): void {
  countState(task, task.status.state, 1);
  if (task.own.group !== '' || task.schedulingClass.queueEntry.settings.ordered)
    joinGroup(queues, task);
}

/** Updates all counts after the state of a task has changed. A finished task leaves its group. */
export function countStateChange(
  { queues, counts }: { readonly queues: Queues; readonly counts: Record<TaskState, number> },
  task: TaskEntry,
  before: TaskState,
): void {
  const { state } = task.status;
  if (isJob(task.options)) {
    counts[before]--;
    counts[state]++;
  }
  countState(task, before, -1);
  countState(task, state, 1);
  if (task.lane !== null && FINISHED.has(state)) leaveGroup(queues, task, task.lane);
}

/** A queue counts only its unfinished tasks. */
function countState({ schedulingClass }: TaskEntry, state: TaskState, sign: 1 | -1): void {
  const { counts } = schedulingClass.queueEntry;
  if (state === 'pending') counts.pending += sign;
  else if (state === 'assigned') counts.assigned += sign;
  else if (state === 'running') counts.running += sign;
}

/** What an attempt counts towards its queue's fair share. */
export const fairSlots = ({ slots }: Resources): number => Math.max(1, slots);

/** Called when an attempt enters (1) or leaves (-1) `node.assigned`, also by a restart. */
export function addQueueUsage(queues: Queues, task: TaskEntry, sign: 1 | -1): void {
  const { schedulingClass, lane } = task;
  const queue = schedulingClass.queueEntry;
  queue.active += sign;
  queue.slots += sign * fairSlots(schedulingClass.options.resources);
  const { limiter } = queue;
  if (limiter?.sharing) limiter.sharing.active += sign;

  if (sign === 1) {
    takeTurn(queues, task);
  } else {
    if (queue.classes.size === 0) queues.touched.add(queue);
    queues.observer?.queueOpened(queue.name);
    if (limiter !== null) queues.observer?.queueOpened(limiter.name);
  }

  if (lane === null) return;
  const { group } = lane;
  group.active += sign;
  touchGroup(queues, group);
  if (group.limiter?.sharing) {
    group.limiter.sharing.active += sign;
    touchGroup(queues, group.limiter);
  }
}

/** Charges a new attempt, or the retry of a step, to the rate limits. Nothing refunds it. */
export function chargeRateLimits(
  state: { readonly queues: Queues; readonly nowMs: ClusterTime },
  { schedulingClass, lane }: TaskEntry,
): void {
  const { queues, nowMs } = state;
  const queue = schedulingClass.queueEntry;
  chargeQueue(queues, queue, nowMs);
  if (queue.limiter !== null) chargeQueue(queues, queue.limiter, nowMs);

  if (lane === null) return;
  chargeGroup(queues, lane.group, nowMs);
  if (lane.group.limiter !== null) chargeGroup(queues, lane.group.limiter, nowMs);
}

function chargeGroup(queues: Queues, group: GroupEntry, nowMs: ClusterTime): void {
  const { rateLimit } = getGroupLimits(group.queue.settings, group.name);
  if (rateLimit === null) return;
  setGroupBucket(queues, group, chargeStart(group.bucket, rateLimit, nowMs));
  touchGroup(queues, group);
}

function chargeQueue(queues: Queues, queue: QueueEntry, nowMs: ClusterTime): void {
  const { rateLimit } = queue.settings;
  if (rateLimit === null) return;
  queue.bucket = chargeStart(queue.bucket, rateLimit, nowMs);
  markQueue(queues, queue);
}

/** When the queue's own hold and rate limit allow a start. */
export const queueOpensAt = ({ heldUntil, bucket, settings }: QueueEntry): ClusterTime =>
  Math.max(heldUntil, rateOpensAt(bucket, settings.rateLimit));

/** When the next rate limit opens or the next hold ends; Infinity if none is closed. */
export const nextLimitOpensAt = ({ throttled, throttledGroups }: Queues): ClusterTime =>
  Math.min(
    throttled.first?.wakeAt ?? Number.POSITIVE_INFINITY,
    throttledGroups.first?.wakeAt ?? Number.POSITIVE_INFINITY,
  );

const MAX_GROUP_TIMERS_PER_BATCH = 5000;

/**
 * Ends a batch: updates the indexes of changed queues and groups, opens those whose
 * time has come, and drops unused ones. Returns whether a task may have become placeable.
 */
export function settleQueues(queues: Queues, nowMs: ClusterTime): boolean {
  const { touched, throttled } = queues;
  // Groups come first, because dropping the last group of a queue touches that queue.
  let opened = settleGroups(queues, nowMs);

  while (isDue(throttled.first, nowMs)) touched.add(throttled.remove() as QueueEntry);
  if (touched.size === 0) return opened;
  for (const queue of touched) {
    if (settleQueue(queues, queue, nowMs)) opened = true;
  }
  touched.clear();
  return opened;
}

/** Handles the groups that have changed or are due. Returns whether any can start a task. */
function settleGroups(queues: Queues, nowMs: ClusterTime): boolean {
  const maxTimers = MAX_GROUP_TIMERS_PER_BATCH;
  const { touchedGroups, throttledGroups, idleGroups } = queues;

  let opened = settleTouchedGroups(queues, nowMs);

  for (let count = 0; count < maxTimers && isDue(throttledGroups.first, nowMs); count++) {
    if (settleGroup(queues, throttledGroups.first, nowMs)) opened = true;
  }
  for (let count = 0; count < maxTimers && isDue(idleGroups.first, nowMs); count++)
    dropGroup(queues, idleGroups.first);

  // Dropping a group touches its limiter.
  if (touchedGroups.length > 0 && settleTouchedGroups(queues, nowMs)) opened = true;
  return opened;
}

/**
 * Ends a restart: only builds the indexes. What has expired stays until a batch removes it, as it
 * does on the replicas that have not restarted.
 */
export function indexQueues(queues: Queues, nowMs: ClusterTime): void {
  settleTouchedGroups(queues, nowMs);
  for (const queue of queues.touched) updateThrottle(queues, queue, nowMs);
  queues.touched.clear();
}

/** Returns whether a hold or the rate limit closes the queue. */
function updateThrottle({ throttled }: Queues, queue: QueueEntry, nowMs: ClusterTime): boolean {
  queue.wakeAt = queueOpensAt(queue);
  if (queue.wakeAt > nowMs) throttled.upsert(queue, queue.heapIndex);
  else throttled.delete(queue.heapIndex);
  return queue.wakeAt > nowMs;
}

const isDue = <Timer extends { readonly wakeAt: ClusterTime }>(
  timer: Timer | undefined,
  nowMs: ClusterTime,
): timer is Timer => timer !== undefined && timer.wakeAt <= nowMs;

/** Returns whether the queue is open, and it or its sharers may have due tasks. */
function settleQueue(queues: Queues, queue: QueueEntry, nowMs: ClusterTime): boolean {
  if (queue.heldUntil !== 0 && queue.heldUntil <= nowMs) {
    queue.heldUntil = 0;
    markQueue(queues, queue);
  }
  const isThrottled = updateThrottle(queues, queue, nowMs);
  if (isThrottled) return false;

  queues.observer?.queueOpened(queue.name);
  if (queue.sharing !== null) return true;

  const hasOwnSettings = queue.settings !== QUEUE_SETTINGS;
  const isEmpty = queue.classes.size + queue.groups.size + queue.halts.size + queue.active === 0;
  if (isEmpty && !hasOwnSettings) {
    getTable(queues, queue.kind).delete(queue.name);
    queues.bytes -= QUEUE_BYTES;
  }
  return queue.due.size > 0;
}

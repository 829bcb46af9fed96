/*
 * Where pending tasks wait, arranged so that a backlog of a million needs no scan.
 *
 * Tasks with the same requirements share a *scheduling class*, so whether a node fits is checked
 * once for all of them. `enqueue` puts a task into one of these places, and notes it in
 * `task.queued`:
 *
 * - delayed: The task is not due yet. All such tasks are in one heap.
 * - quarantined: The task may have killed its worker, and must run alone. These tasks have a heap
 *   too.
 * - grouped: The task has a group, and waits in the *lane* of its group and class
 *   (groups.ts).
 * - listed: The usual case. Each class has a PriorityQueue for each priority, and the task is
 *   appended to the linked list of that PriorityQueue.
 * - requeued: The task does not belong at the end of that list, for example because it is an old
 *   task that is being retried. It waits in a heap beside the list.
 */

import { queueOf, schedulingQueueOf } from '../../../model/queue.ts';
import {
  PLACEMENT_OPTIONS,
  type PlacementOptions,
  placeOf,
  type Task,
} from '../../../model/task.ts';
import { awaitsRetry } from '../../../model/tasks/attempts.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { countLeading } from '../../../model/util/binary-search.ts';
import { findGrants, movesFiles, type RunKind, toRunKind } from '../../../model/worker-features.ts';
import { nonDefaultFields, sameFields } from '../../codec/fields.ts';
import type {
  GroupEntry,
  Lane,
  PriorityQueue,
  QueueEntry,
  Queues,
  Requirements,
  SchedulingClass,
  TaskEntry,
  TaskHeap,
} from '../entries.ts';
import { classBytes } from '../sizes.ts';
import { Heap, setHeapIndex } from '../util/heap.ts';
import { StickyMap } from '../util/sticky-map.ts';
import {
  countDue,
  isGroupPaused,
  isInPausedGroup,
  newcomerTurn,
  ranksFirst,
  touchGroup,
} from './groups.ts';
import { getOrCreateQueue } from './table.ts';

/**
 * A task's place is usually its queuedSeq, which is its number in the order of submission. The
 * place moves back if the task is postponed, and forward once the task has begun its steps.
 */
export const olderFirst = (a: Task, b: Task): boolean =>
  (placeOf(a) - placeOf(b) || a.queuedSeq - b.queuedSeq) < 0;
const dueFirst = (a: TaskEntry, b: TaskEntry): boolean =>
  dueAt(a) < dueAt(b) || (dueAt(a) === dueAt(b) && a.queuedSeq < b.queuedSeq);

const quarantineEndsFirst = (a: TaskEntry, b: TaskEntry): boolean =>
  a.status.quarantinedUntil < b.status.quarantinedUntil ||
  (a.status.quarantinedUntil === b.status.quarantinedUntil && olderFirst(a, b));

/** The cluster time before which a pending task is not placed. */
export const dueAt = ({ own, submitted, status }: Task): ClusterTime =>
  Math.max(
    own.runAt,
    own.delay === 0 ? 0 : submitted.at + own.delay,
    status.backoffUntil,
    status.suspension?.until ?? 0,
  );

/** Why a task is not due yet. */
export function delayReason(task: Task) {
  if (task.status.suspension?.until === dueAt(task)) return 'suspended';
  return task.status.backoffUntil > 0 ? 'backoff' : 'scheduled';
}

/** Since when a pending task has been waiting for a node. */
export function waitsSinceMs(task: Task): ClusterTime {
  const { attempts, retriedAt } = task.status;
  const lastAttempt = attempts.length === 0 ? undefined : attempts[attempts.length - 1];
  return Math.max(dueAt(task), task.submitted.at, retriedAt, lastAttempt?.finishedAt ?? 0);
}

/** Like `waitsSinceMs`, but excludes the time that the task waited for other tasks. */
export const dueSinceMs = ({ releasedAt }: Queues, task: Task): ClusterTime =>
  task.own.links === null
    ? waitsSinceMs(task)
    : Math.max(waitsSinceMs(task), releasedAt.get(task.id) ?? 0);

/** A heap that keeps the heapIndex of its tasks. A task is in at most one heap. */
const newTaskHeap = (before: TaskHeap['before']): TaskHeap => new Heap(before, setHeapIndex);

/** A total order, so that all replicas drop the same groups in a batch. */
function wakesFirst(a: GroupEntry, b: GroupEntry): boolean {
  if (a.wakeAt !== b.wakeAt) return a.wakeAt < b.wakeAt;
  return a.queue === b.queue ? a.name < b.name : a.queue.name < b.queue.name;
}

export const createQueues = (): Queues => ({
  byName: new Map(),
  internal: new Map(),
  bytes: 0,
  turn: 0,
  sharesGroups: false,
  touched: new Set(),
  touchedGroups: [],
  throttled: new Heap<QueueEntry>((a, b) => a.wakeAt < b.wakeAt, setHeapIndex),
  throttledGroups: new Heap(wakesFirst, setHeapIndex),
  idleGroups: new Heap(wakesFirst, setHeapIndex),
  dirty: new Map(),
  dirtyGroups: new Map(),
  dirtyHalts: new Map(),
  halts: new Map(),
  keptByHalts: new Map(),
  classes: new StickyMap(),
  latest: null,
  active: new Set(),
  volumeClasses: new Set(),
  delayed: newTaskHeap(dueFirst),
  releasedAt: new Map(),
  hasDueBacklog: false,
  quarantined: newTaskHeap(quarantineEndsFirst),
  observer: null,
});

/** Whether any task waits for a node. */
export const anyPlaceable = ({ active, quarantined }: Queues): boolean =>
  active.size > 0 || quarantined.first !== undefined;

/** The run's part of `requirementsKey`. The symbols only serve to keep different runs apart. */
function formatKind(run: RunKind): string {
  if (run.type === 'handler') return `@${run.name}`;
  if (run.type === 'workflow') return '';
  const files = movesFiles(run) ? '+' : '';
  if (run.type === 'exec') return files + (run.stopScope ?? '');

  const grants = findGrants(run);
  return files + (grants === null ? '#' : `#${JSON.stringify(grants)}`);
}

const sameKind = (a: RunKind, b: RunKind): boolean =>
  a.type === b.type &&
  (a.type === 'handler' ? a.name === (b as typeof a).name : formatKind(a) === formatKind(b));

/**
 * Two keys are equal if and only if their requirements are equal. This relies on specFromRequest
 * for the order of properties.
 */
export function requirementsKey(requirements: Requirements): string {
  const { run, options } = requirements;
  const placement = JSON.stringify(nonDefaultFields(PLACEMENT_OPTIONS, options));

  let key = schedulingQueueOf(requirements) + placement + formatKind(run);
  if (options.serviceId !== null) key += ` of ${options.serviceId}`;
  if (options.application !== '') key += ` in ${options.application}`;
  if (options.pinnedNodeId !== null) key += ` ${options.pinnedNodeId}`;
  return key;
}

/** PERF: cheaper than comparing keys. */
export const sameRequirements = (a: Requirements, b: Requirements): boolean =>
  a.options.kind === b.options.kind &&
  a.options.serviceId === b.options.serviceId &&
  a.options.application === b.options.application &&
  a.options.pinnedNodeId === b.options.pinnedNodeId &&
  sameKind(a.run, b.run) &&
  queueOf(a) === queueOf(b) &&
  sameFields<PlacementOptions>(PLACEMENT_OPTIONS, a.options, b.options);

/** Returns the scheduling class for these requirements, and counts one more task in it. */
export function joinClass(queues: Queues, requirements: Requirements): SchedulingClass {
  const { latest } = queues;
  // PERF: most tasks have the same requirements as the one before them.
  if (latest !== null && latest.tasks > 0 && sameRequirements(latest, requirements)) {
    latest.tasks++;
    return latest;
  }

  const key = requirementsKey(requirements);
  const schedulingClass = queues.classes.get(key) ?? addClass(queues, key, requirements);
  schedulingClass.tasks++;
  queues.latest = schedulingClass;
  return schedulingClass;
}

function addClass(queues: Queues, key: string, requirements: Requirements): SchedulingClass {
  const { kind, pinnedNodeId, serviceId, application } = requirements.options;
  const { run } = requirements;
  const queueEntry = getOrCreateQueue(queues, schedulingQueueOf(requirements), kind);
  const schedulingClass: SchedulingClass = {
    key,
    queue: queueOf(requirements),
    queueEntry,
    openLanes: new Heap<Lane>(ranksFirst, setHeapIndex),
    heldByGroup: 0,
    // Defaults stay the shared objects, which placement compares by identity.
    options: {
      queue: queueOf(requirements),
      kind,
      pinnedNodeId,
      serviceId,
      application,
      ...PLACEMENT_OPTIONS,
      ...nonDefaultFields(PLACEMENT_OPTIONS, requirements.options),
    },
    run: toRunKind(run),
    tasks: 0,
    placeable: 0,
    priorityQueues: [],
    listedPosition: null,
  };

  queues.classes.set(key, schedulingClass);
  if (schedulingClass.options.volumes.length > 0) queues.volumeClasses.add(schedulingClass);
  queues.bytes += classBytes(schedulingClass);
  if (queueEntry.classes.size === 0) queueEntry.turn = newcomerTurn(queues);
  queueEntry.classes.add(schedulingClass);
  return schedulingClass;
}

export function leaveClass(queues: Queues, schedulingClass: SchedulingClass): void {
  schedulingClass.tasks--;
  if (schedulingClass.tasks > 0) return;

  const { key, queueEntry } = schedulingClass;
  queues.classes.delete(key);
  queues.volumeClasses.delete(schedulingClass);
  queues.bytes -= classBytes(schedulingClass);
  queueEntry.classes.delete(schedulingClass);
  if (queueEntry.classes.size === 0) queues.touched.add(queueEntry);
}

function countDelayed(counts: QueueEntry['counts'], task: TaskEntry, sign: 1 | -1): void {
  const reason = delayReason(task);
  counts[reason] += sign;
  if (reason === 'backoff' && awaitsRetry(task)) counts.retryBackoff += sign;
}

/** Counts a task that waits only for a node or a limit, in its class and in its group. */
function countPlaceable(queues: Queues, { schedulingClass, lane }: TaskEntry, sign: 1 | -1): void {
  if (schedulingClass.placeable === 0) queues.active.add(schedulingClass);
  schedulingClass.placeable += sign;
  if (schedulingClass.placeable === 0) queues.active.delete(schedulingClass);

  const { round, ungrouped } = schedulingClass.queueEntry;
  countDue(round, lane?.group ?? ungrouped, sign);
  queues.observer?.classChanged(schedulingClass);
}

/** Adds a pending task to its queue. Returns whether it may be placed now. */
export function enqueue(queues: Queues, task: TaskEntry, nowMs: ClusterTime): boolean {
  const { schedulingClass, lane } = task;
  const { counts, due } = schedulingClass.queueEntry;

  if (dueAt(task) > nowMs) {
    countDelayed(counts, task, 1);
    task.queued = 'delayed';
    queues.delayed.push(task);
    return false;
  }

  due.add(dueSinceMs(queues, task), isInPausedGroup(task));
  if (task.status.quarantinedUntil > nowMs) {
    task.queued = 'quarantined';
    queues.quarantined.push(task);
    return true;
  }

  countPlaceable(queues, task, 1);
  if (lane !== null) {
    task.queued = 'grouped';
    lane.due.push(task);
    touchGroup(queues, lane.group);
    return true;
  }

  addToPriorityQueue(getOrCreatePriorityQueue(schedulingClass, task.options.priority), task);
  return true;
}

function addToPriorityQueue(queue: PriorityQueue, task: TaskEntry): void {
  const { last } = queue;
  // PERF: a restart loads a postponed task early, although its place is far back. If that task
  // joined the list, all tasks loaded after it would be out of order, and would go to the heap.
  const hasMoved = placeOf(task) !== task.queuedSeq;
  const isOutOfOrder = hasMoved || (last !== null && olderFirst(task, last));
  if (isOutOfOrder) {
    task.queued = 'requeued';
    queue.requeued.push(task);
  } else {
    task.queued = 'listed';
    task.previous = last;
    if (last === null) queue.first = task;
    else last.next = task;
    queue.last = task;
  }
}

/** Removes a pending task from its queue. Call it before changing the task's times or priority. */
export function dequeue(queues: Queues, task: TaskEntry): void {
  const { schedulingClass, lane, queued } = task;
  const { queueEntry, priorityQueues } = schedulingClass;
  task.queued = 'no';

  // A blocked task is in no queue (unique-keys.ts).
  if (queued === 'blocked') return;
  if (queued === 'delayed') {
    countDelayed(queueEntry.counts, task, -1);
    queues.delayed.remove(task.heapIndex);
    return;
  }

  queueEntry.due.remove(dueSinceMs(queues, task), isInPausedGroup(task));
  if (queued === 'quarantined') {
    queues.quarantined.remove(task.heapIndex);
    return;
  }

  countPlaceable(queues, task, -1);
  if (lane !== null) {
    lane.due.remove(task.heapIndex);
    touchGroup(queues, lane.group);
    return;
  }

  const index = findQueueIndex(priorityQueues, task.options.priority);
  const queue = priorityQueues[index] as PriorityQueue;
  if (queued === 'requeued') queue.requeued.remove(task.heapIndex);
  else unlink(queue, task);
  if (isEmpty(queue) && priorityQueues.length > 1) priorityQueues.splice(index, 1);
}

/** Pauses a group, or resumes it if `pausedAt` is null. It marks no record as changed. */
export function setGroupPause(
  queues: Queues,
  group: GroupEntry,
  pausedAt: ClusterTime | null,
): void {
  group.pausedAt = pausedAt;
  updateGroupPause(queues, group);
}

/**
 * Called after the pause of the group or of its limiter may have changed. PERF: visits each
 * unfinished task of the group once, but moves none of them.
 */
export function updateGroupPause(queues: Queues, group: GroupEntry): void {
  const { due, pausedGroups } = group.queue;
  const wasPaused = pausedGroups.has(group);
  const isPaused = isGroupPaused(group);
  if (isPaused === wasPaused) return;

  for (let task = group.first; task !== null; task = task.next) {
    if (task.queued !== 'grouped' && task.queued !== 'quarantined') continue;
    const since = dueSinceMs(queues, task);
    due.remove(since, wasPaused);
    due.add(since, isPaused);
  }

  if (isPaused) pausedGroups.add(group);
  else pausedGroups.delete(group);
  touchGroup(queues, group);
}

const isEmpty = ({ first, requeued }: PriorityQueue): boolean =>
  first === null && requeued.items.length === 0;

/** Without a limit, a million tasks due at midnight would block every manager for seconds. */
export const MAX_RELEASED_PER_BATCH = 10_000;

/** Enqueues tasks whose delay or quarantine has ended. Returns whether there were any. */
export function releaseDue(queues: Queues, nowMs: ClusterTime): boolean {
  const { delayed, quarantined } = queues;
  const isDue = (task: TaskEntry | undefined): task is TaskEntry =>
    task !== undefined && dueAt(task) <= nowMs;

  let released = 0;
  while (released < MAX_RELEASED_PER_BATCH && isDue(delayed.first)) {
    enqueueAgain(queues, delayed.first, nowMs);
    released++;
  }
  queues.hasDueBacklog = isDue(delayed.first);

  while (quarantined.first !== undefined && quarantined.first.status.quarantinedUntil <= nowMs) {
    enqueueAgain(queues, quarantined.first, nowMs);
    released++;
  }
  return released > 0;
}

function enqueueAgain(queues: Queues, task: TaskEntry, nowMs: ClusterTime): void {
  dequeue(queues, task);
  enqueue(queues, task, nowMs);
}

function unlink(queue: PriorityQueue, task: TaskEntry): void {
  if (task.previous === null) queue.first = task.next;
  else task.previous.next = task.next;
  if (task.next === null) queue.last = task.previous;
  else task.next.previous = task.previous;
  task.previous = null;
  task.next = null;
}

/** The index of the priority queue with this priority, or where it belongs. */
function findQueueIndex(priorityQueues: readonly PriorityQueue[], priority: number): number {
  return countLeading(priorityQueues, (queue) => queue.priority > priority);
}

function getOrCreatePriorityQueue(
  schedulingClass: SchedulingClass,
  priority: number,
): PriorityQueue {
  const { priorityQueues } = schedulingClass;
  const index = findQueueIndex(priorityQueues, priority);
  const queue = priorityQueues[index];
  if (queue !== undefined && queue.priority === priority) return queue;

  // `dequeue` keeps the last priority queue of a class when it becomes empty, so it can be reused.
  const sole = priorityQueues[0];
  if (sole !== undefined && isEmpty(sole)) {
    sole.priority = priority;
    return sole;
  }

  const added: PriorityQueue = {
    priority,
    first: null,
    last: null,
    requeued: newTaskHeap(olderFirst),
  };
  priorityQueues.splice(index, 0, added);
  return added;
}

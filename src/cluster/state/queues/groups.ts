/*
 * The groups of a queue. Suppose that one tenant has a million tasks waiting at its concurrency
 * limit, and another tenant submits a single task. That task must be the next to start, and the
 * scheduler must find it without scanning the backlog.
 *
 * The tasks of one group in one scheduling class form a *lane*. Each class has a heap of the lanes
 * whose group may start a task. A change to a group only marks the group as *touched*. At the end
 * of the batch, `settleGroup` works out which state each touched group is in:
 *
 * - Open: The group's lanes that have due tasks are in those heaps. If the group is ordered, only
 *   the lane of its first task is in a heap.
 * - Closed: A pause, a halt, a postponement, the group's order or a limit keeps its tasks from
 *   starting. Those tasks cost a scheduling pass nothing.
 * - Idle: The group has no tasks. It is dropped once its rate bucket and its postponement have run
 *   out, unless it is paused or has sharers (shared-groups.ts).
 *
 * Among tasks of equal priority, the group with the lowest *turn* is next, and starting a task
 * sends its group to the end. A group that had nothing due goes first, as in fq_codel (RFC 8290).
 * Such a group gets a turn from four rounds ago. If it went to the very front, a stream of new
 * groups would starve the busy groups.
 *
 * - A turn belongs to the whole group, so a tenant gains nothing by varying its requests.
 * - Only the rate bucket, the postponement and the pause are stored. Turns are not stored, so no
 *   outcome of `apply` may depend on them.
 * - Each group keeps its unfinished tasks in a linked list, so that `ordered` can be switched on at
 *   any time.
 */

import {
  type GroupRecord,
  getGroupLimits,
  type Halt,
  type RateBucket,
  type StartLimits,
} from '../../../model/queue.ts';
import { rateOpensAt, rateRecoversAt } from '../../../model/queues/rate-limit.ts';
import { groupSeqOf, placeOf, type Task } from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { must } from '../../../model/util/invariant.ts';
import type {
  GroupEntry,
  GroupTurn,
  Lane,
  QueueEntry,
  Queues,
  SchedulingClass,
  TaskEntry,
  TurnRank,
} from '../entries.ts';
import { bucketBytes, groupBytes, LANE_BYTES } from '../sizes.ts';
import { Heap, setHeapIndex } from '../util/heap.ts';
import { countActive, findSharedGroup, sharesGroup } from './shared-limits.ts';

export const ranksFirst = (a: TurnRank, b: TurnRank): boolean =>
  (b.priority - a.priority || a.turn - b.turn || a.queuedSeq - b.queuedSeq) < 0;

type Ranked = Pick<Task, 'options' | 'status' | 'queuedSeq'>;
/** The order of tasks within a group. */
export const urgentFirst = (a: Ranked, b: Ranked): boolean =>
  (b.options.priority - a.options.priority ||
    placeOf(a) - placeOf(b) ||
    a.queuedSeq - b.queuedSeq) < 0;

/**
 * A new queue gets the turn just before the queue that started a task last, so it starves no queue.
 */
export const newcomerTurn = ({ turn }: Queues): number => turn - 1;

/**
 * How far each start advances the turn. The turn for new groups (`newTurn`) advances by at least 1
 * with each start. So the busy groups, which always have due tasks, get at least one start in four,
 * however many new groups arrive.
 */
export const TURN_INCREMENT = 4;
const LEAD_ROUNDS = TURN_INCREMENT;

/**
 * Called when a task of the group becomes due (1) or stops waiting (-1). A group that had nothing
 * due gets the turn for new groups. A group that has nothing due any more stops being busy.
 */
export function countDue(round: QueueEntry['round'], group: GroupTurn, sign: 1 | -1): void {
  if (group.due === 0) group.turn = round.newTurn;
  group.due += sign;
  if (group.due > 0 || !group.isBusy) return;
  group.isBusy = false;
  round.busyGroups--;
}

/** Sends the queue and the group of a task that has started to the end of their lines. */
export function takeTurn(queues: Queues, task: TaskEntry): void {
  const queue = task.schedulingClass.queueEntry;
  queues.turn += TURN_INCREMENT;
  queue.turn = queues.turn;
  takeGroupTurn(queue.round, task.lane?.group ?? queue.ungrouped);
}

export function takeGroupTurn(round: QueueEntry['round'], group: GroupTurn): void {
  round.turn += TURN_INCREMENT;
  group.turn = round.turn;
  if (group.due > 0 && !group.isBusy) round.busyGroups++;
  group.isBusy = group.due > 0;

  // A round has one start for each busy group. A new group is put LEAD_ROUNDS rounds ahead, less
  // two starts. The 2 is a tuning for a single busy group: it halves the lead from four starts to
  // two, so that a stream of new groups leaves that group its share. With many busy groups, it
  // hardly matters.
  const leadStarts = Math.max(0, LEAD_ROUNDS * round.busyGroups - 2);
  // The extra 1 puts the new group just before the group that has that turn, instead of tying.
  const leadTurns = TURN_INCREMENT * leadStarts + 1;
  round.newTurn = Math.max(round.newTurn + 1, round.turn - leadTurns);
}

export function getOrCreateGroup(queues: Queues, queue: QueueEntry, name: string): GroupEntry {
  let group = queue.groups.get(name);
  if (group === undefined) {
    group = {
      name,
      queue,
      active: 0,
      bucket: null,
      heldUntil: 0,
      pausedAt: null,
      limiter: null,
      sharing: null,
      turn: 0,
      due: 0,
      isBusy: false,
      first: null,
      last: null,
      returned: null,
      lanes: new Map(),
      touched: false,
      timers: null,
      wakeAt: 0,
      heapIndex: -1,
    };
    queue.groups.set(name, group);
    queues.bytes += groupBytes(name);
    linkGroup(queues, group);
    if (isGroupPaused(group)) queue.pausedGroups.add(group);
  }

  touchGroup(queues, group);
  return group;
}

/** Gives the group the limiter that it should have. Its running attempts move with it. */
export function linkGroup(queues: Queues, group: GroupEntry): void {
  const { limiter: owner } = group.queue;
  const isShared = owner !== null && sharesGroup(queues, owner, group.name);
  const limiter = isShared ? getOrCreateGroup(queues, owner, group.name) : null;
  if (group.limiter === limiter) return;

  unlinkGroup(queues, group);
  if (limiter === null) return;
  group.limiter = limiter;
  limiter.sharing ??= { sharers: [], active: 0, shares: null, openedAtTurn: null };
  limiter.sharing.sharers.push(group);
  limiter.sharing.active += group.active;
}

function unlinkGroup(queues: Queues, group: GroupEntry): void {
  const { limiter } = group;
  if (limiter === null) return;

  const sharing = must(limiter.sharing, 'a limiter knows its sharers');
  sharing.sharers.splice(sharing.sharers.indexOf(group), 1);
  sharing.active -= group.active;
  if (sharing.sharers.length === 0) limiter.sharing = null;
  group.limiter = null;
  touchGroup(queues, limiter);
}

/** Schedules `settleGroup` for the end of the batch. */
export function touchGroup(queues: Queues, group: GroupEntry): void {
  if (group.touched) return;
  group.touched = true;
  queues.touchedGroups.push(group);
}

export function setGroupBucket(queues: Queues, group: GroupEntry, bucket: RateBucket | null): void {
  if (group.bucket === bucket) return;
  queues.bytes += bucketBytes(bucket) - bucketBytes(group.bucket);
  group.bucket = bucket;
  markGroup(queues, group);
}

/** Starts no task of the group before `until`. 0 ends a hold. */
export function holdGroup(queues: Queues, group: GroupEntry, until: ClusterTime): void {
  if (group.heldUntil === until) return;
  group.heldUntil = until;
  markGroup(queues, group);
  touchGroup(queues, group);
}

/** Returns null if the group has nothing to store. */
export function toGroupRecord(group: GroupEntry): GroupRecord | null {
  const { queue, name, bucket, heldUntil, pausedAt } = group;
  if (pausedAt !== null) return { queue: queue.name, name, bucket, heldUntil, pausedAt };
  if (heldUntil !== 0) return { queue: queue.name, name, bucket, heldUntil };
  return bucket && { queue: queue.name, name, bucket };
}

/** Called after a stored field of the group has changed. */
export function markGroup({ dirtyGroups }: Queues, group: GroupEntry): void {
  dirtyGroups.set(toGroupId(group.queue.name, group.name), toGroupRecord(group));
}

/** The last task of a group that is before `groupSeq`, or null. The search begins at `from`. */
function findPrevious(from: TaskEntry | null, groupSeq: number): TaskEntry | null {
  let task = from;
  while (task?.next != null && groupSeqOf(task.next) < groupSeq) task = task.next;
  while (task !== null && groupSeqOf(task) > groupSeq) task = task.previous;
  return task;
}

/** The task behind which a retried task returns, or null if the retried task becomes the first. */
export const findOldPlace = ({ returned, first }: GroupEntry, groupSeq: number): TaskEntry | null =>
  findPrevious(returned ?? first, groupSeq);

/**
 * The first halt of the group, if it is before this task; else null. A *halt* is a failed task that
 * keeps its place in an ordered group, so that no later task starts.
 */
export function findHalt({ queue, name }: GroupEntry, task: TaskEntry | null): Halt | null {
  const halt = queue.halts.get(name)?.first?.halt;
  return halt !== undefined && task !== null && halt.groupSeq < groupSeqOf(task) ? halt : null;
}

/** Adds an unfinished task to its group, and returns the group. */
export function joinGroup(queues: Queues, task: TaskEntry): GroupEntry {
  const { schedulingClass } = task;
  const group = getOrCreateGroup(queues, schedulingClass.queueEntry, task.own.group);
  // The text stays the same, but all tasks of the group now share one copy of it.
  if (group.name !== '') (task.own as { group: string }).group = group.name;

  // Even a task that was not retried does not always go last, because a restart loads a large task
  // after up to 15 later tasks.
  const { groupSeq } = task.status;
  const hasOldPlace = groupSeq !== 0;
  const previous = hasOldPlace
    ? findOldPlace(group, groupSeq)
    : findPrevious(group.last, task.queuedSeq);
  if (hasOldPlace) group.returned = task;
  link(group, task, previous === null ? group.first : previous.next);
  link(group, previous, task);

  const lane = getOrCreateLane(queues, group, schedulingClass);
  lane.tasks++;
  task.lane = lane;
  return group;
}

function getOrCreateLane(
  queues: Queues,
  group: GroupEntry,
  schedulingClass: SchedulingClass,
): Lane {
  let lane = group.lanes.get(schedulingClass);
  if (lane === undefined) {
    lane = {
      group,
      schedulingClass,
      tasks: 0,
      due: new Heap<TaskEntry>(urgentFirst, setHeapIndex),
      held: 0,
      priority: 0,
      turn: 0,
      queuedSeq: 0,
      heapIndex: -1,
    };
    group.lanes.set(schedulingClass, lane);
    queues.bytes += LANE_BYTES;
  }
  return lane;
}

export function leaveGroup(queues: Queues, task: TaskEntry, lane: Lane): void {
  const { group } = lane;
  if (group.returned === task) group.returned = task.previous;
  link(group, task.previous, task.next);
  task.previous = null;
  task.next = null;
  touchGroup(queues, group);
  lane.tasks--;
  if (lane.tasks > 0) return;

  closeLane(queues, lane, 0);
  group.lanes.delete(lane.schedulingClass);
  queues.bytes -= LANE_BYTES;
}

function link(group: GroupEntry, previous: TaskEntry | null, next: TaskEntry | null): void {
  if (previous === null) group.first = next;
  else previous.next = next;
  if (next === null) group.last = previous;
  else next.previous = previous;
}

/** Whether the group or its limiter is paused. */
export const isGroupPaused = ({ pausedAt, limiter }: GroupEntry): boolean =>
  pausedAt !== null || (limiter !== null && limiter.pausedAt !== null);

export const isInPausedGroup = ({ lane }: TaskEntry): boolean =>
  lane !== null && isGroupPaused(lane.group);

/** The pause, hold or setting that keeps the group from starting a task now, or null. */
export function findGroupLimit(group: GroupEntry, nowMs: ClusterTime) {
  const { queue, active, limiter } = group;
  if (isGroupPaused(group)) return 'groupPaused';
  if (findHalt(group, group.first) !== null) return 'halted';
  if (group.heldUntil > nowMs) return 'groupPostponed';
  if (queue.settings.ordered && active > 0) return 'ordered';
  return findReachedLimit(group, nowMs) ?? (limiter && findReachedLimit(limiter, nowMs));
}

function findReachedLimit(group: GroupEntry, nowMs: ClusterTime) {
  const { concurrency, rateLimit } = getGroupLimits(group.queue.settings, group.name);
  if (concurrency !== null && countActive(group) >= concurrency)
    return nameGroupLimit(group, 'concurrency');
  return rateOpensAt(group.bucket, rateLimit) > nowMs ? nameGroupLimit(group, 'rateLimit') : null;
}

/** The setting from which the group has this limit. */
export function nameGroupLimit({ queue, name }: GroupEntry, limit: keyof StartLimits) {
  const { groupLimits } = queue.settings;
  const isOwn = Object.hasOwn(groupLimits, name) && groupLimits[name]?.[limit] != null;
  if (isOwn) return 'groupLimits';
  return limit === 'concurrency' ? 'perGroup.concurrency' : 'perGroup.rateLimit';
}

/** Whether a group with this limit starts nothing, even when its running tasks end. */
export const isStopped = (limit: ReturnType<typeof findGroupLimit>): boolean =>
  limit === 'groupPaused' || limit === 'halted' || limit === 'groupPostponed';

/** When the group's own rate limit allows a start. */
export const groupRateOpensAt = ({ queue, name, bucket }: GroupEntry): ClusterTime =>
  rateOpensAt(bucket, getGroupLimits(queue.settings, name).rateLimit);

/** When the group's hold, its rate limit and that of its limiter allow a start. */
export function groupOpensAt(group: GroupEntry): ClusterTime {
  const sharedOpensAt = group.limiter === null ? 0 : groupRateOpensAt(group.limiter);
  return Math.max(group.heldUntil, groupRateOpensAt(group), sharedOpensAt);
}

/** Settles the groups that have changed, and their sharers. Returns whether any can start a task. */
export function settleTouchedGroups(queues: Queues, nowMs: ClusterTime): boolean {
  let opened = false;
  // The loop also visits the groups that are touched while it runs.
  for (const group of queues.touchedGroups) {
    if (group.sharing !== null) {
      for (const sharer of group.sharing.sharers) touchGroup(queues, sharer);
    }
    if (settleGroup(queues, group, nowMs)) opened = true;
  }
  queues.touchedGroups.length = 0;
  return opened;
}

/** Updates the lanes and the timer of a changed group. Returns whether it can start a task. */
export function settleGroup(queues: Queues, group: GroupEntry, nowMs: ClusterTime): boolean {
  group.touched = false;

  const isIdle = group.first === null && group.active === 0;
  if (isIdle) {
    settleIdleGroup(queues, group);
    return false;
  }

  const opensAt = groupOpensAt(group);
  setTimer(group, opensAt > nowMs ? queues.throttledGroups : null, opensAt);

  const shared = findSharedGroup(group);
  if (shared?.sharing) {
    const isOpen = findReachedLimit(shared, nowMs) === null;
    shared.sharing.openedAtTurn = isOpen ? (shared.sharing.openedAtTurn ?? queues.turn) : null;
  }

  return settleLanes(queues, group, nowMs);
}

function settleIdleGroup(queues: Queues, group: GroupEntry): void {
  const { bucket, heldUntil } = group;
  const { settings, heldGroups } = group.queue;
  heldGroups.delete(group);
  const { rateLimit } = getGroupLimits(settings, group.name);
  const recoversAt = rateRecoversAt(bucket, rateLimit);
  // The pause must also hold the tasks that the group gets later, so no timer may drop the group.
  if (group.pausedAt !== null || group.sharing !== null) setTimer(group, null, 0);
  else if (bucket === null && heldUntil === 0) dropGroup(queues, group);
  else setTimer(group, queues.idleGroups, Math.max(heldUntil, recoversAt));
}

/** Returns whether any lane of the group is open. */
function settleLanes(queues: Queues, group: GroupEntry, nowMs: ClusterTime): boolean {
  const { settings, heldGroups } = group.queue;
  const isOpen = findGroupLimit(group, nowMs) === null;

  let canStart = false;
  let isHeld = false;
  for (const lane of group.lanes.values()) {
    const due = lane.due.items.length;
    const next = isOpen ? findNextTask(lane) : undefined;
    if (next === undefined) closeLane(queues, lane, due);
    else openLane(queues, lane, next, settings.ordered ? due - 1 : 0);
    canStart ||= lane.heapIndex >= 0;
    isHeld ||= lane.held > 0;
  }

  if (isHeld) heldGroups.add(group);
  else heldGroups.delete(group);
  return canStart;
}

/** The task that a lane of an open group may start. An ordered group starts only its oldest. */
function findNextTask(lane: Lane): TaskEntry | undefined {
  const { queue, first } = lane.group;
  if (!queue.settings.ordered) return lane.due.first;
  const isDueInLane = first !== null && first.lane === lane && first.queued === 'grouped';
  return isDueInLane ? first : undefined;
}

/** Offers the task `next` to the scheduler. The group holds back `held` other tasks of the lane. */
function openLane(queues: Queues, lane: Lane, next: TaskEntry, held: number): void {
  lane.priority = next.options.priority;
  lane.turn = lane.group.turn;
  lane.queuedSeq = placeOf(next);
  lane.schedulingClass.openLanes.upsert(lane, lane.heapIndex);
  setHeldTasks(queues, lane, held);
}

function closeLane(queues: Queues, lane: Lane, held: number): void {
  lane.schedulingClass.openLanes.delete(lane.heapIndex);
  setHeldTasks(queues, lane, held);
}

function setHeldTasks(queues: Queues, lane: Lane, held: number): void {
  const { schedulingClass } = lane;
  schedulingClass.heldByGroup += held - lane.held;
  lane.held = held;
  queues.observer?.classChanged(schedulingClass);
}

function setTimer(group: GroupEntry, timers: GroupEntry['timers'], wakeAt: ClusterTime): void {
  group.timers?.remove(group.heapIndex);
  group.timers = timers;
  group.wakeAt = wakeAt;
  timers?.push(group);
}

export function dropGroup(queues: Queues, group: GroupEntry): void {
  const { queue, name } = group;
  setTimer(group, null, 0);
  if (toGroupRecord(group) !== null) queues.dirtyGroups.set(toGroupId(queue.name, name), null);
  unlinkGroup(queues, group);
  queue.groups.delete(name);
  queue.pausedGroups.delete(group);
  queues.bytes -= groupBytes(name) + bucketBytes(group.bucket);
  if (queue.groups.size === 0) queues.touched.add(queue);
}

/** The id of a group's record. A group may be any text, so it is encoded. */
export const toGroupId = (queue: string, group: string): string =>
  `${queue}/${Buffer.from(group, 'utf16le').toString('base64url')}`;

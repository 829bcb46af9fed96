/*
 * Decides why a pending task waits. Every count, metric, headline and explanation comes from here.
 *
 * Suppose that a queue may start 14 tasks a second, and that half of the slots are free. The limit
 * opens and closes all the time. Whenever it is open, nothing blocks the 1,000 waiting tasks, and yet
 * more workers would not help them. So we compare two numbers: the starts that the limits allow now,
 * and the starts for which the nodes have room now. The smaller number is the cause, and a tie goes
 * to the limit.
 *
 * - The limits are those of the queue, of its limiter, of the task's group, and of the handler on
 *   each worker. The limit that allows the fewest starts is named.
 * - A limit that allows more starts than there are due tasks holds nothing back.
 *
 * A *class* holds the tasks of a queue that need the same from a node, and a *lane* holds the tasks
 * of one group in one class.
 */

import { hasGroupLimits, type PendingReason } from '../../../model/queue.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { GroupEntry, QueueEntry, SchedulingClass, TaskEntry } from '../../state/entries.ts';
import { nameGroupLimit } from '../../state/queues/groups.ts';
import {
  findGroupBlocker,
  findQueueBlocker,
  findStartBlocker,
  type StartBlocker,
} from '../../state/queues/start-blockers.ts';
import type { ClusterState } from '../../state/state.ts';
import { getNodeReason } from '../nodes/avoidance.ts';
import { findGroupAllowance, findQueueAllowance } from './allowance.ts';

export interface WaitCause extends Omit<StartBlocker, 'reason' | 'limit'> {
  readonly reason: PendingReason;
  readonly limit: StartBlocker['limit'] | 'handlerConcurrency';
}

/** What the nodes can take of one class. */
export interface Room {
  /** How many tasks fit into the free resources of the nodes that would take them. */
  readonly starts: number;
  /** How many of those the handler's concurrency allows. Infinity if that limit does not bind. */
  readonly byHandler: number;
}

/** What the caller knows about the nodes. The leader knows more than the state says. */
export interface NodeFacts {
  /** Whether some ready node could run a task of the class once it is free. */
  isFeasible(schedulingClass: SchedulingClass): boolean;
  /** Whether some worker has a `concurrency` for the handler of the class. */
  limitsHandler(schedulingClass: SchedulingClass): boolean;
  /** PERF: may scan the nodes, so it is called only if a limit could be the cause. */
  findRoom(schedulingClass: SchedulingClass): Room;
}

export interface CauseContext {
  readonly state: ClusterState;
  readonly nodes: NodeFacts;
  readonly nowMs: ClusterTime;
}

const causeOf = (
  reason: PendingReason,
  limit: WaitCause['limit'] = null,
  queue: QueueEntry | null = null,
): WaitCause => ({ reason, limit, queue, until: null, ahead: null });

export function findWaitCause(context: CauseContext, task: TaskEntry): WaitCause {
  const { state, nodes, nowMs } = context;
  const { schedulingClass, lane, queued } = task;
  const blocker = findStartBlocker(state, task, nowMs);

  // A quarantined task needs an empty node, so the room for ordinary tasks says nothing about it.
  if (queued === 'quarantined') {
    const isFeasible = nodes.isFeasible(schedulingClass);
    return blocker ?? causeOf(isFeasible ? getNodeReason(state, schedulingClass) : 'noSuchNode');
  }

  const isBlocked = blocker !== null && (!isShared(blocker) || findGroupBlocker(task, nowMs));
  return isBlocked ? blocker : findClassCause(context, schedulingClass, lane?.group ?? null);
}

/** Whether the blocker is a concurrency or a rate that other queues may have used up. */
const isShared = ({ limit, queue }: StartBlocker): boolean =>
  queue?.sharing != null && (limit === 'concurrency' || limit === 'rateLimit');

/** Why the due tasks of a class wait, if their group would let them start. */
export function findClassCause(
  context: CauseContext,
  schedulingClass: SchedulingClass,
  group: GroupEntry | null,
): WaitCause {
  const { state, nodes, nowMs } = context;
  const blocker = findQueueBlocker(state, schedulingClass.queueEntry, nowMs);
  if (blocker !== null && !isShared(blocker)) return blocker;
  // Other queues can keep a shared limit closed, which must not hide that this queue has no workers.
  if (!nodes.isFeasible(schedulingClass)) return causeOf('noSuchNode');
  if (blocker !== null) return blocker;

  const tightest = findTightestLimit(context, schedulingClass, group);
  const isLimited = tightest !== null && tightest.starts <= nodes.findRoom(schedulingClass).starts;
  return isLimited ? tightest.cause : causeOf(getNodeReason(state, schedulingClass));
}

interface OpenLimit {
  readonly starts: number;
  readonly cause: WaitCause;
}

/** Of the limits that allow no more starts than there are tasks, the one that allows the fewest. */
function findTightestLimit(
  { nodes, nowMs }: CauseContext,
  schedulingClass: SchedulingClass,
  group: GroupEntry | null,
): OpenLimit | null {
  const { queueEntry, openLanes } = schedulingClass;
  const limits: OpenLimit[] = [];

  for (const queue of [queueEntry, queueEntry.limiter]) {
    if (queue === null) continue;
    const { starts, limit } = findQueueAllowance(queue, nowMs);
    if (hasBacklogOf(queue, starts)) limits.push({ starts, cause: causeOf('limit', limit, queue) });
  }

  if (group !== null) {
    const { starts, limit, owner } = findGroupAllowance(group, nowMs);
    // The open groups divide the room, so 1,000 groups that may each start one task need 1,000 slots.
    const ofAllGroups = starts * Math.max(1, openLanes.items.length);
    if (starts <= group.due)
      limits.push({ starts: ofAllGroups, cause: causeOf('limit', nameGroupLimit(owner, limit)) });
  }

  if (nodes.limitsHandler(schedulingClass)) {
    const starts = nodes.findRoom(schedulingClass).byHandler;
    if (starts <= queueEntry.due.size)
      limits.push({ starts, cause: causeOf('limit', 'handlerConcurrency') });
  }
  return limits.sort((a, b) => a.starts - b.starts)[0] ?? null;
}

/** Whether at least `count` due tasks are under the limits of this queue. */
function hasBacklogOf({ due, sharing }: QueueEntry, count: number): boolean {
  if (count === Number.POSITIVE_INFINITY) return false;

  let backlog = due.size;
  for (const sharer of sharing?.sharers ?? []) {
    if (backlog >= count) break;
    backlog += sharer.due.size;
  }
  return backlog >= count;
}

/** Some due tasks of a queue that wait for the same cause. */
export interface BacklogPart {
  readonly cause: WaitCause;
  readonly tasks: number;
  /** Missing if the tasks may be of several classes, or of several groups. */
  readonly schedulingClass?: SchedulingClass;
  readonly group?: GroupEntry;
}

/**
 * Divides the due tasks of a queue by their causes. The tasks that their groups hold back form one
 * part, whose cause names no limit. PERF: O(classes of the queue), and visits no closed group.
 */
export function divideBacklog(context: CauseContext, queue: QueueEntry): BacklogPart[] {
  const { state, nowMs } = context;
  const { due } = queue;
  if (due.size === 0) return [];

  const blocker = findQueueBlocker(state, queue, nowMs);
  if (blocker !== null && !isShared(blocker))
    return [
      { cause: causeOf('paused'), tasks: due.paused },
      { cause: blocker, tasks: due.size - due.paused },
    ];

  let paused = 0;
  for (const group of queue.pausedGroups) paused += group.due;
  const parts: BacklogPart[] = [{ cause: causeOf('paused'), tasks: paused }];

  // The classes count the tasks of a paused group among those that their groups hold back.
  let held = -paused;
  // The due tasks that no class counts as placeable are in quarantine.
  let quarantined = due.size;
  for (const schedulingClass of queue.classes) {
    held += schedulingClass.heldByGroup;
    quarantined -= schedulingClass.placeable;
    addClass(parts, context, schedulingClass);
  }
  parts.push({ cause: blocker ?? causeOf('limit'), tasks: held });

  for (const task of quarantined > 0 ? state.queues.quarantined.items : []) {
    if (task.schedulingClass.queueEntry === queue)
      parts.push({ cause: findWaitCause(context, task), tasks: 1 });
  }
  return parts;
}

/** Adds the due tasks of the class that no group holds back. */
function addClass(
  parts: BacklogPart[],
  context: CauseContext,
  schedulingClass: SchedulingClass,
): void {
  const { placeable, heldByGroup, openLanes } = schedulingClass;
  let tasks = placeable - heldByGroup;
  if (tasks <= 0) return;

  if (mayGroupsBind(context, schedulingClass)) {
    for (const { group, due, held } of openLanes.items) {
      const cause = findClassCause(context, schedulingClass, group);
      parts.push({ cause, tasks: due.items.length - held, schedulingClass, group });
      tasks -= due.items.length - held;
    }
  }
  if (tasks > 0)
    parts.push({ cause: findClassCause(context, schedulingClass, null), tasks, schedulingClass });
}

/** PERF: of 10,000 open groups, none is visited unless there is room for all of them. */
function mayGroupsBind(
  { state, nodes, nowMs }: CauseContext,
  schedulingClass: SchedulingClass,
): boolean {
  const { queueEntry, openLanes } = schedulingClass;
  const lanes = openLanes.items.length;
  return (
    lanes > 0 &&
    [queueEntry, queueEntry.limiter].some((queue) => queue && hasGroupLimits(queue.settings)) &&
    findQueueBlocker(state, queueEntry, nowMs) === null &&
    lanes <= nodes.findRoom(schedulingClass).starts
  );
}

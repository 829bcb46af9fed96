/*
 * Finds out what keeps a pending task from starting, apart from the lack of a node: another task, a
 * delay, a pause, or a limit of the task's queue, of that queue's limiter, or of the task's group.
 */

import type { TaskId } from '../../../model/ids.ts';
import { getGroupLimits, type PendingReason } from '../../../model/queue.ts';
import { quotaSpentUntil, rateOpensAt } from '../../../model/queues/rate-limit.ts';
import type { Task } from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { QueueEntry, TaskEntry } from '../entries.ts';
import type { ClusterState } from '../state.ts';
import { findGroupLimit, findHalt, groupOpensAt, isInPausedGroup } from './groups.ts';
import { isPaused } from './paused.ts';
import { countActive } from './shared-limits.ts';
import { delayReason, dueAt } from './waiting-tasks.ts';

/** Why a pending task may not start on any node. */
export interface StartBlocker {
  readonly reason: Exclude<PendingReason, 'capacity' | 'nodeSlowed' | 'noSuchNode'>;
  /**
   * With reason `limit`: the setting that binds, or the hold of a handler on the queue or group.
   */
  readonly limit: 'postponed' | 'concurrency' | 'rateLimit' | ReturnType<typeof findGroupLimit>;
  /** The queue whose pause, hold or limit blocks all its tasks and its sharers' tasks, or null. */
  readonly queue: QueueEntry | null;
  /** When the blocker ends by itself, or null if time alone does not end it. */
  readonly until: ClusterTime | null;
  /** The task that must finish first, or null. */
  readonly ahead: TaskId | null;
}

const blockedBy = (
  reason: StartBlocker['reason'],
  limit: StartBlocker['limit'] = null,
  until: StartBlocker['until'] = null,
): StartBlocker => ({ reason, limit, queue: null, until, ahead: null });

const blockedByQueue = (
  queue: QueueEntry,
  reason: StartBlocker['reason'],
  limit: StartBlocker['limit'] = null,
  until: StartBlocker['until'] = null,
): StartBlocker => ({ reason, limit, queue, until, ahead: null });

const blockedByTask = (
  ahead: TaskId,
  reason: StartBlocker['reason'],
  limit: StartBlocker['limit'] = null,
): StartBlocker => ({ reason, limit, queue: null, until: null, ahead });

/**
 * The one check before every start. Returns null if the pending task only needs a node. It reads
 * no index in which replicas may differ after a restart.
 */
export function findStartBlocker(
  state: ClusterState,
  task: TaskEntry,
  nowMs: ClusterTime,
): StartBlocker | null {
  const keyHolder = state.uniqueKeys.getPredecessor(task);
  if (keyHolder !== null) return blockedByTask(keyHolder, 'dependency');
  if (state.graph.holds(task)) return blockedBy('dependency');
  if (dueAt(task) > nowMs) return blockedBy(delayReason(task), null, dueAt(task));
  // An array's element that has just become due must first be admitted under `maxParallel`.
  if (task.own.links?.isDelayed) return blockedBy('dependency');

  if (isInPausedGroup(task)) return blockedBy('paused');
  const queue = task.schedulingClass.queueEntry;
  return findQueueBlocker(state, queue, nowMs) ?? findGroupBlocker(task, nowMs);
}

/** The order or limit of its group that holds back a due task, or null. */
export function findGroupBlocker(task: TaskEntry, nowMs: ClusterTime): StartBlocker | null {
  // Only a task in a group has a lane.
  if (task.lane === null) return null;

  const { group } = task.lane;
  const halt = findHalt(group, task);
  if (halt !== null) return blockedByTask(halt.taskId, 'limit', 'halted');
  const oldest = (group.first as Task).id;
  if (group.queue.settings.ordered && oldest !== task.id)
    return blockedByTask(oldest, 'limit', 'ordered');

  const limit = findGroupLimit(group, nowMs);
  if (limit === null) return null;
  const opensAt = groupOpensAt(group);
  return blockedBy('limit', limit, opensAt > nowMs ? opensAt : null);
}

/** What blocks all due tasks of the queue, or null. */
export function findQueueBlocker(
  { paused }: ClusterState,
  queue: QueueEntry,
  nowMs: ClusterTime,
): StartBlocker | null {
  if (isPaused(paused, queue.name)) return blockedByQueue(queue, 'paused');
  const { limiter } = queue;
  if (limiter === null) return findHold(queue, nowMs) ?? findReachedLimit(queue, nowMs);

  if (paused.has(limiter.name)) return blockedByQueue(limiter, 'paused');
  return (
    findHold(queue, nowMs) ??
    findHold(limiter, nowMs) ??
    findReachedLimit(queue, nowMs) ??
    findReachedLimit(limiter, nowMs)
  );
}

const findHold = (queue: QueueEntry, nowMs: ClusterTime): StartBlocker | null =>
  queue.heldUntil > nowMs ? blockedByQueue(queue, 'limit', 'postponed', queue.heldUntil) : null;

function findReachedLimit(queue: QueueEntry, nowMs: ClusterTime): StartBlocker | null {
  const { concurrency, rateLimit } = queue.settings;
  if (concurrency !== null && countActive(queue) >= concurrency)
    return blockedByQueue(queue, 'limit', 'concurrency');
  const opensAt = rateOpensAt(queue.bucket, rateLimit);
  return opensAt > nowMs ? blockedByQueue(queue, 'limit', 'rateLimit', opensAt) : null;
}

export interface SpentQuota {
  /** The queue whose settings have the quota. */
  readonly queue: QueueEntry;
  /** Whether it is the quota of the task's group, and not of the whole queue. */
  readonly isOfGroup: boolean;
  readonly until: ClusterTime;
}

/** Of the quotas of a queue and its limiter, the one that is spent for longest, or null. */
export function findSpentQueueQuota(queue: QueueEntry, nowMs: ClusterTime): SpentQuota | null {
  const until = quotaSpentUntil(queue.bucket, queue.settings.rateLimit, nowMs);
  const shared = queue.limiter && findSpentQueueQuota(queue.limiter, nowMs);
  return until !== null && until >= (shared?.until ?? 0)
    ? { queue, isOfGroup: false, until }
    : shared;
}

/** The spent quota that holds a pending task back for longest, or null. */
export function findSpentQuota(
  { schedulingClass: { queueEntry }, lane }: TaskEntry,
  nowMs: ClusterTime,
): SpentQuota | null {
  let longest = findSpentQueueQuota(queueEntry, nowMs);
  for (const group of [lane?.group, lane?.group.limiter]) {
    if (group == null) continue;

    const { queue, name, bucket } = group;
    const until = quotaSpentUntil(bucket, getGroupLimits(queue.settings, name).rateLimit, nowMs);
    if (until !== null && until > (longest?.until ?? 0))
      longest = { queue, isOfGroup: true, until };
  }
  return longest;
}

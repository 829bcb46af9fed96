/*
 * Finds out what keeps a pending task from starting, apart from the lack of a node: another task, a
 * delay, a pause, or a limit of the task's queue or group.
 */

import type { TaskId } from '../../../model/ids.js';
import { getGroupLimits, type PendingReason } from '../../../model/queue.js';
import { quotaSpentUntil, rateOpensAt } from '../../../model/queues/rate-limit.js';
import type { Task } from '../../../model/task.js';
import type { ClusterTime } from '../../../model/time.js';
import type { QueueEntry, TaskEntry } from '../entries.js';
import type { ClusterState } from '../state.js';
import { findGroupLimit, findHalt, groupOpensAt, isInPausedGroup } from './groups.js';
import { isPaused } from './paused.js';
import { delayReason, dueAt } from './waiting-tasks.js';

/** Why a pending task may not start on any node. */
export interface StartBlocker {
  readonly reason: Exclude<PendingReason, 'capacity' | 'nodeSlowed' | 'noSuchNode'>;
  /**
   * With reason `limit`: the setting that binds, or the hold of a handler on the queue or group.
   */
  readonly limit: 'postponed' | 'concurrency' | 'rateLimit' | ReturnType<typeof findGroupLimit>;
  /** When the blocker ends by itself, or null if time alone does not end it. */
  readonly until: ClusterTime | null;
  /** The task that must finish first, or null. */
  readonly ahead: TaskId | null;
}

const blockedBy = (
  reason: StartBlocker['reason'],
  limit: StartBlocker['limit'] = null,
  until: StartBlocker['until'] = null,
): StartBlocker => ({ reason, limit, until, ahead: null });

const blockedByTask = (
  ahead: TaskId,
  reason: StartBlocker['reason'],
  limit: StartBlocker['limit'] = null,
): StartBlocker => ({ reason, limit, until: null, ahead });

/**
 * The one check before every start. Returns null if the pending task only needs a node. It reads
 * no index in which replicas may differ after a restart.
 */
export function findStartBlocker(
  state: ClusterState,
  task: TaskEntry,
  nowMs: ClusterTime,
): StartBlocker | null {
  const keyHolder = state.uniqueKeys.getBlocker(task);
  if (keyHolder !== null) return blockedByTask(keyHolder, 'dependency');
  if (state.graph.holds(task)) return blockedBy('dependency');
  if (dueAt(task) > nowMs) return blockedBy(delayReason(task), null, dueAt(task));
  // An array's element that has just become due must first be admitted under `maxParallel`.
  if (task.own.links?.isDelayed) return blockedBy('dependency');

  if (isInPausedGroup(task)) return blockedBy('paused');
  const queue = task.schedulingClass.queueEntry;
  const queueBlocker = findQueueBlocker(state, queue, nowMs);
  // Only a task in a group has a lane, and the remaining checks are about that group.
  if (queueBlocker !== null || task.lane === null) return queueBlocker;

  const { group } = task.lane;
  const halt = findHalt(group, task);
  if (halt !== null) return blockedByTask(halt.taskId, 'limit', 'halted');
  const oldest = (group.first as Task).id;
  if (queue.settings.ordered && oldest !== task.id)
    return blockedByTask(oldest, 'limit', 'ordered');

  const limit = findGroupLimit(group, nowMs);
  if (limit === null) return null;
  const opensAt = groupOpensAt(group);
  return blockedBy('limit', limit, opensAt > nowMs ? opensAt : null);
}

/** What blocks all due tasks of the queue, or null. */
export function findQueueBlocker(
  { paused }: ClusterState,
  { name, settings, heldUntil, active, bucket }: QueueEntry,
  nowMs: ClusterTime,
): StartBlocker | null {
  if (isPaused(paused, name)) return blockedBy('paused');
  if (heldUntil > nowMs) return blockedBy('limit', 'postponed', heldUntil);
  if (settings.concurrency !== null && active >= settings.concurrency)
    return blockedBy('limit', 'concurrency');
  const opensAt = rateOpensAt(bucket, settings.rateLimit);
  return opensAt > nowMs ? blockedBy('limit', 'rateLimit', opensAt) : null;
}

/** The spent quota that holds a pending task back for longest, or null. */
export function findSpentQuota(
  { schedulingClass, lane }: TaskEntry,
  nowMs: ClusterTime,
): { readonly of: 'queue' | 'group'; readonly until: ClusterTime } | null {
  const { settings, bucket } = schedulingClass.queueEntry;
  const ofQueue = quotaSpentUntil(bucket, settings.rateLimit, nowMs);
  const ofGroup =
    lane &&
    quotaSpentUntil(lane.group.bucket, getGroupLimits(settings, lane.group.name).rateLimit, nowMs);
  if (ofGroup !== null && ofGroup > (ofQueue ?? 0)) return { of: 'group', until: ofGroup };
  return ofQueue === null ? null : { of: 'queue', until: ofQueue };
}

import type { QueueEntry } from '../../../cluster/state/entries.js';
import { ALL_TASKS } from '../../../cluster/state/queues/paused.js';
import { findQueueBlocker } from '../../../cluster/state/queues/start-blockers.js';
import type { ClusterState } from '../../../cluster/state/state.js';
import { toWallTime } from '../../../model/dates.js';
import type { RateLimit, StartLimits } from '../../../model/queue.js';
import { quotaSpentUntil, rateOpensAt } from '../../../model/queues/rate-limit.js';
import { formatDuration, formatExactDuration } from '../../../model/text/durations.js';
import type { ClusterTime } from '../../../model/time.js';
import type { Bottleneck, QueueView } from '../../../protocol/schemas/queues.js';

/** A rate limit that reopened within this time still counts as the bottleneck. */
const RATE_OPEN_MS = 1000;

/**
 * Returns the queue's pause or halts, or else whatever holds back most of the queue's backlog.
 * Returns null if nothing holds the queue back.
 */
export function findBottleneck(
  state: ClusterState,
  { name, settings, backlog, pendingReasons, halted }: QueueView,
  nowMs: ClusterTime,
  pausedBy: string | null,
): Bottleneck | null {
  if (state.paused.has(ALL_TASKS))
    return { code: 'clusterPaused', detail: 'the whole cluster is paused' };
  if (state.paused.has(name))
    return { code: 'paused', detail: pausedBy === null ? 'paused' : `paused by ${pausedBy}` };

  const queue = state.queues.byName.get(name);
  if (queue === undefined) return null;
  const blockingLimit = findQueueBlocker(state, queue, nowMs)?.limit;
  if (blockingLimit === 'postponed') {
    const detail = `postponed by a handler for another ${formatDuration(queue.heldUntil - nowMs)}`;
    return { code: 'postponed', detail };
  }
  // An ordered group can be *halted*: it starts nothing more after one of its tasks has failed.
  if (halted !== undefined) return { code: 'halted', detail: formatHalts(halted) };
  if (backlog === 0) return null;
  if (backlog === pendingReasons.paused)
    return { code: 'groupPaused', detail: formatPausedGroups(queue) };

  const { concurrency, rateLimit } = settings;
  // A *quota* is a rate limit over a long period, such as a day, which can be used up early.
  const spentUntil = quotaSpentUntil(queue.bucket, rateLimit, nowMs);
  if (spentUntil !== null)
    return {
      code: 'rateLimit',
      detail: `rate limit: ${formatRate(rateLimit)}, spent for another ${formatDuration(spentUntil - nowMs)}`,
      quotaSpentUntil: toWallTime(state.clockSegments, spentUntil),
    };
  if (blockingLimit === 'concurrency')
    return { code: 'concurrency', detail: `concurrency limit: ${formatConcurrency(concurrency)}` };

  const opensAt = rateOpensAt(queue.bucket, rateLimit);
  return findCommonestReason(pendingReasons, queue, {
    isClosed: blockingLimit === 'rateLimit',
    wasClosedLately: opensAt > 0 && opensAt > nowMs - RATE_OPEN_MS,
  });
}

/** The reason for which the most tasks are waiting. `rate` describes the queue's rate limit. */
function findCommonestReason(
  pendingReasons: QueueView['pendingReasons'],
  { settings, groups, pausedGroups }: QueueEntry,
  rate: { readonly isClosed: boolean; readonly wasClosedLately: boolean },
): Bottleneck {
  const { limit: heldByLimit, nodeSlowed, noSuchNode } = pendingReasons;
  const lackingRoom = pendingReasons.capacity + nodeSlowed;
  if (noSuchNode > Math.max(heldByLimit, lackingRoom))
    return { code: 'noSuchNode', detail: 'no node can run its tasks' };

  // A busy queue's rate limit opens and closes all the time. While it is briefly open, the tasks
  // are counted as lacking room, although the limit is what holds them back.
  const isThrottled = rate.wasClosedLately && lackingRoom >= heldByLimit;
  if (rate.isClosed || isThrottled)
    return { code: 'rateLimit', detail: `rate limit: ${formatRate(settings.rateLimit)}` };

  // In an ordered queue, only the first task of a group can lack room. The tasks behind it count as
  // held back by the order, although they wait for room too. So groups are compared, not tasks.
  const otherGroups = groups.size - pausedGroups.size - lackingRoom;
  const mostGroupsLackRoom = settings.ordered && lackingRoom > Math.max(0, otherGroups);
  const lacksRoom = lackingRoom > heldByLimit || mostGroupsLackRoom;
  if (lacksRoom && nodeSlowed >= pendingReasons.capacity)
    return {
      code: 'nodeSlowed',
      detail: 'a node has room, but is slowed because tasks have failed there',
    };
  if (lacksRoom) return { code: 'capacity', detail: 'no node has room' };

  return describeGroupLimits(settings);
}

function describeGroupLimits({ ordered, perGroup }: QueueView['settings']): Bottleneck {
  if (ordered) return { code: 'ordered', detail: 'order: one task at a time in each group' };

  const limits = formatLimits(perGroup);
  const detail =
    limits === ''
      ? 'some groups are postponed, or have reached their own limits'
      : `limit for each group: ${limits}`;
  return { code: 'perGroup', detail };
}

export function formatHalts({ groups, listed: [first] }: NonNullable<QueueView['halted']>): string {
  const others = groups === 1 ? '' : ` (${groups.toLocaleString('en')} halted groups in all)`;
  return `group ${JSON.stringify(first?.group)} is halted at the failed task ${first?.taskId}${others}`;
}

/** Such as `group "acme" is paused`. Of several groups, it names that with the largest backlog. */
export function formatPausedGroups({ pausedGroups }: QueueEntry): string {
  const [largest, ...others] = [...pausedGroups].sort(
    (a, b) => b.due - a.due || (a.name < b.name ? -1 : 1),
  );
  const group = `group ${JSON.stringify(largest?.name)}`;
  return others.length === 0
    ? `${group} is paused`
    : `${group} and ${others.length} more are paused`;
}

const PERIODS: { readonly [ms: number]: string } = {
  1000: 'a second',
  60000: 'a minute',
  3600000: 'an hour',
  86400000: 'a day',
};

export const formatConcurrency = (max: number | null): string =>
  max === null ? '' : `${max.toLocaleString('en')} at a time`;

export function formatRate(rate: RateLimit | null): string {
  if (rate === null) return '';
  const period = PERIODS[rate.per] ?? `every ${formatExactDuration(rate.per)}`;
  return `${rate.max.toLocaleString('en')} ${period}`;
}

const formatLimits = ({ concurrency, rateLimit }: StartLimits): string =>
  [formatConcurrency(concurrency), formatRate(rateLimit)].filter(Boolean).join(', ');

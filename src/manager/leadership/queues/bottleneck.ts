/* Sums up in one line what holds a queue back (cluster/queries/queues/wait-causes.ts). */

import { findGroupAllowance } from '../../../cluster/queries/queues/allowance.ts';
import {
  type BacklogPart,
  type CauseContext,
  divideBacklog,
} from '../../../cluster/queries/queues/wait-causes.ts';
import type { GroupEntry, QueueEntry } from '../../../cluster/state/entries.ts';
import {
  findGroupLimit,
  isGroupPaused,
  nameGroupLimit,
} from '../../../cluster/state/queues/groups.ts';
import { ALL_TASKS } from '../../../cluster/state/queues/paused.ts';
import {
  findQueueBlocker,
  findSpentQueueQuota,
} from '../../../cluster/state/queues/start-blockers.ts';
import { toWallTime } from '../../../model/dates.ts';
import { getOwnLimits, type RateLimit, type StartLimits } from '../../../model/queue.ts';
import { handlerOf } from '../../../model/task.ts';
import { formatDuration, formatExactDuration } from '../../../model/text/durations.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { Bottleneck, QueueView } from '../../../protocol/schemas/queues.ts';

/** PERF: `heldGroups` begins with the groups that have been held for longest, so a few are enough. */
const MAX_SAMPLED_GROUPS = 200;

/**
 * Returns the queue's pause or halts, or else whatever holds back most of the queue's backlog.
 * Returns null if nothing holds the queue back.
 */
export function findBottleneck(
  context: CauseContext,
  { name, backlog, pendingReasons, halted }: QueueView,
): Bottleneck | null {
  const { state, nowMs } = context;
  if (state.paused.has(ALL_TASKS))
    return { code: 'clusterPaused', detail: 'the whole cluster is paused' };
  if (state.paused.has(name)) return { code: 'paused', detail: 'paused' };

  const queue = state.queues.byName.get(name);
  if (queue === undefined) return null;
  const blocker = findQueueBlocker(state, queue, nowMs);
  if (blocker?.queue && (blocker.reason === 'paused' || blocker.limit === 'postponed'))
    return describeStop(queue, blocker.queue, blocker.until, nowMs);

  // An ordered group can be *halted*: it starts nothing more after one of its tasks has failed.
  if (halted !== undefined) return { code: 'halted', detail: formatHalts(halted) };
  if (backlog === 0) return null;
  if (backlog === pendingReasons.paused) {
    const limitedBy = findLargestPaused(queue)?.limiter;
    return {
      code: 'groupPaused',
      detail: formatPausedGroups(queue),
      ...(limitedBy?.pausedAt != null && { limitedBy: limitedBy.queue.name }),
    };
  }
  return findCommonestCause(context, queue);
}

/** Describes the pause of `owner`, or its postponement if there is an `until`. */
function describeStop(
  queue: QueueEntry,
  owner: QueueEntry,
  until: ClusterTime | null,
  nowMs: ClusterTime,
): Bottleneck {
  const code = until === null ? 'paused' : 'postponed';
  const detail = until === null ? 'paused' : formatPostponement(until, nowMs);
  if (owner === queue) return { code, detail };
  return { code, detail: `queue ${owner.name} is ${detail}`, limitedBy: owner.name };
}

const sumTasks = (parts: readonly { readonly tasks: number }[]): number =>
  parts.reduce((sum, { tasks }) => sum + tasks, 0);

/** The parts that have the same key, and together have the most tasks. */
function findLargest<Part extends { readonly tasks: number }>(
  parts: readonly Part[],
  keyOf: (part: Part) => string,
): Part[] {
  const totals = [...Map.groupBy(parts, keyOf).values()].map((same) => ({
    same,
    tasks: sumTasks(same),
  }));
  const [largest] = totals.sort((a, b) => b.tasks - a.tasks);
  return largest?.same.sort((a, b) => b.tasks - a.tasks) ?? [];
}

const isHeldByGroup = ({ cause }: BacklogPart): boolean =>
  cause.reason === 'limit' && cause.queue === null && cause.limit !== 'handlerConcurrency';

function findCommonestCause(context: CauseContext, queue: QueueEntry): Bottleneck {
  const parts = divideBacklog(context, queue).filter(
    ({ cause, tasks }) => tasks > 0 && cause.reason !== 'paused',
  );
  const ofGroups = parts.filter(isHeldByGroup);
  const others = findLargest(
    parts.filter((part) => !isHeldByGroup(part)),
    ({ cause }) => `${cause.reason} ${cause.limit} ${cause.queue?.name}`,
  );

  // In an ordered queue, only the first task of a group can wait for anything else. The tasks behind
  // it count as held back by the order, although they wait for the same thing. So groups are
  // compared, and not tasks.
  const tasks = sumTasks(others);
  const { groups, pausedGroups, settings } = queue;
  const otherGroups = groups.size - pausedGroups.size - tasks;
  const outnumbersGroups = tasks > sumTasks(ofGroups) || (settings.ordered && tasks > otherGroups);

  const [largest] = others;
  return largest !== undefined && outnumbersGroups
    ? describePart(context, queue, largest)
    : describeGroups(queue, ofGroups, context.nowMs);
}

function describePart(
  context: CauseContext,
  queue: QueueEntry,
  { cause, schedulingClass }: BacklogPart,
): Bottleneck {
  if (cause.queue !== null) return describeQueueLimit(context, queue, cause.queue, cause.limit);
  if (cause.limit === 'handlerConcurrency') {
    const detail = formatHandlerLimit(schedulingClass ? handlerOf(schedulingClass.run) : null);
    return { code: 'handlerConcurrency', detail };
  }

  if (cause.reason === 'noSuchNode')
    return { code: 'noSuchNode', detail: 'no node can run its tasks' };
  if (cause.reason === 'nodeSlowed')
    return {
      code: 'nodeSlowed',
      detail: 'a node has room, but is slowed because tasks have failed there',
    };
  return { code: 'capacity', detail: 'no node has room' };
}

/** `owner` has the limit, and is either the queue or its limiter. */
function describeQueueLimit(
  { state, nowMs }: CauseContext,
  queue: QueueEntry,
  owner: QueueEntry,
  limit: BacklogPart['cause']['limit'],
): Bottleneck {
  const describe = (
    code: 'concurrency' | 'rateLimit',
    { name, settings }: QueueEntry,
  ): Bottleneck => {
    const [kind, value] =
      code === 'concurrency'
        ? ['concurrency', formatConcurrency(settings.concurrency)]
        : ['rate', formatRate(settings.rateLimit)];
    if (name === queue.name) return { code, detail: `${kind} limit: ${value}` };
    return { code, detail: `shared ${kind} limit of ${name}: ${value}`, limitedBy: name };
  };

  // A *quota* is a rate limit over a long period, such as a day, which can be used up early.
  const quota = findSpentQueueQuota(queue, nowMs);
  if (quota?.queue == null)
    return describe(limit === 'concurrency' ? 'concurrency' : 'rateLimit', owner);

  const rate = describe('rateLimit', quota.queue);
  return {
    ...rate,
    detail: `${rate.detail}, spent for another ${formatDuration(quota.until - nowMs)}`,
    quotaSpentUntil: toWallTime(state.clockSegments, quota.until),
  };
}

/** Names the kind of group limit that holds back the most tasks. */
function describeGroups(
  queue: QueueEntry,
  parts: readonly BacklogPart[],
  nowMs: ClusterTime,
): Bottleneck {
  const { settings, heldGroups } = queue;
  const groups = parts.flatMap(({ group }) => group ?? []);
  for (const group of heldGroups) {
    if (groups.length >= MAX_SAMPLED_GROUPS) break;
    if (!isGroupPaused(group)) groups.push(group);
  }

  // PERF: usually all groups have the same limits, and there is nothing to compare.
  const hasOwnLimits = Object.keys(settings.groupLimits).length > 0;
  const mayDiffer =
    hasOwnLimits || groups.some(({ heldUntil, limiter }) => heldUntil !== 0 || limiter !== null);
  const sample = Array.from(new Set(mayDiffer ? groups : groups.slice(0, 1)), (group) => ({
    group,
    tasks: group.due,
    code: toCode(group, nowMs),
    owner: findGroupAllowance(group, nowMs).owner.queue,
  }));

  const [largest, ...others] = findLargest(sample, ({ code, owner }) => `${code} ${owner.name}`);
  const code = largest?.code ?? (settings.ordered ? 'ordered' : 'perGroup');
  if (code === 'ordered') return { code, detail: 'order: one task at a time in each group' };

  const owner = largest === undefined || code === 'groupPostponed' ? queue : largest.owner;
  const limit = owner === queue ? 'limit' : `shared limit of ${owner.name}`;
  const limitedBy = owner !== queue && { limitedBy: owner.name };
  if (code === 'perGroup' || largest === undefined) {
    const detail = `${limit} for each group: ${formatLimits(owner.settings.perGroup)}`;
    return { code, detail, ...limitedBy };
  }

  const { name, heldUntil } = largest.group;
  const group = `group ${JSON.stringify(name)}`;
  const detail =
    code === 'groupPostponed'
      ? `${group} is ${formatPostponement(heldUntil, nowMs)}`
      : `${limit} ${owner === queue ? 'of' : 'for'} ${group}: ${formatLimits(getOwnLimits(owner.settings, name))}`;
  const suffix = others.length === 0 ? '' : ' (one of several such groups)';
  return { code, detail: detail + suffix, ...limitedBy };
}

function toCode(group: GroupEntry, nowMs: ClusterTime): Bottleneck['code'] {
  const closed = findGroupLimit(group, nowMs);
  if (closed === 'groupPostponed') return closed;
  if (group.queue.settings.ordered && (closed === null || closed === 'ordered')) return 'ordered';

  // A limit can be the cause although it is open at this moment.
  const { starts, limit, owner } = findGroupAllowance(group, nowMs);
  // Without any limit, the group is held by a postponement that has only just ended.
  if (starts === Number.POSITIVE_INFINITY) return 'groupPostponed';
  return nameGroupLimit(owner, limit) === 'groupLimits' ? 'groupLimits' : 'perGroup';
}

export const formatPostponement = (until: ClusterTime, nowMs: ClusterTime): string =>
  `postponed by a handler for another ${formatDuration(Math.max(0, until - nowMs))}`;

export const formatHandlerLimit = (handler: string | null): string =>
  `concurrency limit of the handler ${handler} on each worker`;

export function formatHalts({ groups, listed: [first] }: NonNullable<QueueView['halted']>): string {
  const others = groups === 1 ? '' : ` (${groups.toLocaleString('en')} halted groups in all)`;
  return `group ${JSON.stringify(first?.group)} is halted at the failed task ${first?.taskId}${others}`;
}

const findLargestPaused = ({ pausedGroups }: QueueEntry): GroupEntry | undefined =>
  [...pausedGroups].sort((a, b) => b.due - a.due || (a.name < b.name ? -1 : 1))[0];

/** Such as `group "acme" is paused`. Of several groups, it names that with the largest backlog. */
export function formatPausedGroups(queue: QueueEntry): string {
  const largest = findLargestPaused(queue);
  const others = queue.pausedGroups.size - 1;
  const where = largest?.limiter?.pausedAt == null ? '' : ` (in queue ${queue.limiter?.name})`;
  const group = `group ${JSON.stringify(largest?.name)}`;
  return others === 0
    ? `${group} is paused${where}`
    : `${group}${where} and ${others} more are paused`;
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

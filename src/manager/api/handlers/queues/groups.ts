/**
 * Lists the groups of a queue, with what is holding each group back, and pauses single groups. A
 * group is the tasks that were submitted with the same `group`, such as those of one tenant. A queue
 * can have very many groups, so they are ranked first, and only the top groups are described in
 * full.
 *
 * A pending task is due once nothing but limits and capacity keep it waiting. The due tasks are the
 * group's backlog. A group keeps its tasks in lanes, one for each scheduling class.
 */

import {
  collectActiveTasks,
  findLongestWait,
  MAX_SEARCHED_TASKS,
} from '../../../../cluster/queries/queues/groups.js';
import type { GroupEntry, QueueEntry } from '../../../../cluster/state/entries.js';
import { findGroupLimit } from '../../../../cluster/state/queues/groups.js';
import { findQueueBlocker } from '../../../../cluster/state/queues/start-blockers.js';
import type { ClusterState } from '../../../../cluster/state/state.js';
import { Heap } from '../../../../cluster/state/util/heap.js';
import { toWallTime } from '../../../../model/dates.js';
import { getGroupLimits } from '../../../../model/queue.js';
import type { Task } from '../../../../model/task.js';
import { formatDuration } from '../../../../model/text/durations.js';
import type { ClusterTime } from '../../../../model/time.js';
import { must } from '../../../../model/util/invariant.js';
import type { GroupOrder, GroupView } from '../../../../protocol/schemas/queues.js';
import { scanNodes } from '../../../../scheduler/explain/pending-reason.js';
import { formatConcurrency, formatRate } from '../../../leadership/queues/bottleneck.js';
import { requireQueueInScope } from '../../../shared/roles.js';
import { type ApiHandlers, implement } from '../../api.js';
import type { HandlersOptions } from '../options.js';
import { proposeOrThrow } from '../propose.js';
import { identifyCall } from '../repeated-calls.js';
import { createListSource } from '../tasks/list.js';

const DEFAULT_LIMIT = 20;
const MAX_LISTED_TASKS = 5;
/**
 * Tasks that need the same from a node form a scheduling class. Checking a class costs a scan of
 * the nodes, so a group with more classes than this is not checked.
 */
const MAX_CHECKED_CLASSES = 8;
/** A ranking looks at about this many due tasks in total, but at least two for each group. */
const MAX_RANKED_TASKS = 200_000;
/** A ranking pauses for other work after this many groups and tasks, or about a millisecond. */
const WORK_PER_SLICE = 5000;

/** The figure by which groups are ranked, followed by two figures that break ties. */
type Rank = readonly [number, number, number];
const compareRanks = (a: Rank, b: Rank): number => a[0] - b[0] || a[1] - b[1] || a[2] - b[2];

const toRank = (
  order: GroupOrder,
  waitMs: number,
  backlog: number,
  runningOrRetrying: number,
): Rank =>
  order === 'wait' ? [waitMs, backlog, runningOrRetrying] : [backlog, waitMs, runningOrRetrying];

export function groupHandlers({ replica, clock }: HandlersOptions) {
  const { yieldLoop } = createListSource(replica, clock);

  /** The names of the first `limit` groups. PERF: O(groups) in slices, and O(limit) in memory. */
  async function rankGroups(
    queue: QueueEntry,
    order: GroupOrder,
    limit: number,
  ): Promise<string[]> {
    const { state } = replica;
    const nowMs = replica.clusterMs();
    // The heap's first item has the lowest rank, and is dropped when a better group is found.
    const best = new Heap<{ name: string; rank: Rank }>((a, b) => compareRanks(a.rank, b.rank) < 0);
    const keepIfAmongBest = (name: string, rank: Rank): void => {
      if (best.items.length < limit || compareRanks(rank, best.first?.rank as Rank) > 0)
        best.push({ name, rank });
      if (best.items.length > limit) best.remove();
    };

    // Groups can be added between slices. New groups come last, and must not prolong the search.
    let groupsLeft = queue.groups.size;
    const maxTasksPerGroup = Math.min(
      MAX_SEARCHED_TASKS,
      Math.max(2, Math.floor(MAX_RANKED_TASKS / groupsLeft)),
    );
    let work = 0;

    for (const group of queue.groups.values()) {
      const { name, due, active } = group;
      const runningOrRetrying = active + (queue.retryingByGroup.get(name) ?? 0);
      const waitMs = findLongestWait(state, group, nowMs, maxTasksPerGroup);
      keepIfAmongBest(name, toRank(order, waitMs, due, runningOrRetrying));

      groupsLeft--;
      if (groupsLeft === 0) break;

      work += 1 + Math.min(due, maxTasksPerGroup);
      if (work < WORK_PER_SLICE) continue;
      work = 0;
      await yieldLoop();
    }

    // A group that was removed and created again between two slices may have been ranked twice.
    return [...new Set(best.items.map(({ name }) => name))];
  }

  const change =
    (type: 'pauseGroup' | 'resumeGroup'): ApiHandlers['pauseGroup'] =>
    async ({ params: { id: queue }, body: { group } }, context) => {
      const call = identifyCall(context, `${type} ${queue}`);
      await proposeOrThrow(replica, { type, queue, group, ...(call && { call }) }, context.caller);

      const { state } = replica;
      const [view] = describeGroups(
        state,
        state.queues.byName.get(queue),
        [group],
        replica.clusterMs(),
      );
      return must(view, 'each name gets a view');
    };

  return implement({
    pauseGroup: change('pauseGroup'),
    resumeGroup: change('resumeGroup'),

    listGroups: async ({ params: { id }, query }, { caller }) => {
      requireQueueInScope(caller, id);
      await replica.read();

      const { group, order = 'wait', limit = DEFAULT_LIMIT } = query;
      const queueToRank = replica.state.queues.byName.get(id);
      let names: string[] = [];
      if (group !== undefined) names = [group];
      else if (queueToRank !== undefined) names = await rankGroups(queueToRank, order, limit);

      // Look the queue up again, because the state may have changed during the ranking.
      const { state } = replica;
      const queue = state.queues.byName.get(id);
      const rankOf = ({ oldestDueAgeMs, backlog, running, retrying }: GroupView): Rank =>
        toRank(order, oldestDueAgeMs, backlog, running + retrying);
      const groups = describeGroups(state, queue, names, replica.clusterMs()).sort(
        (a, b) => compareRanks(rankOf(b), rankOf(a)) || (a.name < b.name ? -1 : 1),
      );
      return { groups, total: queue?.groups.size ?? 0 };
    },
  });
}

function describeGroups(
  state: ClusterState,
  queue: QueueEntry | undefined,
  names: readonly string[],
  nowMs: ClusterTime,
): GroupView[] {
  const active = collectActiveTasks(
    state,
    names.flatMap((name) => queue?.groups.get(name) ?? []),
  );

  return names.map((name) => {
    const group = queue?.groups.get(name);
    let unfinished = 0;
    for (const { tasks } of group?.lanes.values() ?? []) unfinished += tasks;
    const running = group?.active ?? 0;

    return {
      name,
      ...(group?.pausedAt != null && { pausedAt: toWallTime(state.clockSegments, group.pausedAt) }),
      running,
      pending: unfinished - running,
      backlog: group?.due ?? 0,
      retrying: queue?.retryingByGroup.get(name) ?? 0,
      oldestDueAgeMs: group === undefined ? 0 : findLongestWait(state, group, nowMs),
      bottleneck: queue === undefined ? null : findGroupBottleneck(state, queue, name, nowMs),
      runningTasks: (active.get(group) ?? [])
        .map((task) => ({
          id: task.id,
          since: toWallTime(state.clockSegments, getAssignedAt(task)),
        }))
        .sort((a, b) => a.since - b.since)
        .slice(0, MAX_LISTED_TASKS),
    };
  });
}

const getAssignedAt = ({ status }: Task): ClusterTime => status.attempts.at(-1)?.assignedAt ?? 0;

/**
 * Finds what holds up a group. The group's own limits are reported first, because the view of the
 * queue already shows the other causes.
 */
function findGroupBottleneck(
  state: ClusterState,
  queue: QueueEntry,
  name: string,
  nowMs: ClusterTime,
): GroupView['bottleneck'] {
  const group = queue.groups.get(name);
  if (group?.pausedAt != null) return { code: 'paused', detail: 'paused' };

  const halt = queue.halts.get(name)?.first?.halt;
  if (halt !== undefined)
    return { code: 'halted', detail: 'halted at a failed task', taskId: halt.taskId };

  if (group === undefined || group.due === 0) return null;
  const own = describeOwnLimit(group, nowMs);
  if (own !== null) return own;

  const blocker = findQueueBlocker(state, queue, nowMs);
  if (blocker === null) {
    return lacksNode(state, group)
      ? { code: 'noSuchNode', detail: 'no node can run its tasks' }
      : { code: 'turn', detail: 'waiting for its turn on a node' };
  }
  if (blocker.reason === 'paused') return { code: 'queue', detail: 'the queue is paused' };
  if (blocker.limit === 'postponed') return { code: 'queue', detail: 'the queue is postponed' };
  const limit = blocker.limit === 'concurrency' ? 'concurrency' : 'rate';
  return { code: 'queue', detail: `the ${limit} limit of the queue` };
}

/** Whether no node could ever run any of the group's due tasks. */
const lacksNode = (state: ClusterState, { lanes }: GroupEntry): boolean =>
  lanes.size <= MAX_CHECKED_CLASSES &&
  [...lanes].every(
    ([schedulingClass, { due }]) => due.items.length === 0 || !scanNodes(state, schedulingClass),
  );

function describeOwnLimit(group: GroupEntry, nowMs: ClusterTime): GroupView['bottleneck'] {
  const { queue, name, first, active, heldUntil } = group;
  const limit = findGroupLimit(group, nowMs);
  if (limit === 'groupPostponed')
    return {
      code: 'postponed',
      detail: `postponed by a handler for another ${formatDuration(heldUntil - nowMs)}`,
    };

  // `first` is the group's oldest unfinished task. It is `grouped` while it is due in its lane.
  const waitsForFirstTask = first !== null && (active > 0 || first.queued !== 'grouped');
  if (queue.settings.ordered && waitsForFirstTask)
    return {
      code: 'ordered',
      detail: 'order: an earlier task must finish first',
      taskId: first.id,
    };

  if (limit === null) return null;
  const { concurrency, rateLimit } = getGroupLimits(queue.settings, name);
  return concurrency !== null && active >= concurrency
    ? { code: 'concurrency', detail: `concurrency limit: ${formatConcurrency(concurrency)}` }
    : { code: 'rateLimit', detail: `rate limit: ${formatRate(rateLimit)}` };
}

/**
 * Lists the groups of a queue, with what is holding each group back, and pauses single groups. A
 * group is the tasks that were submitted with the same `group`, such as those of one tenant. A queue
 * can have very many groups, so they are ranked first, and only the top groups are described in
 * full.
 *
 * A pending task is due once nothing but limits and capacity keep it waiting. The due tasks are the
 * group's backlog. A group keeps its tasks in lanes, one for each scheduling class.
 */

import { findGroupAllowance } from '../../../../cluster/queries/queues/allowance.ts';
import {
  collectActiveTasks,
  MAX_SEARCHED_TASKS,
  sumGroupFigures,
} from '../../../../cluster/queries/queues/groups.ts';
import {
  type CauseContext,
  findClassCause,
  type WaitCause,
} from '../../../../cluster/queries/queues/wait-causes.ts';
import type { GroupEntry, QueueEntry } from '../../../../cluster/state/entries.ts';
import { findGroupLimit } from '../../../../cluster/state/queues/groups.ts';
import { listLinkedGroups } from '../../../../cluster/state/queues/shared-limits.ts';
import { Heap } from '../../../../cluster/state/util/heap.ts';
import { inScope, type Scope, scopeOf } from '../../../../model/access/scope.ts';
import { toWallTime } from '../../../../model/dates.ts';
import { getGroupLimits } from '../../../../model/queue.ts';
import { handlerOf, type Task } from '../../../../model/task.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import { must } from '../../../../model/util/invariant.ts';
import type { GroupOrder, GroupView } from '../../../../protocol/schemas/queues.ts';
import { createCauseContext } from '../../../../scheduler/explain/pending-reason.ts';
import {
  formatConcurrency,
  formatHandlerLimit,
  formatPostponement,
  formatRate,
} from '../../../leadership/queues/bottleneck.ts';
import type { Replica } from '../../../replica/replica.ts';
import { requireQueueInScope } from '../../../shared/roles.ts';
import { listSharers } from '../../../summaries/shared-limits.ts';
import { type ApiHandlers, implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeOrThrow } from '../propose.ts';
import { identifyCall } from '../repeated-calls.ts';
import { createListSource } from '../tasks/list.ts';

const DEFAULT_LIMIT = 20;
const MAX_LISTED_TASKS = 5;
/**
 * Tasks that need the same from a node form a scheduling class. Checking a class costs a scan of
 * the nodes, so only this many classes of a group are checked.
 */
const MAX_CHECKED_CLASSES = 8;
/** A ranking looks at about this many due tasks in total, but at least two for each group. */
const MAX_RANKED_TASKS = 200_000;
/** A ranking pauses for other work after this many groups and tasks, or about a millisecond. */
const WORK_PER_SLICE = 5000;

const TURN = { code: 'turn', detail: 'waiting for its turn on a node' } as const;

/** The figure by which groups are ranked, followed by two figures that break ties. */
type Rank = readonly [number, number, number];
const compareRanks = (a: Rank, b: Rank): number => a[0] - b[0] || a[1] - b[1] || a[2] - b[2];

const toRank = (
  order: GroupOrder,
  { oldestDueAgeMs: waitMs, backlog, running, retrying }: ReturnType<typeof sumGroupFigures>,
): Rank =>
  order === 'wait' ? [waitMs, backlog, running + retrying] : [backlog, waitMs, running + retrying];

export function groupHandlers({ replica, clock }: HandlersOptions) {
  const { yieldLoop } = createListSource(replica, clock);

  /** The names of the first `limit` groups. PERF: O(groups) in slices, and O(limit) in memory. */
  async function rankGroups(
    queue: QueueEntry,
    order: GroupOrder,
    limit: number,
    scope: Scope,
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
    // A shared queue also has entries for the tenants of other teams, whose names must stay hidden.
    const seesAllSharers = listSharers(queue, scope).length === (queue.sharing?.sharers.size ?? 0);

    for (const group of queue.groups.values()) {
      const figures = sumGroupFigures(state, group, scope, nowMs, maxTasksPerGroup);
      const isVisible =
        seesAllSharers || figures.running + figures.pending > 0 || group.pausedAt !== null;
      if (isVisible) keepIfAmongBest(group.name, toRank(order, figures));

      groupsLeft--;
      if (groupsLeft === 0) break;

      work += 1 + Math.min(figures.backlog, maxTasksPerGroup);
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

      const entry = replica.state.queues.byName.get(queue);
      const [view] = describeGroups(replica, entry, [group], scopeOf(context.caller));
      return must(view, 'each name gets a view');
    };

  return implement({
    pauseGroup: change('pauseGroup'),
    resumeGroup: change('resumeGroup'),

    listGroups: async ({ params: { id }, query }, { caller }) => {
      requireQueueInScope(caller, id);
      await replica.read();

      const { group, order = 'wait', limit = DEFAULT_LIMIT } = query;
      const scope = scopeOf(caller);
      const queueToRank = replica.state.queues.byName.get(id);
      let names: string[] = [];
      if (group !== undefined) names = [group];
      else if (queueToRank !== undefined)
        names = await rankGroups(queueToRank, order, limit, scope);

      // Look the queue up again, because the state may have changed during the ranking.
      const { state } = replica;
      const queue = state.queues.byName.get(id);
      const groups = describeGroups(replica, queue, names, scope).sort(
        (a, b) => compareRanks(toRank(order, b), toRank(order, a)) || (a.name < b.name ? -1 : 1),
      );
      return { groups, total: queue?.groups.size ?? 0 };
    },
  });
}

function describeGroups(
  replica: Replica,
  queue: QueueEntry | undefined,
  names: readonly string[],
  scope: Scope,
): GroupView[] {
  const { state, leadership } = replica;
  const nowMs = replica.clusterMs();
  const context = createCauseContext(state, leadership?.placement.scheduler ?? null, nowMs);
  const listLinked = (name: string): GroupEntry[] => {
    const group = queue?.groups.get(name);
    const linked = group === undefined ? [] : listLinkedGroups(group);
    return linked.filter((each) => inScope(scope, each.queue.name));
  };
  const active = collectActiveTasks(state, names.flatMap(listLinked));

  return names.map((name) => {
    const group = queue?.groups.get(name);
    return {
      name,
      ...(group?.pausedAt != null && { pausedAt: toWallTime(state.clockSegments, group.pausedAt) }),
      ...sumGroupFigures(state, group, scope, nowMs),
      bottleneck: queue === undefined ? null : findGroupBottleneck(context, queue, name, scope),
      runningTasks: listLinked(name)
        .flatMap((each) => active.get(each) ?? [])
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
  context: CauseContext,
  queue: QueueEntry,
  name: string,
  scope: Scope,
): GroupView['bottleneck'] {
  const group = queue.groups.get(name);
  if (group?.pausedAt != null) return { code: 'paused', detail: 'paused' };

  const { limiter } = queue;
  if (context.state.queues.sharesGroups && limiter?.groups.get(name)?.pausedAt != null)
    return { code: 'paused', detail: `paused in queue ${limiter.name}`, limitedBy: limiter.name };

  const halt = queue.halts.get(name)?.first?.halt;
  if (halt !== undefined)
    return { code: 'halted', detail: 'halted at a failed task', taskId: halt.taskId };

  if (group === undefined) return null;
  if (group.due > 0)
    return describeClosedGroup(group, context.nowMs) ?? describeOpenGroup(context, group);

  // A shared queue usually has no tasks of its own, so the largest backlog of a sharer stands in.
  const [largest] = (group.sharing?.sharers ?? [])
    .filter((sharer) => sharer.due > 0 && inScope(scope, sharer.queue.name))
    .sort((a, b) => b.due - a.due);
  const ofSharer = largest && findGroupBottleneck(context, largest.queue, name, scope);
  if (!ofSharer) return null;
  if (ofSharer.limitedBy !== undefined) return describeGroupLimit(group, context.nowMs);

  const detail = `in queue ${largest.queue.name}: ${ofSharer.detail}`;
  const isLimit = ofSharer.code === 'concurrency' || ofSharer.code === 'rateLimit';
  return { ...ofSharer, detail, ...(isLimit && { limitedBy: largest.queue.name }) };
}

function describeClosedGroup(group: GroupEntry, nowMs: ClusterTime): GroupView['bottleneck'] {
  const { queue, first, active, heldUntil } = group;
  const limit = findGroupLimit(group, nowMs);
  if (limit === 'groupPostponed')
    return { code: 'postponed', detail: formatPostponement(heldUntil, nowMs) };

  // `first` is the group's oldest unfinished task. It is `grouped` while it is due in its lane.
  const waitsForFirstTask = first !== null && (active > 0 || first.queued !== 'grouped');
  if (queue.settings.ordered && waitsForFirstTask)
    return {
      code: 'ordered',
      detail: 'order: an earlier task must finish first',
      taskId: first.id,
    };
  return limit === null ? null : describeGroupLimit(group, nowMs);
}

function describeGroupLimit(group: GroupEntry, nowMs: ClusterTime): GroupView['bottleneck'] {
  const { limit: code, owner } = findGroupAllowance(group, nowMs);
  const { name, settings } = owner.queue;
  const { concurrency, rateLimit } = getGroupLimits(settings, group.name);
  const [kind, value] =
    code === 'concurrency'
      ? ['concurrency', formatConcurrency(concurrency)]
      : ['rate', formatRate(rateLimit)];

  if (owner === group) return { code, detail: `${kind} limit: ${value}` };
  return { code, detail: `shared ${kind} limit of ${name}: ${value}`, limitedBy: name };
}

/** The cause of the group's largest lane that any node can run. */
function describeOpenGroup(context: CauseContext, group: GroupEntry): GroupView['bottleneck'] {
  const lanes = [...group.lanes.values()]
    .filter(({ heapIndex, due }) => heapIndex >= 0 || (!group.queue.settings.ordered && due.first))
    .sort((a, b) => b.due.items.length - a.due.items.length);

  for (const { schedulingClass } of lanes.slice(0, MAX_CHECKED_CLASSES)) {
    const cause = findClassCause(context, schedulingClass, group);
    if (cause.reason === 'noSuchNode') continue;
    if (cause.queue !== null)
      return { code: 'queue', detail: describeQueueCause(group.queue, cause) };
    if (cause.limit === 'handlerConcurrency')
      return { code: cause.limit, detail: formatHandlerLimit(handlerOf(schedulingClass.run)) };
    return cause.reason === 'limit' ? describeGroupLimit(group, context.nowMs) : TURN;
  }

  const areAllChecked = lanes.length > 0 && lanes.length <= MAX_CHECKED_CLASSES;
  return areAllChecked ? { code: 'noSuchNode', detail: 'no node can run its tasks' } : TURN;
}

function describeQueueCause(own: QueueEntry, { reason, limit, queue }: WaitCause): string {
  const owner = queue === own ? 'the queue' : `queue ${queue?.name}`;
  if (reason === 'paused') return `${owner} is paused`;
  if (limit === 'postponed') return `${owner} is postponed`;
  return `the ${limit === 'concurrency' ? 'concurrency' : 'rate'} limit of ${owner}`;
}

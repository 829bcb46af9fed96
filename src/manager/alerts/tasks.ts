/**
 * The alerts about tasks that cannot run or have failed. A scheduling class stands for all waiting
 * tasks that need the same kind of node, and its `placeable` is the number of those that are due.
 */
import { canEverRun, findKeptVolume } from '../../cluster/queries/volumes.ts';
import type { SchedulingClass } from '../../cluster/state/entries.ts';
import { isSuitable } from '../../cluster/state/nodes/placement.ts';
import { isQueuePaused } from '../../cluster/state/queues/shared-limits.ts';
import { firstWaiting } from '../../cluster/state/queues/start-order.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { inScope, type Scope } from '../../model/access/scope.ts';
import { type Alert, createAlert, type DetailedAlert } from '../../model/alert.ts';
import { adviseOnNode, isDrainedByUser } from '../../model/nodes/drain-advice.ts';
import type { Task } from '../../model/task.ts';
import { isJob } from '../../model/tasks/kind.ts';
import type { ClusterTime } from '../../model/time.ts';
import { must } from '../../model/util/invariant.ts';
import type { Throughput } from '../../protocol/schemas/overview.ts';
import { explain } from '../../scheduler/explain/explain.ts';
import { ServiceRoom } from './service-capacity.ts';
import type { AlertQuery } from './sources.ts';

/** PERF: each kind of task is compared with every node, so a large cluster looks at fewer kinds. */
const MAX_COMPARISONS = 100_000;
const MIN_CLASSES = 100;
/** PERF: an explanation looks at every node again. */
const MAX_EXPLAINED_CLASSES = 5;
const MAX_NAMED_CLASSES = 3;
const KINDS = { exec: 'programs', container: 'containers', workflow: 'workflows' } as const;

/**
 * The jobs that would not fit on any node even if that node were empty, and the jobs that need a
 * volume or room which services hold. The most numerous kinds of job come first.
 */
export function computeUnschedulableAlerts(query: AlertQuery): DetailedAlert[] {
  const { state, scope, nowMs, maxNamed = MAX_NAMED_CLASSES } = query;
  const stuck = listUnschedulable(state, scope, nowMs);
  const alerts = stuck
    .slice(0, maxNamed)
    .map((waiting, index) => describeUnschedulable(state, waiting, index < MAX_EXPLAINED_CLASSES));

  const more = stuck.length - alerts.length;
  if (more === 0) return alerts;
  const kinds = more === 1 ? 'kind' : 'kinds';
  const text = `Tasks of ${more.toLocaleString('en')} more ${kinds} cannot run on any node.`;
  const about = 'tasks?state=pending&pendingReason=noSuchNode';
  return [...alerts, createAlert('taskUnschedulable', null, text, about)];
}

/** The classes with jobs that only need a node, because they are neither delayed nor paused. */
const listDueClasses = (state: ClusterState, scope: Scope): SchedulingClass[] =>
  [...state.queues.active]
    .filter(({ options, queue }) => isJob(options) && inScope(scope, queue))
    .filter((each) => !isQueuePaused(state, each.queue) && firstWaiting(each) !== null);

/** The classes that no node can run, largest first. Tasks that may not start yet need no node. */
function listUnschedulable(
  state: ClusterState,
  scope: Scope,
  nowMs: ClusterTime,
): SchedulingClass[] {
  const nodes = [...state.nodes.values()];
  const services = new ServiceRoom(state, nowMs);
  const fitsAnyNode = (schedulingClass: SchedulingClass) =>
    nodes.some(
      (node) =>
        canEverRun(state, node, schedulingClass) && !services.crowdsOut(schedulingClass, node),
    );

  const waiting = listDueClasses(state, scope);
  const maxClasses = Math.max(MIN_CLASSES, MAX_COMPARISONS / nodes.length);
  const largest = waiting.sort((a, b) => b.placeable - a.placeable).slice(0, maxClasses);
  return largest.filter(
    (schedulingClass) => findKeptVolume(state, schedulingClass) || !fitsAnyNode(schedulingClass),
  );
}

function describeUnschedulable(
  state: ClusterState,
  schedulingClass: SchedulingClass,
  isExplained: boolean,
): DetailedAlert {
  const first = must(firstWaiting(schedulingClass), 'an unschedulable class has a waiting task');
  const { placeable, run, queue } = schedulingClass;
  const kind = run.type === 'handler' ? run.name : KINDS[run.type];
  const tasks =
    placeable === 1 ? `Task ${first.id}` : `${placeable.toLocaleString('en')} tasks of ${kind}`;
  const advice = isExplained ? advise(state, schedulingClass, first) : undefined;
  const text = `${tasks} cannot run on any node. ${advice ?? ''}`;
  const alert = createAlert(
    'taskUnschedulable',
    first.id,
    text,
    `tasks/${encodeURIComponent(first.id)}`,
  );

  // If a lost node could have run the tasks, notifications are told that this node is the cause.
  const [lastLost] = [...state.nodes.values()]
    .filter((node) => node.state === 'lost' && isSuitable(node, schedulingClass))
    .sort((a, b) => b.updatedAt - a.updatedAt);
  return { ...alert, facts: { queue, ...(lastLost && { lostNode: lastLost.id }) } };
}

function advise(state: ClusterState, waiting: SchedulingClass, first: Task): string | undefined {
  const fitsEmptyNode = [...state.nodes.values()].some((node) => canEverRun(state, node, waiting));
  // An explanation would suggest waiting for the busy nodes.
  if (fitsEmptyNode && findKeptVolume(state, waiting) === undefined)
    return 'Services leave too little room on every suitable node. Add a node, or let the services or the tasks request less.';
  return explain(state, first).unblock[0];
}

/** For a cluster in which no node is ready. */
export function computeNoNodeAlerts(state: ClusterState, scope: Scope): Alert[] {
  const due = listDueClasses(state, scope);
  const pending = due.reduce((sum, { placeable }) => sum + placeable, 0);
  if (pending === 0) return [];

  const drained = [...state.nodes.values()].find(
    (node) =>
      isDrainedByUser(node) &&
      due.slice(0, MIN_CLASSES).some((waiting) => isSuitable(node, waiting)),
  );
  const advice = drained === undefined ? 'start a worker' : adviseOnNode(drained);
  const tasks = pending === 1 ? 'A task is' : `${pending} tasks are`;
  return [createAlert('noNodeReady', null, `${tasks} pending, and no node is ready: ${advice}.`)];
}

export function computeFailureAlerts(lastHour: Throughput): Alert[] {
  const failed = lastHour.failed.reduce((sum, count) => sum + count, 0);
  if (failed === 0) return [];
  // The counts before `completeSince` may be too low, for example if this manager was not running.
  const orMore = lastHour.completeSince > lastHour.startAt ? ' or more' : '';
  const tasks = failed === 1 ? 'A task' : `${failed} tasks`;
  const text = `${tasks}${orMore} failed in the last hour.`;
  return [createAlert('tasksFailed', null, text, 'failures?since=1h')];
}

/**
 * The alerts about queues. A queue is late if a due task has to wait for 30 seconds. A group
 * consists of the tasks of a queue that share a group name, such as a customer. In an ordered
 * queue, each group runs its tasks one after another, and a failed task can halt its group.
 */
import { inScope, type Scope } from '../../model/access/scope.ts';
import { type Alert, type AlertCode, createAlert, type DetailedAlert } from '../../model/alert.ts';
import { hasGroupLimits, isFull } from '../../model/queue.ts';
import { pluralize } from '../../model/text/counts.ts';
import { formatDuration } from '../../model/text/durations.ts';
import { shell } from '../../model/text/shell.ts';
import { hasRule } from '../../model/versions.ts';
import type { QueueSummary } from '../../protocol/schemas/overview.ts';
import type { Bottleneck, QueueView, StarvedBy } from '../../protocol/schemas/queues.ts';
import { formatStarvation } from '../../protocol/text/queues.ts';
import { formatHalts, formatPausedGroups } from '../leadership/queues/bottleneck.ts';
import { findStarvation } from '../leadership/queues/starvation.ts';
import type { Replica } from '../replica/replica.ts';
import { listPauses } from '../summaries/pauses.ts';
import { listSharers } from '../summaries/shared-limits.ts';
import type { AlertQuery } from './sources.ts';

const MAX_NAMED_QUEUES = 3;
/** PERF: the search for the queue that holds the slots visits all running tasks. */
const MAX_EXPLAINED_QUEUES = 10;
const GROUP_CODES: ReadonlySet<Bottleneck['code'] | undefined> = new Set([
  'perGroup',
  'groupLimits',
  'groupPostponed',
  'ordered',
]);

export const createQueueAlert = (
  code: AlertCode,
  text: string,
  queue: string | null = null,
): Alert =>
  createAlert(code, queue, text, queue === null ? 'queues' : `queues/${encodeURIComponent(queue)}`);

/** The queues in which nearly all attempts fail. A few are named, and the rest counted. */
export function computeFailingQueueAlerts(replica: Replica, query: AlertQuery): DetailedAlert[] {
  const { state, scope, maxNamed = MAX_NAMED_QUEUES } = query;
  const nowMs = replica.clusterMs();
  const failing = replica.recorder
    .listFailing(state, nowMs)
    .filter(({ name }) => inScope(scope, name));
  const alerts = failing.slice(0, maxNamed).map(({ name, since }): DetailedAlert => {
    const retrying = state.queues.byName.get(name)?.retrying.size ?? 0;
    const waiting =
      retrying === 0
        ? ''
        : `, and ${pluralize(retrying, 'task is', 'tasks are')} waiting for a retry`;
    const text = `Nearly all attempts in queue ${name} are failing. The failures began ${formatDuration(nowMs - since)} ago${waiting}. See the errors with: ${shell`quorate failures --queue ${name}`}`;
    const about = `failures?queue=${encodeURIComponent(name)}`;
    return { ...createAlert('queueFailing', name, text, about), facts: { isDown: true } };
  });

  const more = failing.length - alerts.length;
  if (more > 0) {
    const text = `Nearly all attempts are failing in ${pluralize(more, 'more queue', 'more queues')}.`;
    alerts.push(createAlert('queueFailing', null, text, 'failures'));
  }
  return alerts;
}

/** The queues with tasks whose undoing is outstanding. A few are named, and the rest counted. */
export function computeUndoAlerts(query: AlertQuery): Alert[] {
  const { state, scope, maxNamed = MAX_NAMED_QUEUES } = query;
  const queues = [...state.finished.outstandingUndos].filter(([name]) => inScope(scope, name));
  queues.sort(([a], [b]) => (a < b ? -1 : 1));
  const alerts = queues.slice(0, maxNamed).map(([name, tasks]) => {
    const text = `In queue ${name}, ${pluralize(tasks, 'task has', 'tasks have')} ended without being undone, so a refund may be owed. Find out why with: ${shell`quorate tasks --undo outstanding --queue ${name}`}`;
    const about = `tasks?undo=outstanding&queue=${encodeURIComponent(name)}`;
    return createAlert('undoOutstanding', name, text, about);
  });

  const more = queues.length - alerts.length;
  if (more > 0) {
    const text = `Tasks have ended without being undone in ${pluralize(more, 'more queue', 'more queues')}.`;
    alerts.push(createAlert('undoOutstanding', null, text, 'tasks?undo=outstanding'));
  }
  return alerts;
}

/**
 * The queues that are late, halted, full or paused. A few of each are named, and the rest counted.
 */
export function computeQueueAlerts(
  replica: Replica,
  summary: QueueSummary,
  query: AlertQuery,
): Alert[] {
  const { scope, maxNamed = MAX_NAMED_QUEUES } = query;
  const { listed } = summary;
  const late = listLateAlerts(replica, summary, scope, maxNamed);
  const full = listed.filter(isFull).slice(0, maxNamed).map(describeFull);
  const halted = listed.flatMap(describeHalts);

  const pauses = listPauses(replica.state, scope);
  const pausedQueues = pauses.flatMap(({ queue }) => queue ?? []);
  const paused = describePaused(pausedQueues, listed, maxNamed);
  const pausedGroups = describePausedGroups(replica, scope, maxNamed);
  const upcoming = describeUpcomingSharing(replica, scope);
  const alerts = [...late, ...full, ...halted, ...paused, ...pausedGroups, ...upcoming];

  const isClusterPaused = pauses.some(({ queue }) => queue === null);
  if (!isClusterPaused) return alerts;
  const text = 'The whole cluster is paused: no task will start until you run quorate resume.';
  return [createQueueAlert('clusterPaused', text), ...alerts];
}

function listLateAlerts(
  replica: Replica,
  { listed, late: lateCount }: QueueSummary,
  scope: Scope,
  maxNamed: number,
): Alert[] {
  // `listed` is sorted by urgency, so the late queues come first.
  const named = listed.slice(0, Math.min(lateCount, maxNamed));
  const alerts = named.map((queue, index) => {
    const isExplained = index < MAX_EXPLAINED_QUEUES;
    return describeLate(queue, isExplained ? findStarvation(replica.state, queue, scope) : null);
  });
  if (lateCount > maxNamed) {
    const text = `${pluralize(lateCount - maxNamed, 'more queue is', 'more queues are')} late.`;
    alerts.push(createQueueAlert('queueLate', text));
  }
  return alerts;
}

function describeFull({ name, counts }: QueueView): Alert {
  const tasks = pluralize(counts.pending, 'pending task', 'pending tasks');
  const text = `Queue ${name} is full with ${tasks}, so new tasks are rejected.`;
  return createQueueAlert('queueFull', text, name);
}

function describeHalts({ name, halted }: QueueView): Alert[] {
  if (halted === undefined) return [];
  const text = `In queue ${name}, ${formatHalts(halted)}. Retry the failed task, or continue without it: quorate queues resume QUEUE --after TASK.`;
  return [createQueueAlert('groupHalted', text, name)];
}

function describePaused(
  paused: readonly string[],
  listed: readonly QueueView[],
  maxNamed: number,
): Alert[] {
  const alerts: Alert[] = [];
  for (const name of paused.slice(0, maxNamed)) {
    const { backlog = 0 } = listed.find((queue) => queue.name === name) ?? {};
    const waiting =
      backlog === 0 ? '' : `, and ${pluralize(backlog, 'task is waiting', 'tasks are waiting')}`;
    alerts.push(createQueueAlert('queuePaused', `Queue ${name} is paused${waiting}.`, name));
  }
  const more = paused.length - maxNamed;
  if (more > 0) {
    const text = `${pluralize(more, 'more queue is', 'more queues are')} paused.`;
    alerts.push(createQueueAlert('queuePaused', text));
  }

  return alerts;
}

/** Names every shared limit whose sharers will behave differently once the upgrade is finished. */
function describeUpcomingSharing({ state }: Replica, scope: Scope): Alert[] {
  if (hasRule(state, 'sharedGroups')) return [];

  const names = [...state.queues.byName.values()]
    .filter(
      ({ sharing, settings, pausedGroups }) =>
        sharing !== null && (hasGroupLimits(settings) || pausedGroups.size > 0),
    )
    // A team must also hear of a shared queue that it cannot see, if its own queues name that queue.
    .filter((queue) => inScope(scope, queue.name) || listSharers(queue, scope).length > 0)
    .map(({ name }) => name);
  if (names.length === 0) return [];

  const text = `Once the upgrade is finished, the limits and pauses of groups in these shared queues also apply to the queues that name them in limitedBy: ${names.sort().join(', ')}. Remove those that you do not want.`;
  return [createQueueAlert('sharedGroupsUpcoming', text)];
}

/** A paused queue has an alert of its own, so its paused groups are left out. */
function describePausedGroups({ state }: Replica, scope: Scope, maxNamed: number): Alert[] {
  const queues = [...state.queues.byName.values()].filter(
    ({ name, pausedGroups }) =>
      pausedGroups.size > 0 && !state.paused.has(name) && inScope(scope, name),
  );
  return queues.slice(0, maxNamed).map((queue) => {
    const { name, due } = queue;
    const waiting =
      due.paused === 0
        ? ''
        : `, and ${pluralize(due.paused, 'task is waiting', 'tasks are waiting')}`;
    const text = `In queue ${name}, ${formatPausedGroups(queue)}${waiting}.`;
    return createQueueAlert('queuePaused', text, name);
  });
}

function describeLate(queue: QueueView, starvedBy: StarvedBy | null): Alert {
  const { name, backlog, pendingReasons, oldestDueAgeMs, bottleneck } = queue;
  const cause = bottleneck == null ? '' : ` (${bottleneck.detail})`;
  const tasks = pluralize(
    backlog - pendingReasons.paused,
    'task has been waiting',
    'tasks are waiting, the oldest',
  );
  const groups = GROUP_CODES.has(bottleneck?.code)
    ? shell` See the groups that are held back, and their blocking tasks, with: quorate queues ${name} --groups`
    : '';
  const starvation = starvedBy === null ? '' : ` ${formatStarvation(starvedBy)}`;
  return createQueueAlert(
    'queueLate',
    `Queue ${name} is late${cause}: ${tasks} for ${formatDuration(oldestDueAgeMs)}.${groups}${starvation}`,
    name,
  );
}

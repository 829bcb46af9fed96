import type { ClusterState } from '../../cluster/state/state.ts';
import { canSee, inScope, type Scope } from '../../model/access/scope.ts';
import { createAlert, type DetailedAlert } from '../../model/alert.ts';
import type { Task } from '../../model/task.ts';
import { isStuck } from '../../model/tasks/attempts.ts';
import { formatDuration } from '../../model/text/durations.ts';
import { shell } from '../../model/text/shell.ts';
import type { ClusterTime } from '../../model/time.ts';
import { type Stall, usesRoom } from '../leadership/queues/stalls.ts';
import type { Replica } from '../replica/replica.ts';
import { createQueueAlert } from './queues.ts';
import type { AlertQuery } from './sources.ts';

const MAX_NAMED = 3;
/** The facts of an alert are stored with each channel, so they must stay small. */
const MAX_STORED_QUEUES = 10;
/** The leader does not know a worker's `maxBlock`, so it waits far longer than the default. */
const MAX_BLOCK_MS = 30 * 60_000;
/** A worker that may end its own process gets this much time to do so. */
const BLOCK_MARGIN_MS = 5000;

/** The queues whose tasks wait for attempts that hang. Only the leader knows these queues. */
export function computeStallAlerts(replica: Replica, query: AlertQuery): DetailedAlert[] {
  const { state, scope, maxNamed = MAX_NAMED } = query;
  const { leadership } = replica;
  if (leadership === null) return [];

  const nowMs = replica.clusterMs();
  const stalls = leadership.stalls.list(state, nowMs).filter(({ queue }) => inScope(scope, queue));
  const alerts = stalls.slice(0, maxNamed).map((stall): DetailedAlert => {
    const text = describeStall(state, stall, scope, nowMs);
    const alert = createQueueAlert('queueStalled', text, stall.queue);
    const blockingQueues = stall.blockingQueues.slice(0, MAX_STORED_QUEUES);
    return { ...alert, facts: { isDown: true, blockingQueues } };
  });
  if (alerts.length === stalls.length) return alerts;

  const text = `There are ${stalls.length} stalled queues in all.`;
  return [...alerts, createQueueAlert('queueStalled', text)];
}

function describeStall(
  state: ClusterState,
  { queue, oldest }: Stall,
  scope: Scope,
  nowMs: ClusterTime,
): string {
  const backlog = state.queues.byName.get(queue)?.due.size ?? 0;
  const summary = `Queue ${queue} is stalled with a backlog of ${backlog.toLocaleString('en')}: its tasks are waiting for running tasks that show no progress.`;
  if (!canSee(scope, oldest))
    return `${summary} Your token cannot see the oldest of those tasks, so ask an operator of the cluster.`;

  const { attempts, nodeId } = oldest.status;
  const ranMs = nowMs - (attempts.at(-1)?.assignedAt ?? nowMs);
  const culprit = `The oldest is task ${oldest.id}, which has run on node ${nodeId} for ${formatDuration(ranMs)}.`;
  const shouldHaveEnded = isStuck(oldest) || oldest.options.timeout > 0;
  const advice = shouldHaveEnded
    ? 'That task has ignored its timeout or a request to stop, so restart its worker.'
    : shell`If that task hangs, restart its worker, and give such tasks a timeout. If they really take so long, a long timeout turns this alert off: quorate queues set ${oldest.schedulingClass.queue} --defaults '{"timeout":"7d"}'`;
  return `${summary} ${culprit} ${advice}`;
}

const getBlockLimitMs = ({ options }: Task): number =>
  options.timeout > 0 ? options.timeout + options.stopTimeout : MAX_BLOCK_MS;

/**
 * Names one task of each worker that has been blocked for longer than any of its tasks may run, such
 * as an embedded agent in `execSync`. That worker may never have reported the start of its tasks, so
 * they are not marked as stuck, and no queue stalls as long as other nodes take the new tasks.
 */
export function computeBlockAlerts({ leadership }: Replica, query: AlertQuery): DetailedAlert[] {
  const { state, scope, maxNamed = MAX_NAMED } = query;
  const alerts = [...state.nodes.values()].flatMap(({ id, session, assigned }) => {
    const blockedMs = leadership?.busy.busyMs(id, session, leadership.host.clock.nowMs()) ?? 0;
    if (blockedMs === 0) return [];

    const jobs = [...assigned.values()].filter(usesRoom);
    const isOverdue = jobs.every((job) => blockedMs > getBlockLimitMs(job) + BLOCK_MARGIN_MS);
    const task = jobs.find((job) => canSee(scope, job));
    if (!isOverdue || task === undefined || jobs.some(isStuck)) return [];

    const text = `Task ${task.id} is stuck on node ${id}, whose event loop has been blocked for ${formatDuration(blockedMs)}. Restart that worker, or the application that embeds it.`;
    return createAlert('taskStuck', task.id, text, `tasks/${encodeURIComponent(task.id)}`);
  });
  return alerts.slice(0, maxNamed);
}

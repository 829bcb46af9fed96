/*
 * Says why a task is pending: first what holds it back wherever it might run, such as a delay or a
 * limit, and then how the nodes stand. For example: "Pending. The limit concurrency of queue mail
 * holds it back. 2 nodes of 3 could run it now."
 */

import { findGroupAllowance } from '../../cluster/queries/queues/allowance.ts';
import type { WaitCause } from '../../cluster/queries/queues/wait-causes.ts';
import { toClusterPause } from '../../cluster/state/queues/paused.ts';
import { findSpentQuota, type SpentQuota } from '../../cluster/state/queues/start-blockers.ts';
import { dueAt } from '../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState, TaskEntry } from '../../cluster/state/state.ts';
import { nextDeadline } from '../../cluster/state/tasks/deadlines.ts';
import { queueOf, schedulingQueueOf } from '../../model/queue.ts';
import { isScheduleKey } from '../../model/schedule.ts';
import { handlerOf, type Task } from '../../model/task.ts';
import { getShownLimit } from '../../model/tasks/attempts.ts';
import { pluralize } from '../../model/text/counts.ts';
import { shell } from '../../model/text/shell.ts';
import type { ExplainContext } from './context.ts';
import { formatDevices } from './filters.ts';
import {
  fitsNow,
  has,
  hasOnly,
  isOnlyBusy,
  listMissingSecrets,
  MAX_LISTED_NODES,
  type Verdict,
} from './verdicts.ts';
import { formatReason, formatSecrets } from './wording.ts';

/** The obstacles of a node that has room, and will take the task later. */
const PASSING_OBSTACLES = ['rolloutInProgress', 'nodeSlowed', 'handlerBusy'] as const;

export function summarizePending(
  state: ClusterState,
  task: TaskEntry,
  cause: WaitCause,
  verdicts: readonly Verdict[],
  context: ExplainContext,
): string {
  const sentences = [
    `Pending${formatAttempts(task)}.`,
    ...describeWaits(state, task, context),
    ...describeLimits(task, cause, context),
    ...describeDeadline(task, context),
  ];

  if (task.queued === 'quarantined')
    sentences.push(
      'The worker process ended while this task was running, so the task must now run alone.',
    );
  if (verdicts.some(has('volumeBusy'))) sentences.push('Its volume has another writer.');
  sentences.push(describeGeneralLack(task, verdicts) ?? describeBestNodes(task, verdicts, context));

  if (verdicts.length > MAX_LISTED_NODES)
    sentences.push(
      `${MAX_LISTED_NODES} of ${verdicts.length} nodes are listed, starting with the nodes that have the fewest obstacles.`,
    );
  return sentences.join(' ');
}

function formatAttempts(task: Task): string {
  const { attempt, attempts } = task.status;
  const last = attempts.at(-1);
  return last === undefined
    ? ''
    : ` after ${pluralize(attempt, 'attempt')} of ${getShownLimit(task)}: the last outcome was ${last.outcome}${formatReason(last.reason)}`;
}

/** Describes a wait for a time, for a unique key, or for the end of a pause. */
function describeWaits(state: ClusterState, task: TaskEntry, { time }: ExplainContext): string[] {
  const sentences: string[] = [];
  if (task.queued === 'delayed') sentences.push(`It waits until ${time(dueAt(task))}.`);

  const keyHolder = state.uniqueKeys.getPredecessor(task);
  if (keyHolder !== null) {
    const reason = isScheduleKey(task.own.unique?.key, task.options.scheduleId)
      ? 'the runs of its schedule must not overlap'
      : 'that task has the same unique key';
    sentences.push(`It waits until task ${keyHolder} has ended, because ${reason}.`);
  }

  const queue = schedulingQueueOf(task);
  const clusterPausedAt = state.paused.get(toClusterPause(queue));
  const pausedAt = clusterPausedAt ?? state.paused.get(queue);
  if (pausedAt !== undefined) {
    const subject = clusterPausedAt === undefined ? 'Its queue' : 'The whole cluster';
    sentences.push(`${subject} is paused since ${time(pausedAt)}, so the task cannot start.`);
  }

  const { limiter } = task.schedulingClass.queueEntry;
  const limiterPausedAt = limiter === null ? undefined : state.paused.get(limiter.name);
  if (limiterPausedAt !== undefined)
    sentences.push(
      `Queue ${limiter?.name}, whose limits its queue shares, is paused since ${time(limiterPausedAt)}, so the task cannot start.`,
    );

  for (const group of [task.lane?.group, task.lane?.group.limiter]) {
    if (group?.pausedAt == null) continue;
    sentences.push(
      `Its ${describeGroup(task)} is paused in queue ${group.queue.name} since ${time(group.pausedAt)}, so the task cannot start.`,
    );
  }
  return sentences;
}

function describeLimits(task: TaskEntry, cause: WaitCause, context: ExplainContext): string[] {
  const { time, nowMs } = context;
  if (cause.reason !== 'limit') return [];

  const sentences = [describeLimit(task, cause, context)];
  const quota = findSpentQuota(task, nowMs);
  if (quota !== null)
    sentences.push(
      `The quota of ${nameQuotaOwner(task, quota)} is spent until ${time(quota.until)}.`,
    );
  return sentences;
}

function nameQuotaOwner({ schedulingClass }: TaskEntry, { queue, isOfGroup }: SpentQuota): string {
  if (queue === schedulingClass.queueEntry) return isOfGroup ? 'its group' : 'its queue';
  return isOfGroup ? `its group in queue ${queue.name}` : `queue ${queue.name}`;
}

function describeLimit(
  task: TaskEntry,
  { limit, queue, until, ahead }: WaitCause,
  { time, nowMs }: ExplainContext,
): string {
  const end = until === null ? '' : ` until ${time(until)}`;
  const isShared = queue !== null && queue !== task.schedulingClass.queueEntry;
  if (limit === 'postponed')
    return `A handler has postponed ${isShared ? `queue ${queue.name}` : 'its queue'}${end}.`;
  if (isShared) return `The shared limit ${limit} of queue ${queue.name} holds it back${end}.`;
  if (limit === 'handlerConcurrency')
    return `The concurrency of the handler ${handlerOf(task.run)} on each worker holds it back.`;
  if (limit === 'groupPostponed')
    return `A handler has postponed its group ${task.own.group}${end}.`;
  if (limit === 'halted' && ahead !== null)
    return `Its ${describeGroup(task)} is halted, because task ${ahead} has failed. Run ${shell`quorate retry ${ahead}`}, or continue without it: ${shell`quorate queues resume ${queueOf(task)} --after ${ahead}`}.`;
  if (limit === 'ordered') {
    const predecessor = ahead === null ? 'another task' : `task ${ahead}`;
    return `Its ${describeGroup(task)} runs in order, and ${predecessor} must finish first.`;
  }

  const owner = queue === null && task.lane && findGroupAllowance(task.lane.group, nowMs).owner;
  if (owner && owner.sharing !== null)
    return `The shared limit ${limit} of queue ${owner.queue.name} holds its ${describeGroup(task)} back${end}.`;
  return `The limit ${limit} of queue ${queueOf(task)} holds it back${end}.`;
}

const describeGroup = ({ own }: Task): string =>
  own.group === '' ? 'group (the tasks without one)' : `group ${own.group}`;

function describeDeadline(task: Task, { time }: ExplainContext): string[] {
  const next = nextDeadline(task);
  if (next === null) return [];
  const event = next.deadline === 'startDeadline' ? 'begun' : 'ended';
  return [`The task will fail if it has not ${event} by ${time(next.at)} (${next.deadline}).`];
}

/** Names something that the task needs and no node has, or returns null. */
function describeGeneralLack(
  { run, schedulingClass }: TaskEntry,
  verdicts: readonly Verdict[],
): string | null {
  if (verdicts.length === 0) return 'No node is registered.';
  if (run.type === 'handler' && verdicts.every(has('handlerMissing')))
    return `No worker has the handler ${run.name}.`;
  if (verdicts.every(has('secretMissing')))
    return `No worker has ${formatSecrets(listMissingSecrets(schedulingClass, verdicts))}.`;
  if (verdicts.every(has('devicesInsufficient')))
    return `No worker offers ${formatDevices(schedulingClass.options.devices)}.`;
  return null;
}

/** Describes the nodes that come closest to running the task. */
function describeBestNodes(
  task: TaskEntry,
  verdicts: readonly Verdict[],
  { scheduler }: ExplainContext,
): string {
  const free = verdicts.filter(fitsNow).length;
  if (free > 0) return `${pluralize(free, 'node')} of ${verdicts.length} could run it now.`;

  for (const code of PASSING_OBSTACLES) {
    const found = verdicts.find(hasOnly(code));
    if (found !== undefined)
      return `Node ${found.node.id} has room, but ${found.reasons[0]?.detail}.`;
  }

  const busy = verdicts.filter(isOnlyBusy).length;
  if (busy > 0)
    return `${pluralize(busy, 'node')} of ${verdicts.length} could run it when other tasks end; none has free capacity now.`;

  if (scheduler?.firstWriters.waiting.has(task.schedulingClass))
    return 'Its volume does not exist yet. When it is the turn of this task, the volume will be created on a node that has room.';
  return `None of ${pluralize(verdicts.length, 'node')} can run it.`;
}

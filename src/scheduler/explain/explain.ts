import { excludesNode, isPaced, keepsLastAttempt } from '../../cluster/queries/avoid.js';
import { findKeptVolume, findVolumeObstacle } from '../../cluster/queries/volumes.js';
import { nextDeadline } from '../../cluster/state/deadlines.js';
import type { Requirements } from '../../cluster/state/entries.js';
import { canEverFit, listMissingFiles } from '../../cluster/state/fit.js';
import { dueAt } from '../../cluster/state/queue.js';
import { toClusterPause } from '../../cluster/state/queues/paused.js';
import {
  findSpentQuota,
  findStartBlocker,
  type StartBlocker,
} from '../../cluster/state/queues/start-blockers.js';
import type { ClusterState, NodeEntry, TaskEntry } from '../../cluster/state/state.js';
import { attemptLimit, getStopCause, isStuck, type StopCause } from '../../model/attempts.js';
import { formatDuration } from '../../model/durations.js';
import { summarizeError } from '../../model/error-text.js';
import { findGrants } from '../../model/features.js';
import { describeUnusedSignals } from '../../model/history.js';
import { isJob } from '../../model/kind.js';
import { NO_DEVICES, type Task } from '../../model/model.js';
import { findMissingGrantFlags } from '../../model/options/engine.js';
import { formatPreemptor, MAX_PREEMPTIONS } from '../../model/preemption.js';
import { queueOf, schedulingQueueOf } from '../../model/queue.js';
import { SPENT_QUOTA_ADVICE } from '../../model/rate.js';
import { describeUnset, isSecretId, listSecretIds } from '../../model/secret.js';
import type { ClusterTime } from '../../model/time.js';
import type { Explanation } from '../../protocol/schemas/tasks.js';
import { listReservedAgainst, listReservedCapacity } from '../room/reserved-capacity.js';
import type { Scheduler } from '../scheduler.js';
import { findCompetition } from './competition.js';
import { explainChain } from './explain-chain.js';
import {
  describeRetries,
  describeSteps,
  describeUndo,
  explainSuspension,
} from './explain-steps.js';
import {
  describeReservedCapacity,
  findObstacles,
  findQuarantineObstacle,
  formatAmount,
  formatConstraint,
  formatDevices,
  formatHolder,
  hasNoCapacity,
  type Reason,
  type ReasonCode,
} from './filters.js';
import { findPendingReason } from './pending-reason.js';

const MAX_LISTED_NODES = 100;
const MAX_PRIORITY = 1000;

/** Explains a task's state and, if it is pending, why each node cannot run it. */
export function explain(
  state: ClusterState,
  task: Task,
  given: Partial<ExplainContext> = {},
): Explanation {
  const context = { ...DEFAULT_CONTEXT, nowMs: state.nowMs, ...given };
  const { scheduler, nowMs } = context;
  const { id } = task;
  const result: Explanation = {
    id,
    state: task.status.state,
    pendingReason: findPendingReason(state, id, nowMs, null),
    summary: stateSummary(task, nowMs),
    unblock: [],
    facts: [
      ...describeUndo(task),
      ...describeSteps(task),
      ...describeRetries(state, task, context),
      ...describeUnusedSignals(context.listUnusedSignals(task)),
      ...describePreemption(task, context),
    ],
    position: null,
    competing: [],
    reservation: null,
    recentWaits: null,
    nodes: [],
  };

  const position = task.status.state === 'pending' ? state.tasks.get(id) : undefined;
  if (position === undefined) return result;
  if (result.pendingReason === 'suspended')
    return { ...result, ...explainSuspension(state, task, context) };
  const chain = explainChain(state, task, context, (holder) => explain(state, holder, context));
  if (chain !== null) return { ...result, ...chain };

  const { schedulingClass, queued } = position;
  const reservations = findReservations(task, context);
  const verdicts = Array.from(state.nodes.values(), (node) =>
    judge(state, position, node, context),
  );
  // Nodes with the fewest obstacles first.
  verdicts.sort((a, b) => a.reasons.length - b.reasons.length || (a.node.id < b.node.id ? -1 : 1));

  const usable = [...state.nodes.values()].filter((node) => canEverFit(node, schedulingClass));
  const isDueJob = isJob(task.options) && queued !== 'delayed' && queued !== 'blocked';
  if (scheduler !== null && usable.length > 0 && isDueJob)
    Object.assign(result, findCompetition(scheduler, task, schedulingClass, usable, context));
  result.reservation = reservations.find(({ taskId }) => taskId === id) ?? reservations[0] ?? null;
  result.recentWaits = context.getRecentWaits(schedulingClass.queueEntry.name);

  return {
    ...result,
    summary: pendingSummary(state, task, position, verdicts, context),
    unblock: [
      ...advice(state, task, position, verdicts, context),
      ...priorityAdvice(task, result, verdicts),
    ],
    facts: [...result.facts, ...formatFacts(task, result)],
    nodes: verdicts
      .slice(0, MAX_LISTED_NODES)
      .map(({ node, reasons }) => ({ nodeId: node.id, fits: reasons.length === 0, reasons })),
  };
}

/** Lists all the reasons why the task cannot run on this node. */
function judge(
  state: ClusterState,
  task: TaskEntry,
  node: NodeEntry,
  { scheduler, nowMs, canSee }: ExplainContext,
): Verdict {
  // Leave out the room that is kept for replicas. It is described below, with other reservations.
  const reasons = findObstacles(node, task).filter(({ code }) => code !== 'roomKept');
  if (node.state !== 'lost' && scheduler?.isConnected(node.id) === false)
    reasons.unshift(NOT_CONNECTED);

  const service = (id: string): boolean => canSee(state.services.byId.get(id)?.queue ?? '');
  for (const reserved of listReservedAgainst(task, node, scheduler?.reservations ?? null, nowMs))
    reasons.push(...describeReservedCapacity(reserved, node, task, { queue: canSee, service }));

  const obstacle = findQuarantineObstacle(node, task, nowMs);
  if (obstacle !== null) reasons.push(obstacle);
  if (keepsLastAttempt(state, task, node)) reasons.push(FAILING);
  else if (excludesNode(state, task, node))
    reasons.push(isPaced(state, task, node) ? SLOWED : AVOIDED);
  return { node, reasons };
}

/** The information that an explanation needs in addition to the cluster state. */
export interface ExplainContext {
  /**
   * The leader's scheduler. Without it, connections, reservations and competing work are unknown.
   */
  readonly scheduler: Scheduler | null;
  getRecentWaits(queue: string): Explanation['recentWaits'];
  /** Whether the caller may learn about the tasks of this queue. */
  canSee(queue: string): boolean;
  /** Describes the workers that last had this handler, as in `3 had it until ...`, or is empty. */
  describeFormerWorkers(name: string): string;
  /** Reads from disk how many unused signals of each name a task has. */
  listUnusedSignals(task: Task): readonly (readonly [name: string, count: number])[];
  /** Formats a cluster time. */
  time(at: ClusterTime): string;
  readonly nowMs: ClusterTime;
}
const DEFAULT_CONTEXT: Omit<ExplainContext, 'nowMs'> = {
  scheduler: null,
  getRecentWaits: () => null,
  canSee: () => true,
  describeFormerWorkers: () => '',
  listUnusedSignals: () => [],
  time: String,
};

type ReservationView = NonNullable<Explanation['reservation']>;

/** Finds the task's own reservation, and the reservations that keep the task off suitable nodes. */
function findReservations(
  task: Task,
  { scheduler, nowMs, canSee }: ExplainContext,
): ReservationView[] {
  if (scheduler === null) return [];
  const { reservations, state } = scheduler;
  return [...state.nodes.values()].flatMap((node) => {
    const own = listReservedCapacity(node, reservations, nowMs).filter(
      (reserved) => 'holder' in reserved && reserved.holder.id === task.id,
    );
    return [...own, ...listReservedAgainst(task, node, reservations, nowMs)].flatMap((reserved) => {
      if (reserved.reason !== 'largeTask' && reserved.reason !== 'preemption') return [];
      const {
        id,
        options: { kind, priority },
      } = reserved.holder;
      return {
        nodeId: node.id,
        taskId: canSee(queueOf(reserved.holder)) ? id : null,
        kind,
        priority,
      };
    });
  });
}

function describePreemption({ id, status }: Task, { scheduler, canSee }: ExplainContext): string[] {
  const facts: string[] = [];
  if (status.preemption !== null) {
    const { by, count: times } = status.preemption;
    const safe = times >= MAX_PREEMPTIONS ? ' The task will not be preempted again.' : '';
    facts.push(
      `It was preempted ${count(times, 'time')}, most recently for ${formatPreemptor(canSee(by.queue) ? by : null)}.${safe}`,
    );
  }

  const own = scheduler?.reservations.firm
    .list('preemption')
    .find(({ holder }) => holder.id === id);
  if (own !== undefined)
    facts.push(
      `The task will start when the tasks that are being stopped on node ${own.node.id} have ended.`,
    );
  return facts;
}

const NOT_CONNECTED: Reason = {
  code: 'nodeNotConnected',
  detail:
    'its worker is not connected: unless the worker reconnects before its lease runs out, the node will be declared lost',
};

const SLOWED: Reason = {
  code: 'nodeSlowed',
  detail:
    'the node is slowed: tasks of this kind fail there more often than on other nodes, so they are only started at intervals',
};
const FAILING: Reason = {
  code: 'nodeSlowed',
  detail: 'the node fails most such tasks, so this task keeps its last attempt for another node',
};
const AVOIDED: Reason = {
  code: 'nodeAvoided',
  detail:
    'this node or a similar node rejected the task, so the task is waiting for a more suitable node',
};

const STOP_CAUSES: Record<StopCause, string> = {
  cancelled: 'a cancel was requested',
  deadline: 'its deadline has passed',
  preempted: 'it is preempted',
  drain: 'its node is being drained',
  timeout: 'it should have ended',
};

interface Verdict {
  readonly node: NodeEntry;
  readonly reasons: Reason[];
}

const BUSY: ReadonlySet<ReasonCode> = new Set([
  'cpuBusy',
  'memoryBusy',
  'slotsBusy',
  'handlerBusy',
  'devicesBusy',
  'volumeBusy',
  'roomKept',
  'nodeNotEmpty',
  'nodeReserved',
]);
const onlyBusy = ({ reasons }: Verdict): boolean =>
  reasons.length > 0 && reasons.every((reason) => BUSY.has(reason.code));
const fitting = ({ reasons }: Verdict): boolean => reasons.length === 0;
const has =
  (code: ReasonCode) =>
  ({ reasons }: Verdict): boolean =>
    reasons.some((reason) => reason.code === code);
const only =
  (code: ReasonCode) =>
  ({ reasons }: Verdict): boolean =>
    reasons.length > 0 && reasons.every((reason) => reason.code === code);

/** Whether the capacity of the node is unknown, because its worker was stopped. */
const unknownSize = ({ node }: Verdict): boolean => node.state === 'lost' && hasNoCapacity(node);

function stateSummary(task: Task, nowMs: number): string {
  const last = task.status.attempts.at(-1);
  const tries = `attempt ${task.status.attempt} of ${attemptLimit(task)}`;
  if (task.status.revocation !== null)
    return `The exclusive ${tries} was given up on node ${task.status.nodeId}${formatReason(task.status.revocation.reason ?? last?.reason)}. The attempt will end when its lease has run out.`;

  const cause = getStopCause(task);
  const progress = isStuck(task)
    ? 'but its code is stuck: quorate cancel --force releases the slots and keys that the task holds'
    : 'its worker is stopping it';
  const stopNote = cause === null ? '' : `; ${STOP_CAUSES[cause]}, ${progress}`;

  switch (task.status.state) {
    case 'pending':
      return 'The task is pending.';
    case 'assigned':
      if (task.status.prefetchCancel !== null && cause === null)
        return `The task was cancelled while it was prefetched on node ${task.status.nodeId}. It will end as cancelled when the worker hands it back or is lost. If it has started already, it runs to its end.`;
      if (task.status.prefetch === 'waiting' && cause === null)
        return `The task is prefetched on node ${task.status.nodeId}, and its start has not been reported yet (${tries}). If it gets no slot there within 100 ms, the worker hands it back.`;
      return `Assigned to node ${task.status.nodeId} (${tries}, epoch ${task.status.epoch}); the worker has not reported a start yet${stopNote}.`;
    case 'running':
      return `Running on node ${task.status.nodeId} for ${formatDuration(Math.max(0, nowMs - (last?.startedAt ?? nowMs)))} (${tries}, epoch ${task.status.epoch})${stopNote}.`;
    case 'succeeded':
      return `Succeeded on node ${task.status.nodeId} (${tries}).`;
    case 'failed':
      return last === undefined
        ? `Failed before it ran${formatReason(task.status.result?.error)}.`
        : `Failed after ${tries}: the last outcome was ${last.outcome}${formatReason(last.reason)}.`;
    case 'cancelled':
      return last === undefined || task.status.nodeId === null
        ? `Cancelled ${last?.outcome === 'suspended' ? 'while suspended' : 'before it ran'}${formatReason(task.status.result?.error)}.`
        : `Cancelled during ${tries} on node ${task.status.nodeId}${formatReason(last.reason)}.`;
  }
}

const formatReason = (reason: string | null | undefined): string =>
  reason === null || reason === undefined || reason === '' ? '' : ` (${summarizeError(reason)})`;

/** Names the reason why a pending task is not due until `dueAt`. */
function describeDelay(task: Task): string {
  const due = dueAt(task);
  if (task.status.backoffUntil === due) return 'the backoff after its last attempt';
  return task.own.runAt === due ? 'its runAt' : 'its delay';
}

function pendingSummary(
  state: ClusterState,
  task: Task,
  position: TaskEntry,
  verdicts: readonly Verdict[],
  { describeFormerWorkers, time, nowMs, scheduler }: ExplainContext,
): string {
  const sentences = [`Pending${formatAttempts(task)}.`];
  if (position.queued === 'delayed')
    sentences.push(`It waits until ${time(dueAt(task))} (${describeDelay(task)}).`);
  if (state.uniqueKeys.getBlocker(task) !== null)
    sentences.push(
      `It waits until task ${state.uniqueKeys.getBlocker(task)} has ended, because that task has the same unique key.`,
    );

  const since =
    state.paused.get(toClusterPause(schedulingQueueOf(task))) ??
    state.paused.get(schedulingQueueOf(task));
  if (since !== undefined)
    sentences.push(
      `${state.paused.has(toClusterPause(schedulingQueueOf(task))) ? 'The whole cluster' : 'Its queue'} is paused since ${time(since)}, so the task cannot start.`,
    );

  const blocker = findStartBlocker(state, position, nowMs);
  if (blocker?.reason === 'limit') sentences.push(describeLimit(task, blocker, time));
  const quota = blocker?.reason === 'limit' ? findSpentQuota(position, nowMs) : null;
  if (quota !== null)
    sentences.push(`The quota of its ${quota.of} is spent until ${time(quota.until)}.`);
  const keeper = blocker === null ? scheduler?.findKeeper(task, nowMs) : undefined;
  if (keeper !== undefined)
    sentences.push(`The next start that the limits allow is kept for task ${keeper.id}.`);

  const next = nextDeadline(task);
  if (next !== null)
    sentences.push(
      `The task will fail if it has not ${next.deadline === 'startDeadline' ? 'begun' : 'ended'} by ${time(next.at)} (${next.deadline}).`,
    );
  if (position.queued === 'quarantined')
    sentences.push(
      'The worker process ended while this task was running, so the task must now run alone.',
    );

  const fit = verdicts.filter(fitting).length;
  const busy = verdicts.filter(onlyBusy).length;
  const slowed = verdicts.find(only('nodeSlowed'));
  const { run } = task;
  const had = run.type === 'handler' ? describeFormerWorkers(run.name) : '';
  if (verdicts.some(has('volumeBusy'))) sentences.push('Its volume has another writer.');
  if (
    run.type === 'handler' &&
    verdicts.every(has('handlerMissing')) &&
    (verdicts.length > 0 || had !== '')
  ) {
    sentences.push(`No worker has the handler ${run.name}${had === '' ? '' : `; ${had}`}.`);
  } else if (verdicts.length === 0) sentences.push('No node is registered.');
  else if (verdicts.every(has('secretMissing')))
    sentences.push(
      `No worker has ${formatSecrets(missingSecrets(position.schedulingClass, verdicts))}.`,
    );
  else if (verdicts.every(has('devicesInsufficient')))
    sentences.push(`No worker offers ${formatDevices(position.schedulingClass.options.devices)}.`);
  else if (fit > 0) sentences.push(`${count(fit, 'node')} of ${verdicts.length} could run it now.`);
  else if (slowed?.reasons.includes(FAILING))
    sentences.push(
      `Node ${slowed.node.id} has room, but fails most such tasks, so this task keeps its last attempt for another node.`,
    );
  else if (slowed !== undefined)
    sentences.push(
      `Node ${slowed.node.id} has room, but is slowed because such tasks have failed there.`,
    );
  else if (busy > 0)
    sentences.push(
      `${count(busy, 'node')} of ${verdicts.length} could run it when other tasks end; none has free capacity now.`,
    );
  else if (scheduler?.firstWriters.waiting.has(position.schedulingClass))
    sentences.push(
      'Its volume does not exist yet. When it is the turn of this task, the volume will be created on a node that has room.',
    );
  else sentences.push(`None of ${count(verdicts.length, 'node')} can run it.`);

  if (verdicts.length > MAX_LISTED_NODES)
    sentences.push(
      `${MAX_LISTED_NODES} of ${verdicts.length} nodes are listed, starting with the nodes that have the fewest obstacles.`,
    );
  return sentences.join(' ');
}

function describeLimit(
  task: Task,
  { limit, until, ahead }: StartBlocker,
  time: ExplainContext['time'],
): string {
  const end = until === null ? '' : ` until ${time(until)}`;
  if (limit === 'postponed') return `A handler has postponed its queue${end}.`;
  if (limit === 'groupPostponed')
    return `A handler has postponed its group ${task.own.group}${end}.`;
  if (limit === 'halted')
    return `Its ${describeGroup(task)} is halted, because task ${ahead} has failed. Run quorate retry ${ahead}, or continue without it: quorate queues resume ${queueOf(task)} --after ${ahead}.`;
  if (limit === 'ordered')
    return `Its ${describeGroup(task)} runs in order, and ${ahead === null ? 'another task' : `task ${ahead}`} must finish first.`;
  return `The limit ${limit} of queue ${queueOf(task)} holds it back${end}.`;
}

const count = (n: number, what: string): string => `${n} ${what}${n === 1 ? '' : 's'}`;

function formatAttempts(task: Task): string {
  const { attempt, attempts, lostAttempts } = task.status;
  const last = attempts.at(-1);
  return last === undefined
    ? ''
    : ` after ${count(attempt, 'attempt')} of ${task.options.maxAttempts + lostAttempts}: the last outcome was ${last.outcome}${formatReason(last.reason)}`;
}

function formatFacts(
  task: Task,
  { position, competing, reservation, recentWaits }: Explanation,
): string[] {
  const facts: string[] = [];
  const { group } = task.own;
  if (position !== null)
    facts.push(
      group === ''
        ? `It is number ${position} in queue ${queueOf(task)}.`
        : `It is about number ${position} in queue ${queueOf(task)}, where its group ${group} takes turns with any other groups.`,
    );

  for (const { queue, running, pending, maxPriority } of competing) {
    // Do not print "0 pending". Tasks that a limit holds back are not counted here, so the queue
    // may still have a long backlog.
    const waiting =
      pending === 0 ? '' : ` and ${pending} ${queue === queueOf(task) ? 'more ' : ''}pending`;
    facts.push(
      `On the same nodes, ${queue === null ? 'further queues have' : `queue ${queue} has`} ${running} running${waiting}${maxPriority === null ? '' : `, up to priority ${maxPriority}`}.`,
    );
  }

  if (reservation !== null)
    facts.push(
      `Node ${reservation.nodeId} is reserved for ${reservation.taskId === task.id ? 'it' : formatHolder(reservation.taskId, reservation)}.`,
    );
  if (recentWaits !== null)
    facts.push(
      `Waiting time of the last ${count(recentWaits.count, 'start')} in its queue: mean ${formatDuration(recentWaits.meanMs)}, longest ${formatDuration(recentWaits.maxMs)}.`,
    );
  return facts;
}

/** Suggests a higher priority, but only if that would put the task ahead of a competing one. */
function priorityAdvice(
  task: Task,
  { pendingReason, position, competing, reservation }: Explanation,
  verdicts: readonly Verdict[],
): string[] {
  if (pendingReason !== 'capacity' || verdicts.some(fitting)) return [];
  // A priority would not help here: an instance has no priority, and a job can never go ahead of an
  // instance.
  if (!isJob(task.options) || (reservation !== null && !isJob(reservation))) return [];

  const isHolder = reservation?.taskId === task.id;
  const rivals = competing.flatMap(({ queue, maxPriority }) => {
    const winsTie =
      isHolder || (queue === queueOf(task) && position === 1 && task.own.group === '');
    return maxPriority === null || (maxPriority === task.options.priority && winsTie)
      ? []
      : maxPriority;
  });

  const needed =
    Math.max(...rivals, ...(reservation === null || isHolder ? [] : [reservation.priority])) + 1;
  return needed > task.options.priority && needed <= MAX_PRIORITY
    ? [`Put it before the other pending tasks: quorate update ${task.id} --priority ${needed}.`]
    : [];
}

function advice(
  state: ClusterState,
  task: Task,
  position: TaskEntry,
  verdicts: readonly Verdict[],
  { time, nowMs, scheduler }: ExplainContext,
): string[] {
  const { paused } = state;
  const help: string[] = [];
  const { constraints, devices } = task.options;

  if (position.queued === 'delayed') help.push(`Wait until ${time(dueAt(task))}.`);
  const { run } = task;
  if (paused.has(toClusterPause(schedulingQueueOf(task))))
    help.push('Let tasks start again: quorate resume.');
  const queue = schedulingQueueOf(task);
  if (paused.has(queue))
    help.push(`Let tasks of ${queue} start again: quorate queues resume ${queue}.`);

  const blocker = findStartBlocker(state, position, nowMs);
  if (blocker?.ahead) help.push(`Wait for task ${blocker.ahead}, or cancel it.`);
  else if (blocker?.limit === 'postponed' || blocker?.limit === 'groupPostponed')
    help.push(`Wait, or end the postponement now: quorate queues resume ${queue}.`);
  else if (blocker?.limit)
    help.push(`Wait, or change ${blocker.limit} with quorate queues set ${queue}.`);
  if (blocker?.reason === 'limit' && findSpentQuota(position, nowMs) !== null)
    help.push(SPENT_QUOTA_ADVICE);

  if (verdicts.length === 0) return [...help, 'Start a worker: quorate worker --managers ...'];
  if (run.type === 'handler' && verdicts.every(has('handlerMissing')))
    return [...help, `Start a worker that has the handler ${run.name}.`];
  if (verdicts.every(has('programsNotAllowed')))
    return [
      ...help,
      'Start a worker that may run programs (not on Windows): quorate worker --allow exec.',
    ];
  if (verdicts.every(has('noContainers')))
    return [
      ...help,
      'Start a worker that may run containers, on a machine with Docker or Podman: quorate worker --allow container.',
    ];
  if (verdicts.every(has('featureMissing'))) return [...help, 'Upgrade a worker.'];
  if (verdicts.every(has('grantMissing')))
    return [...help, `Start a worker with ${findMissingGrantFlags(findGrants(run) ?? [])}.`];

  const unset = listSecretIds(task.options).find((id) => !state.secrets.available.has(id));
  if (unset !== undefined) return [...help, `It waits, because ${describeUnset(unset)}.`];
  const lacksVolume = findVolumeObstacle(state, task.options.volumes);
  if (lacksVolume !== null) return [...help, `It waits, because ${lacksVolume}.`];
  const owned = findKeptVolume(state, task);
  if (owned !== undefined)
    return [
      ...help,
      `A service writes to volume ${owned.name}, and keeps it even between one instance and the next: scale that service to 0. If this task only reads the volume, set readOnly.`,
    ];
  if (verdicts.some(has('volumeBusy')))
    return [
      ...help,
      'Wait until that writer ends, or stop it. If this task only reads the volume, set readOnly.',
    ];

  if (verdicts.every(has('secretMissing'))) {
    const missing = formatSecrets(missingSecrets(position.schedulingClass, verdicts));
    help.push(
      `Put ${missing} into the directory of secrets of a worker (quorate worker --secrets DIR): no restart is needed.`,
    );
    return help;
  }
  if (verdicts.every(has('devicesInsufficient'))) {
    help.push(
      `Start a worker that offers ${formatDevices(devices)} (quorate worker --device KIND=ID,ID...), or request fewer resources.`,
    );
    return help;
  }

  if (verdicts.some(fitting)) {
    const keeper = blocker === null ? scheduler?.findKeeper(task, nowMs) : undefined;
    if (keeper !== undefined)
      help.push(`Wait until task ${keeper.id} has got its reserved node, or cancel it.`);
    else if (blocker === null)
      help.push(
        'Nothing is needed: a node is free, and the task will start there unless other tasks are ahead of it.',
      );
    return help;
  }

  const busy = verdicts.find(onlyBusy);
  if (busy !== undefined)
    help.push(`Wait until tasks on node ${busy.node.id} or another busy node end, or add a node.`);

  /** Adds the advice for the first node that has no other obstacle. */
  const adviseOn = (code: ReasonCode, format: (nodeId: string) => string): void => {
    const found = verdicts.find(only(code));
    if (found !== undefined) help.push(format(found.node.id));
  };
  const suffices = 'nothing else keeps the task from running there';

  adviseOn(
    'nodeNotConnected',
    (id) => `Wait for the worker of node ${id} to connect again: ${suffices}.`,
  );
  adviseOn(
    'nodeSlowed',
    (id) =>
      `Check the errors of node ${id}: the node will return to full speed once such tasks succeed there, or when its worker restarts.`,
  );
  if (verdicts.some(only('outOfScope')) && !verdicts.some(onlyBusy))
    help.push(
      'Start a worker with a join token that covers the queue and the handler of this task.',
    );
  adviseOn('nodeDraining', (id) => `Undrain node ${id}: ${suffices}.`);
  adviseOn('nodePaused', (id) => `Call worker.resume() on node ${id}: ${suffices}.`);

  const lostNodes = verdicts.filter(only('nodeLost'));
  const lost = lostNodes.find((verdict) => !unknownSize(verdict)) ?? lostNodes[0];
  if (lost !== undefined)
    help.push(
      `Bring the worker of node ${lost.node.id} back: ${unknownSize(lost) ? 'its capacity is not known until then' : suffices}.`,
    );
  adviseOn(
    'noCapacity',
    (id) => `Start a worker for node ${id} again, with capacity: ${suffices}.`,
  );

  const unlabelled = verdicts.find(only('labelMismatch'));
  if (unlabelled !== undefined)
    help.push(
      `Give node ${unlabelled.node.id} or another node the required labels: ${constraints.map(formatConstraint).join('; ')}.`,
    );
  else if (verdicts.every(has('labelMismatch')))
    help.push(
      `No node satisfies the constraints: add a node with ${constraints.map(formatConstraint).join('; ')}.`,
    );

  const sized = verdicts.filter((verdict) => !unknownSize(verdict));
  if (
    sized.length > 0 &&
    sized.every((verdict) => INSUFFICIENT.some((code) => has(code)(verdict)))
  ) {
    help.push(
      `No node ${sized.length < verdicts.length ? 'whose size is known ' : ''}is large enough: add a node with at least ${formatSize(position.options)}, or request fewer resources.`,
    );
  }

  if (help.length === 0)
    help.push(`Add a node with ${formatList(describeRequirements(position.schedulingClass))}.`);
  return help;
}

/** Everything that a node must have to take the task. */
const describeRequirements = ({
  run,
  options: { secrets, constraints, ...size },
}: Requirements): string[] => [
  `at least ${formatSize(size)}`,
  run.type === 'handler'
    ? `the handler ${run.name}`
    : run.type === 'exec'
      ? 'permission to run programs (--allow exec)'
      : 'permission to run containers (--allow container)',
  ...(secrets.every(isSecretId)
    ? []
    : [formatSecrets(secrets.filter((name) => !isSecretId(name)))]),
  ...constraints.map(formatConstraint),
];

const SIZES = ['cpuMillis', 'memoryMiB', 'slots'] as const;
const formatSize = ({
  resources,
  devices,
}: Pick<Requirements['options'], 'resources' | 'devices'>): string =>
  formatList([
    ...(devices === NO_DEVICES ? [] : [formatDevices(devices)]),
    ...SIZES.filter((name) => resources[name] > 0).map((name) => formatAmount(resources, name)),
  ]);

/** `a, b and c` */
const formatList = (texts: readonly string[]): string =>
  texts.length < 2 ? texts.join() : `${texts.slice(0, -1).join(', ')} and ${texts.at(-1)}`;

/**
 * Returns the secrets that no worker has. If each secret exists somewhere, it returns the secrets
 * that are missing on the worker that lacks the fewest.
 */
function missingSecrets(needed: Requirements, verdicts: readonly Verdict[]): readonly string[] {
  const { secrets } = needed.options;
  const lacking = verdicts.map(({ node }) => listMissingFiles(node, needed));
  const unavailable = secrets.filter((name) => lacking.every((names) => names.includes(name)));
  return unavailable.length > 0
    ? unavailable
    : lacking.reduce((min, names) => (names.length < min.length ? names : min), secrets);
}

/** `the secret A`, `the secrets A and B` */
const formatSecrets = (secrets: readonly string[]): string =>
  `the secret${secrets.length === 1 ? '' : 's'} ${formatList(secrets)}`;

const INSUFFICIENT: readonly ReasonCode[] = [
  'cpuInsufficient',
  'memoryInsufficient',
  'slotsInsufficient',
  'devicesInsufficient',
];

const describeGroup = ({ own }: Task): string =>
  own.group === '' ? 'group (the tasks without one)' : `group ${own.group}`;

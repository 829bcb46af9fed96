/*
 * Builds the answer to `quorate explain`. Every task gets a summary of its state, and some facts. A
 * pending task also gets advice, which depends on what the task is waiting for:
 *
 * - A suspended handler waits for a time, a signal or its children (explain-steps.ts).
 * - A task with dependencies waits for other tasks (explain-chain.ts).
 * - Any other task waits for the scheduler. Each node then gets a verdict (verdicts.ts), from which
 *   pending-summary.ts and advice.ts draw their conclusions.
 */

import { findWaitCause, type WaitCause } from '../../cluster/queries/queues/wait-causes.ts';
import { needsNewerWorker } from '../../cluster/queries/steps/needed-release.ts';
import { canEverRun } from '../../cluster/queries/volumes.ts';
import { canEverFit } from '../../cluster/state/nodes/placement.ts';
import type { ClusterState, TaskEntry } from '../../cluster/state/state.ts';
import { queueOf } from '../../model/queue.ts';
import { describeUnusedSignals } from '../../model/steps/history.ts';
import type { Task } from '../../model/task.ts';
import { isJob } from '../../model/tasks/kind.ts';
import { formatPreemptor, MAX_PREEMPTIONS } from '../../model/tasks/preemption.ts';
import { pluralize } from '../../model/text/counts.ts';
import { formatDuration } from '../../model/text/durations.ts';
import type { Explanation } from '../../protocol/schemas/explanation.ts';
import { listReservedAgainst, listReservedCapacity } from '../capacity/reserved-capacity.ts';
import { advise, adviseOnPriority, findLimitOwner } from './advice.ts';
import { findCompetition } from './competition.ts';
import { DEFAULT_CONTEXT, type ExplainContext } from './context.ts';
import { explainChain } from './explain-chain.ts';
import {
  describeRetries,
  describeSteps,
  describeUndo,
  explainSuspension,
} from './explain-steps.ts';
import { formatHolder } from './filters.ts';
import { createCauseContext } from './pending-reason.ts';
import { summarizePending } from './pending-summary.ts';
import { summarizeState } from './state-summary.ts';
import { judgeNodes, MAX_LISTED_NODES } from './verdicts.ts';

type ReservationView = NonNullable<Explanation['reservation']>;

export function explain(
  state: ClusterState,
  task: Task,
  given: Partial<ExplainContext> = {},
): Explanation {
  const context = { ...DEFAULT_CONTEXT, nowMs: state.nowMs, ...given };
  const basics = explainState(state, task, context);

  const pending = task.status.state === 'pending' ? state.tasks.get(task.id) : undefined;
  if (pending === undefined) return basics;
  if (basics.pendingReason === 'suspended')
    return { ...basics, ...explainSuspension(state, task, context) };

  const chain = explainChain(state, task, context, (holder) => explain(state, holder, context));
  if (chain !== null) return { ...basics, ...chain };
  return explainScheduling(state, pending, basics, context);
}

function explainState(state: ClusterState, task: Task, context: ExplainContext): Explanation {
  const { nowMs } = context;
  const { id } = task;
  const pending = state.tasks.get(id);
  return {
    id,
    state: task.status.state,
    pendingReason:
      pending?.status.state === 'pending' ? findCause(state, pending, context).reason : null,
    summary: summarizeState(task, nowMs),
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
}

/**
 * The cause must match the verdicts. So it does not use the nodes of the scheduler's last pass, and it
 * leaves out the workers that are too old for this task's steps, which the task's class cannot know.
 */
function findCause(state: ClusterState, task: TaskEntry, context: ExplainContext): WaitCause {
  const { nodes, nowMs } = createCauseContext(state, context.scheduler, context.nowMs);
  const isFeasible = () =>
    state.nodes
      .values()
      .some(
        (node) =>
          canEverRun(state, node, task.schedulingClass) && !needsNewerWorker(state, task, node),
      );
  return findWaitCause({ state, nodes: { ...nodes, isFeasible }, nowMs }, task);
}

function explainScheduling(
  state: ClusterState,
  task: TaskEntry,
  basics: Explanation,
  context: ExplainContext,
): Explanation {
  const reservations = findReservations(task, context);
  const ownReservation = reservations.find(({ taskId }) => taskId === task.id);
  const verdicts = judgeNodes(state, task, context);
  const cause = findCause(state, task, context);
  const owner = findLimitOwner(task, cause, context.nowMs);
  const standing: Explanation = {
    ...basics,
    ...findCompetitionIfDue(state, task, context),
    reservation: ownReservation ?? reservations[0] ?? null,
    recentWaits: context.getRecentWaits(task.schedulingClass.queueEntry.name),
  };

  return {
    ...standing,
    ...(owner !== task.schedulingClass.queueEntry.name && { limitedBy: owner }),
    summary: summarizePending(state, task, cause, verdicts, context),
    unblock: [
      ...advise(state, task, cause, verdicts, context),
      ...adviseOnPriority(task, standing),
    ],
    facts: [...basics.facts, ...describeSharing(task), ...describeStanding(task, standing)],
    nodes: verdicts
      .slice(0, MAX_LISTED_NODES)
      .map(({ node, reasons }) => ({ nodeId: node.id, fits: reasons.length === 0, reasons })),
  };
}

/** Returns null unless the task is a due job that some node could run. */
function findCompetitionIfDue(state: ClusterState, task: TaskEntry, context: ExplainContext) {
  const { schedulingClass, queued } = task;
  const isDueJob = isJob(task.options) && queued !== 'delayed' && queued !== 'blocked';
  if (context.scheduler === null || !isDueJob) return null;

  // A node counts even if it is full now.
  const usable = [...state.nodes.values()].filter((node) => canEverFit(node, schedulingClass));
  if (usable.length === 0) return null;
  return findCompetition(context.scheduler, task, schedulingClass, usable, context);
}

/** Finds the task's own reservation, and the reservations that keep the task off suitable nodes. */
function findReservations(
  task: Task,
  { scheduler, nowMs, canSee }: ExplainContext,
): ReservationView[] {
  if (scheduler === null) return [];
  const { reservations, state } = scheduler;

  const views: ReservationView[] = [];
  for (const node of state.nodes.values()) {
    const own = listReservedCapacity(node, reservations, nowMs).filter(
      (reserved) => 'holder' in reserved && reserved.holder.id === task.id,
    );
    const others = listReservedAgainst(task, node, reservations, nowMs);

    for (const reserved of [...own, ...others]) {
      // The other kinds of reserved room appear only in the verdicts of their nodes.
      if (reserved.reason !== 'largeTask' && reserved.reason !== 'preemption') continue;
      const { holder } = reserved;
      const { kind, priority } = holder.options;
      const taskId = canSee(queueOf(holder)) ? holder.id : null;
      views.push({ nodeId: node.id, taskId, kind, priority });
    }
  }
  return views;
}

function describePreemption({ id, status }: Task, { scheduler, canSee }: ExplainContext): string[] {
  const facts: string[] = [];
  if (status.preemption !== null) {
    const { by, count: times } = status.preemption;
    const preemptor = formatPreemptor(canSee(by.queue) ? by : null);
    const immunity = times >= MAX_PREEMPTIONS ? ' The task will not be preempted again.' : '';
    facts.push(
      `It was preempted ${pluralize(times, 'time')}, most recently for ${preemptor}.${immunity}`,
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

function describeSharing({ schedulingClass }: TaskEntry): string[] {
  const { limiter } = schedulingClass.queueEntry;
  return limiter === null ? [] : [`Its queue shares the limits of queue ${limiter.name}.`];
}

/** Says where the task stands in its queue, and which other work wants the same nodes. */
function describeStanding(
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

  for (const competitor of competing) facts.push(describeCompetitor(task, competitor));

  if (reservation !== null) {
    const { nodeId, taskId } = reservation;
    const holder = taskId === task.id ? 'it' : formatHolder(taskId, reservation);
    facts.push(`Node ${nodeId} is reserved for ${holder}.`);
  }
  if (recentWaits !== null)
    facts.push(
      `Waiting time of the last ${pluralize(recentWaits.count, 'start')} in its queue: mean ${formatDuration(recentWaits.meanMs)}, longest ${formatDuration(recentWaits.maxMs)}.`,
    );
  return facts;
}

function describeCompetitor(
  task: Task,
  { queue, running, pending, maxPriority }: Explanation['competing'][number],
): string {
  const subject = queue === null ? 'further queues have' : `queue ${queue} has`;
  const more = queue === queueOf(task) ? 'more ' : '';
  // Do not print "0 pending". Tasks that a limit holds back are not counted here, so the queue may
  // still have a long backlog.
  const waiting = pending === 0 ? '' : ` and ${pending} ${more}pending`;
  const priorities = maxPriority === null ? '' : `, up to priority ${maxPriority}`;
  return `On the same nodes, ${subject} ${running} running${waiting}${priorities}.`;
}

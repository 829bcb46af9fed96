/*
 * Stops preemptible jobs, the *victims*, so that a more urgent task can have their room. The leader
 * chooses the victims, and this command checks that the choice still holds. The victims run again
 * later.
 *
 * The leader chooses for the least lost work, and not for the fewest victims, because one old job
 * often holds more work than several young ones. Size is the dominant share of the cluster, so that
 * jobs with different resources can be compared.
 */

import type { CommandOf, Outcome } from '../../../model/command.ts';
import { queueOf } from '../../../model/queue.ts';
import type { HistoryEntry, HistoryWrite } from '../../../model/steps/history.ts';
import { excludesNode } from '../../queries/nodes/avoidance.ts';
import {
  foreseeNode,
  isSurge,
  listOnceSteps,
  mayBeVictim,
  needsOnlyRoom,
} from '../../queries/tasks/preemption.ts';
import { canColocate, canPlace } from '../../state/nodes/placement.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeHeader } from '../../state/steps/records.ts';
import { hashString } from '../../state/util/id-hash.ts';
import { requestStop } from './attempts.ts';

/**
 * The reason that a preempted attempt ends with. It does not name the urgent task, because the
 * victim's readers may not be allowed to see that task.
 */
export const PREEMPTED = 'preempted: more urgent work needed its room';

export function preempt(context: ApplyContext, command: CommandOf<'preempt'>): Outcome {
  const { state, events } = context;
  const { taskId, nodeId, isSecondChoice } = command;
  const task = state.tasks.get(taskId);
  const victims = task && findVictims(context, task, command);
  if (task === undefined || !victims)
    return { code: 'stale', reason: `these stops would not let task ${taskId} start on ${nodeId}` };

  const serviceId = task.options.kind === 'instance' ? task.options.serviceId : null;
  const by = { taskId, queue: queueOf(task), serviceId };
  for (const victim of victims) {
    const { epoch, preemption } = victim.status;
    const count = (preemption?.count ?? 0) + 1;
    requestStop(context, victim, {
      evicted: true,
      preemption: { by, epoch, count, isSecondChoice },
    });
    // In place of a former state, the event holds the work for which the victim was stopped.
    state.recorder.record(
      'task',
      victim.id,
      JSON.stringify(by),
      'preempted',
      queueOf(victim),
      nodeId,
    );
  }

  events.push({ type: 'preempted', by, count: victims.size });
  return { code: 'ok', revision: context.index };
}

/**
 * Returns the command's victims if all of them may still be stopped, and the task could then start.
 * Otherwise returns null.
 */
function findVictims(
  { state }: ApplyContext,
  task: TaskEntry,
  command: CommandOf<'preempt'>,
): Set<TaskEntry> | null {
  const { nodes, nowMs } = state;
  const node = nodes.get(command.nodeId);
  // A *surge* is an instance beyond its service's replicas, which is not worth stopping a job for.
  if (node === undefined || !needsOnlyRoom(state, task, nowMs) || isSurge(state, task)) return null;
  if (excludesNode(state, task, node) || !canColocate(state, node, task)) return null;

  const victims = new Set<TaskEntry>();
  for (const { taskId, epoch } of command.victims) {
    const victim = node.assigned.get(taskId);
    if (victim?.status.epoch !== epoch || !mayBeVictim(victim, task)) return null;
    victims.add(victim);
  }

  const future = foreseeNode(state, node, victims);
  return canPlace(future.node, task, future.load) ? victims : null;
}

/**
 * Once an attempt has run this many at-most-once steps side by side, its steps are no longer
 * tracked, and the attempt cannot be preempted any more.
 */
const MAX_ONCE_STEPS = 16;

/** Whether this is the note that a worker stores before the body of an at-most-once step. */
export const beginsOnceStep = ({
  kind,
  payload,
}: Pick<HistoryEntry, 'kind' | 'payload'>): boolean =>
  kind === 'note' && payload === '{"type":"started"}';

/** Notes what a stop would cost a preemptible job. Call it before the write is stored. */
export function recordSavedWork(
  context: ApplyContext,
  task: TaskEntry,
  { entries, values }: HistoryWrite<unknown>,
): void {
  // Track the at-most-once steps that have begun and not ended, by the hashes of their names. The
  // job is not preempted while it has any.
  const onceSteps = [...listOnceSteps(task)];
  for (const entry of entries) {
    if (onceSteps.length === MAX_ONCE_STEPS) break;
    const hash = hashString(entry.name);
    if (beginsOnceStep(entry)) onceSteps.push(hash);
    else if (['step', 'failure', 'backoff'].includes(entry.kind) && onceSteps.includes(hash))
      onceSteps.splice(onceSteps.indexOf(hash), 1);
  }

  const hasSaved = values.length > 0 || entries.some(({ kind }) => kind === 'step');
  changeHeader(context, task, { onceSteps, ...(hasSaved && { savedAt: context.state.nowMs }) });
}

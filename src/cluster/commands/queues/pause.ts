import type { CommandOf, Outcome } from '../../../model/command.ts';
import { MAX_PAUSED_GROUPS } from '../../../model/queue.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { GroupEntry } from '../../state/entries.ts';
import { getOrCreateGroup, holdGroup, markGroup } from '../../state/queues/groups.ts';
import { ALL_SERVICES, ALL_TASKS } from '../../state/queues/paused.ts';
import { relinkGroups } from '../../state/queues/shared-groups.ts';
import { checkQueueCount, getOrCreateQueue, markQueue } from '../../state/queues/table.ts';
import { setGroupPause } from '../../state/queues/waiting-tasks.ts';
import { groupBytes, QUEUE_BYTES } from '../../state/sizes.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { checkSpace } from '../../state/usage.ts';

/** Limited, because one record holds all pauses. */
export const MAX_PAUSES = 1000;

/** Pauses a queue, or all jobs if `queue` is null. A repeat keeps the time of the first pause. */
export function pause(
  { state, index }: ApplyContext,
  { queue, includesServices }: CommandOf<'pause'>,
): Outcome {
  const { paused } = state;
  if (includesServices) {
    paused.set(ALL_SERVICES, state.nowMs);
    state.dirty.paused = true;
  }

  const name = queue ?? ALL_TASKS;
  if (paused.has(name)) return { code: 'ok', revision: index };
  // Only the restore of a cluster pauses services too, and that pause must never be refused.
  const maxPauses = includesServices ? Number.POSITIVE_INFINITY : MAX_PAUSES;
  if (paused.size >= maxPauses) return { code: 'tooManyPauses' };

  paused.set(name, state.nowMs);
  recordChange(state, queue, 'active', 'paused');
  return { code: 'ok', revision: index };
}

/**
 * Ends a pause, and the holds of handlers that postponed the queue or its groups. A paused group
 * stays paused.
 */
export function resume(context: ApplyContext, queue: string | null): Outcome {
  const { state, index } = context;
  const name = queue ?? ALL_TASKS;
  const entry = state.queues.byName.get(name);

  // A hold until the time 0 is no hold.
  for (const group of entry?.groups.values() ?? []) holdGroup(state.queues, group, 0);
  if (entry !== undefined && entry.heldUntil !== 0) {
    entry.heldUntil = 0;
    markQueue(state.queues, entry);
  }

  if (state.paused.delete(name)) {
    if (queue === null) state.paused.delete(ALL_SERVICES);
    context.placeable = true;
    state.queues.observer?.queueOpened(queue);
    recordChange(state, queue, 'paused', 'active');
  }
  return { code: 'ok', revision: index };
}

/** Pauses one group, even if it has no tasks yet. A repeat keeps the time of the first pause. */
export function pauseGroup(
  { state, index }: ApplyContext,
  command: CommandOf<'pauseGroup'>,
): Outcome {
  const error = checkGroupPause(state, command);
  if (error !== null) return error;

  const { queues } = state;
  const group = getOrCreateGroup(queues, getOrCreateQueue(queues, command.queue), command.group);
  if (group.pausedAt === null) changeGroupPause(state, group, state.nowMs);
  return { code: 'ok', revision: index };
}

function checkGroupPause(state: ClusterState, command: CommandOf<'pauseGroup'>): Outcome | null {
  const queue = state.queues.byName.get(command.queue);
  const group = queue?.groups.get(command.group);
  if (group?.pausedAt != null) return null;
  // The groups that only their limiters pause count towards the maximum of the shared queue.
  const paused = [...(queue?.pausedGroups ?? [])].filter(({ pausedAt }) => pausedAt !== null);
  if (paused.length >= MAX_PAUSED_GROUPS)
    return { code: 'tooManyPausedGroups', queue: command.queue };

  // A group that has tasks needs no further memory. So an operator can still pause the tenant who
  // has filled the state.
  if (group !== undefined) return null;
  const bytes = groupBytes(command.group) + (queue === undefined ? QUEUE_BYTES : 0);
  return checkQueueCount(state.queues, command.queue) ?? checkSpace(state, bytes);
}

/** Ends the pause of one group, and the hold of a handler that has postponed that group. */
export function resumeGroup(
  { state, index }: ApplyContext,
  command: CommandOf<'resumeGroup'>,
): Outcome {
  const group = state.queues.byName.get(command.queue)?.groups.get(command.group);
  if (group !== undefined) {
    holdGroup(state.queues, group, 0);
    if (group.pausedAt !== null) changeGroupPause(state, group, null);
  }
  return { code: 'ok', revision: index };
}

function changeGroupPause(
  { queues, recorder }: ClusterState,
  group: GroupEntry,
  pausedAt: ClusterTime | null,
): void {
  setGroupPause(queues, group, pausedAt);
  markGroup(queues, group);
  for (const sharer of group.queue.sharing?.sharers ?? [])
    relinkGroups(queues, sharer, [group.name]);

  const queue = group.queue.name;
  const [before, after] = pausedAt === null ? ['paused', 'active'] : ['active', 'paused'];
  recorder.record('group', `${queue}/${group.name}`, before, after, queue);
}

function recordChange(
  state: ClusterState,
  queue: string | null,
  before: string,
  after: string,
): void {
  state.dirty.paused = true;
  state.recorder.record(queue === null ? 'cluster' : 'queue', queue ?? '', before, after);
}

import type { CommandOf, Outcome } from '../../model/command.js';
import { holdGroup } from '../state/queues/groups.js';
import { ALL_SERVICES, ALL_TASKS } from '../state/queues/paused.js';
import { markQueue } from '../state/queues/queue-table.js';
import type { ApplyContext, ClusterState } from '../state/state.js';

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

/** Ends a pause, and the holds of handlers that postponed the queue or its groups. */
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

function recordChange(
  state: ClusterState,
  queue: string | null,
  before: string,
  after: string,
): void {
  state.dirty.paused = true;
  state.recorder.record(queue === null ? 'cluster' : 'queue', queue ?? '', before, after);
}

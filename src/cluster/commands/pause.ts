import { ALL_TASKS } from '../state/queues/paused.js';
import type { ApplyContext } from '../state/state.js';
import { holdGroup } from '../state/queues/groups.js';
import { markQueue } from '../state/queues/queue-table.js';
import type { Outcome } from '../../model/command.js';

/** Limited, because one record holds all pauses. */
export const MAX_PAUSES = 1000;

/** Pauses or resumes a queue, or with null all tasks. A repeat keeps the first time. */
export function pause(context: ApplyContext, queue: string | null, shouldPause: boolean): Outcome {
  const { state, index } = context;
  const { paused } = state;
  const name = queue ?? ALL_TASKS;
  const entry = state.queues.byName.get(name);
  // A resume also ends the holds of handlers that postponed the queue or its groups.
  if (!shouldPause)
    for (const group of entry?.groups.values() ?? []) holdGroup(state.queues, group, 0);
  if (!shouldPause && entry !== undefined && entry.heldUntil !== 0) {
    entry.heldUntil = 0;
    markQueue(state.queues, entry);
  }
  if (paused.has(name) === shouldPause) return { code: 'ok', revision: index };
  if (shouldPause && paused.size >= MAX_PAUSES) return { code: 'tooManyPauses' };
  if (shouldPause) paused.set(name, state.nowMs);
  else paused.delete(name);
  if (!shouldPause) {
    context.placeable = true;
    state.queues.observer?.queueOpened(queue);
  }
  state.dirty.paused = true;
  const [before, after] = shouldPause ? ['active', 'paused'] : ['paused', 'active'];
  state.recorder.record(queue === null ? 'cluster' : 'queue', queue ?? '', before, after);
  return { code: 'ok', revision: index };
}

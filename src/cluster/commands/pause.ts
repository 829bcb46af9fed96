import { ALL_TASKS } from '../state/paused.js';
import type { ApplyContext } from '../state/state.js';
import type { Outcome } from '../../model/command.js';

/** Limited, because one record holds all pauses. */
export const MAX_PAUSES = 1000;

/** Pauses or resumes a handler, or with null all tasks. A repeat keeps the first time. */
export function pause(
  context: ApplyContext,
  handler: string | null,
  shouldPause: boolean,
): Outcome {
  const { state, index } = context;
  const { paused } = state;
  const name = handler ?? ALL_TASKS;
  if (paused.has(name) === shouldPause) return { code: 'ok', revision: index };
  if (shouldPause && paused.size >= MAX_PAUSES) return { code: 'tooManyPauses' };
  if (shouldPause) paused.set(name, state.nowMs);
  else paused.delete(name);
  if (!shouldPause) context.placeable = true;
  state.dirty.paused = true;
  const [before, after] = shouldPause ? ['active', 'paused'] : ['paused', 'active'];
  state.recorder.record(handler === null ? 'cluster' : 'handler', handler ?? '', before, after);
  return { code: 'ok', revision: index };
}

import { EVERYTHING } from '../state/paused.js';
import type { Turn } from '../state/state.js';
import type { Outcome } from '../../model/command.js';

/** Limited, because one record holds all pauses. */
export const PAUSES_MAX = 1000;

/**
 * Pauses or resumes a handler; null stands for all tasks. Repeating a pause keeps its first time.
 */
export function pause(turn: Turn, handler: string | null, wanted: boolean): Outcome {
  const { state, index } = turn;
  const { paused } = state;
  const name = handler ?? EVERYTHING;
  if (paused.has(name) === wanted) return { code: 'ok', revision: index };
  if (wanted && paused.size >= PAUSES_MAX) return { code: 'tooManyPauses' };
  if (wanted) paused.set(name, state.nowMs);
  else paused.delete(name);
  if (!wanted) turn.placeable = true;
  state.changes.paused = true;
  const [before, after] = wanted ? ['active', 'paused'] : ['paused', 'active'];
  state.history.other(handler === null ? 'cluster' : 'handler', handler ?? '', before, after);
  return { code: 'ok', revision: index };
}

import type { Outcome } from '../../model/command.js';
import { lastClockSegment } from '../../model/dates.js';
import type { Turn } from '../state/state.js';

/** Beyond this the oldest stretch is dropped. */
const STRETCHES_MAX = 100;

/**
 * Begins a new stretch after the whole cluster was off for `downtimeMs`. With 0 it corrects the date of
 * the current stretch.
 */
export function setClock({ state, index }: Turn, downtimeMs: number, aheadMs: number): Outcome {
  const { stretches } = state;
  if (downtimeMs === 0) stretches.splice(-1, 1, { ...lastClockSegment(stretches), aheadMs });
  else {
    if (stretches.length === 0) stretches.push(lastClockSegment(stretches));
    stretches.push({ startAt: state.nowMs, downtimeMs, aheadMs });
  }
  if (stretches.length > STRETCHES_MAX) stretches.shift();
  return { code: 'ok', revision: index };
}

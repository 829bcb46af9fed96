import type { Outcome, CommandOf } from '../../model/command.js';
import { lastClockSegment } from '../../model/dates.js';
import type { ApplyContext } from '../state/state.js';

/** Beyond this the oldest clock segment is dropped. */
const MAX_CLOCK_SEGMENTS = 100;

/**
 * Starts a new clock segment after the whole cluster was down. If `downtimeMs` is 0, it only
 * corrects the date of the current segment.
 */
export function setClock(
  { state, index }: ApplyContext,
  { downtimeMs, aheadMs }: CommandOf<'setClock'>,
): Outcome {
  const { clockSegments } = state;
  if (downtimeMs === 0)
    clockSegments.splice(-1, 1, { ...lastClockSegment(clockSegments), aheadMs });
  else {
    if (clockSegments.length === 0) clockSegments.push(lastClockSegment(clockSegments));
    clockSegments.push({ startAt: state.nowMs, downtimeMs, aheadMs });
  }
  if (clockSegments.length > MAX_CLOCK_SEGMENTS) clockSegments.shift();
  return { code: 'ok', revision: index };
}

import { describeWaits } from '../../model/steps/history.ts';
import type { Call, RunEnd } from './calls.ts';
import type { Phase } from './phase.ts';

/**
 * Decides how a run of a handler ends (steps.ts), once no step's body is running and no write is
 * under way. `calls` has the calls that still need an answer. Returns null if the handler is still
 * busy with code outside its steps.
 */
export function findRunEnd(
  { abortion, handlerEnd, stop }: Phase,
  calls: readonly Call[],
  historyLength: number,
  nextInputIndex: number,
): RunEnd | null {
  if (abortion !== null) return abortion;

  // After the handler has ended, its open waits no longer matter, but its steps must still finish.
  const isWaiting =
    handlerEnd === null
      ? calls.some(({ isAbandoned }) => !isAbandoned)
      : calls.some(({ kind }) => kind === 'step');
  if (!isWaiting && handlerEnd?.type !== 'continued') return handlerEnd;

  // The task needs another run, because it waits or has called `continueAsNew`.
  if (stop !== null) return { type: 'stopped', reason: stop.reason };
  if (!isWaiting) {
    const request = { length: historyLength, nextInputIndex };
    return { type: 'suspended', request, waits: 'its next run' };
  }

  // No body is running, so an open step is waiting for its next try.
  const waits = describeWaits(
    calls.map(({ kind, name }) => ({ kind: kind === 'step' ? 'backoff' : kind, name })),
  );
  return { type: 'suspended', request: { length: historyLength }, waits };
}

/** Verifies the payloads that the start has skipped (storage/deferred-tables.ts). */
import { type Clock, pause } from '../../shared/clock.ts';

/** The check waits this long, so that it does not compete with the first calls after a start. */
const DELAY_MS = 1000;
/**
 * Each pause is as long as the slice before it, but at most this long. On a slow disk or a busy
 * machine, a slice consists mostly of waiting, and longer pauses would only delay the result.
 */
const MAX_PAUSE_MS = 20;

/** Runs the slices until the last one, or until `signal` aborts. Rejects with a StorageError. */
export async function runDeferredCheck(
  slices: AsyncIterable<void>,
  clock: Clock,
  signal: AbortSignal,
): Promise<void> {
  await pause(clock, DELAY_MS, signal);
  if (signal.aborted) return;

  let startedAt = clock.nowMs();
  for await (const _ of slices) {
    await pause(clock, Math.min(clock.nowMs() - startedAt, MAX_PAUSE_MS), signal);
    if (signal.aborted) return;
    startedAt = clock.nowMs();
  }
}

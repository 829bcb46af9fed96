import type { Duration } from '../../model/text/durations.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { Verification } from '../../protocol/schemas/managers.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import { parseDurationOption } from '../duration.ts';

/** The options of `verify`. */
export interface VerifyOptions {
  /** How long to wait for the digests: `'10m'` (the default), or milliseconds. */
  readonly wait?: Duration;
}

interface VerifyCalls {
  start(): Promise<Verification>;
  get(revision: number): Promise<Verification>;
}

const MIN_POLL_MS = 25;
const MAX_POLL_MS = 1000;
const MAX_ATTEMPTS = 3;

/**
 * Has the managers compare the digests of their states, and polls for the result. Starts again if a
 * restart or a snapshot has interrupted the comparison.
 */
export async function verifyState(
  calls: VerifyCalls,
  clock: Clock,
  { wait = '10m' }: VerifyOptions,
): Promise<Verification> {
  const deadlineAt = clock.nowMs() + parseDurationOption('wait', wait);
  const hasTime = (): boolean => clock.nowMs() < deadlineAt;
  for (let attempt = 1; ; attempt++) {
    try {
      let result = await calls.start();
      let pollMs = MIN_POLL_MS;
      while (!result.done && hasTime()) {
        await sleep(clock, pollMs);
        pollMs = Math.min(2 * pollMs, MAX_POLL_MS);
        result = await calls.get(result.revision);
      }

      const wasInterrupted =
        result.outcome === 'incomplete' &&
        result.managers.some(({ status }) => status === 'skipped');
      const shouldStartAgain = wasInterrupted && attempt < MAX_ATTEMPTS && hasTime();
      if (!shouldStartAgain) return result;
    } catch (error) {
      const isLost = error instanceof QuorateError && error.code === 'verificationNotFound';
      if (!isLost || attempt === MAX_ATTEMPTS) throw error;
    }
  }
}

/** Decides whether a step that has thrown is tried again, and after which delay. */
import { createHash } from 'node:crypto';
import { checkOptions } from '../../client/check-options.ts';
import { parseDurationOption } from '../../client/duration.ts';
import { getDefaultMaxDelay, TASK_ROWS } from '../../model/options/task.ts';
import { MAX_ENTRY_ERROR_CHARS, MAX_WAIT_MS } from '../../model/steps/history.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import type { StepOptions } from '../../protocol/handlers.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { encodeValue } from '../../shared/payload.ts';
import { errorToOutcome } from '../executors/errors.ts';
import type { SecretMask } from '../executors/secret-mask.ts';
import type { NewEntry } from './history.ts';
import { storeError } from './values/stored-errors.ts';

export interface RetryPolicy {
  readonly maxAttempts: number;
  /** Whether the step itself sets `maxAttempts: 1`. A 1 inherited from the task does not count. */
  readonly isAtMostOnce: boolean;
  readonly backoff: { readonly delay: number; readonly maxDelay: number; readonly jitter: number };
}

/**
 * An `undo` often calls the API whose outage has failed its task, so the options that have just
 * proved too impatient must not apply to the `undo`. These tries take just under an hour.
 */
export const UNDO_POLICY: RetryPolicy = {
  maxAttempts: 20,
  isAtMostOnce: false,
  backoff: { delay: 1000, maxDelay: 300_000, jitter: 0.1 },
};

/** Merges a step's options with those of its task. Throws if the options are not valid. */
export function toRetryPolicy(task: Assignment, options: StepOptions = {}): RetryPolicy {
  checkOptions('step', options, {
    maxAttempts: true,
    backoff: true,
    undo: true,
    irreversible: true,
    added: true,
  });
  const { maxAttempts = task.maxStepAttempts ?? task.maxAttempts, backoff: own = {} } = options;
  if (!Number.isSafeInteger(maxAttempts) || maxAttempts < 1)
    throw new RangeError(`maxAttempts: expected a whole number from 1, got ${maxAttempts}`);

  checkOptions('backoff', own, { delay: true, maxDelay: true, jitter: true });
  const inherited = task.backoff ?? TASK_ROWS.backoff.default;
  const delay = parseDurationOption('backoff.delay', own.delay ?? inherited.delay);
  const defaultMaxDelay = own.delay === undefined ? inherited.maxDelay : getDefaultMaxDelay(delay);
  const maxDelay = parseDurationOption('backoff.maxDelay', own.maxDelay ?? defaultMaxDelay);
  const { jitter = inherited.jitter } = own;
  if (!(jitter >= 0 && jitter <= 1))
    throw new RangeError(`backoff.jitter: expected a number from 0 to 1, got ${jitter}`);

  return {
    maxAttempts,
    isAtMostOnce: options.maxAttempts === 1,
    backoff: { delay, maxDelay, jitter },
  };
}

/** One run of a step's body. */
export interface Try {
  readonly policy: RetryPolicy;
  readonly idempotencyKey: string;
  /** 1 for the first. */
  readonly attempt: number;
  /**
   * A cancel has aborted the step's signal. The error of this try does not count, and the managers
   * end the step's backoff.
   */
  readonly isCancelled: boolean;
}

/** The entry for a try that has thrown: a backoff, or the failure of the step. */
export function describeFailedTry(
  failed: Try,
  thrown: unknown,
  mask: SecretMask,
): Omit<NewEntry, 'name'> {
  const { state, result, postpone } = errorToOutcome(thrown);
  // A try that was postponed or cancelled does not count towards `maxAttempts`.
  const isFree = state === 'released' || failed.isCancelled;
  const wasLastTry = !isFree && failed.attempt >= failed.policy.maxAttempts;
  if (result.nonRetryable || wasLastTry)
    return { ...describeFailure(thrown, mask), tries: failed.attempt };

  const postponesOthers = postpone?.queue || postpone?.group;
  const scope = postpone?.queue ? 'queue' : 'group';
  return {
    kind: 'backoff',
    error: summarize(thrown, mask),
    tries: failed.attempt - (isFree ? 1 : 0),
    delay: postpone?.delay ?? computeBackoff(failed),
    ...(isFree && { isPostponed: true }),
    ...(postponesOthers && { postpone: scope }),
  };
}

export const describeFailure = (thrown: unknown, mask: SecretMask): Omit<NewEntry, 'name'> => ({
  kind: 'failure',
  error: summarize(thrown, mask),
  payload: encodeValue(storeError(thrown, mask)) as SerializedValue,
});

const summarize = (thrown: unknown, mask: SecretMask): string =>
  mask.text(errorToOutcome(thrown).result.error ?? '').slice(0, MAX_ENTRY_ERROR_CHARS);

/** The delay doubles with each try. The jitter comes from a hash, so it needs no random source. */
function computeBackoff({ policy, idempotencyKey, attempt }: Try): number {
  const { delay, maxDelay, jitter } = policy.backoff;
  // The exponent is capped, because a delay of 0 times Infinity would be NaN.
  const doubled = delay * 2 ** Math.min(attempt - 1, 64);
  const hash = createHash('sha256').update(`${attempt} ${idempotencyKey}`).digest();
  const share = 1 - (jitter * hash.readUInt32BE()) / 2 ** 32;
  return Math.round(share * Math.min(doubled, Math.max(delay, maxDelay), MAX_WAIT_MS));
}

/**
 * The errors with which a handler and its worker signal to each other, and their effect on an
 * attempt.
 */

import { checkOptions } from '../../client/check-options.ts';
import { parseDelayOption } from '../../client/duration.ts';
import {
  MAX_POSTPONE_MS,
  type Postponement,
  RETRY_AFTER_ERROR,
} from '../../model/tasks/attempts.ts';
import type { Duration } from '../../model/text/durations.ts';
import { toMilliseconds } from '../../model/text/durations.ts';
import { shareAcrossCopies } from '../../model/util/instanceof.ts';
import { describeThrown, isError, readProperty } from './describe-thrown.ts';
import { createOutcome, type ExecutionOutcome, type StopReason, safeString } from './executor.ts';

/**
 * Throw this from a handler when a retry would fail too. The task then fails at once, even if it
 * has attempts left. Any error with `nonRetryable: true` has the same effect.
 */
export class NonRetryableError extends Error {
  /** Marks the error for the worker. */
  readonly nonRetryable = true;
  /** Takes the arguments of `Error`. */
  constructor(message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'NonRetryableError';
  }
}
shareAcrossCopies(NonRetryableError, 'NonRetryableError');

/** A NonRetryableError with a code of docs/reference/task-errors.md. */
export const codedError = (code: string, message: string): Error =>
  Object.assign(new NonRetryableError(message), { code });

/**
 * Throw this from a handler when there is nothing to do. The task ends as skipped, and so do the
 * tasks that need it to succeed. The workflow can still succeed.
 */
export class SkipError extends NonRetryableError {
  /** Marks the error for the cluster. */
  readonly code = 'skipped';
  /** Takes the arguments of `Error`. */
  constructor(message = 'there is nothing to do', options?: ErrorOptions) {
    super(message, options);
    this.name = 'SkipError';
  }
}
shareAcrossCopies(SkipError, 'SkipError');

/** Global, because the `quorate` command and a handler module each have a copy of this code. */
const POSTPONE = Symbol.for('quorate.postpone');
const RETRY_AFTER = Symbol.for('quorate.retryAfter');

/**
 * The options of `PostponeError` and `RetryAfterError`. If you delay a whole queue or group, you
 * can end that delay early by resuming the queue or group.
 */
export interface DelayOptions extends ErrorOptions {
  /**
   * No task of the queue starts until the delay is over. Other queues with the same `limitedBy`
   * continue.
   */
  readonly queue?: boolean;
  /**
   * No task of the task's group starts until the delay is over. If the task has no group, only the
   * task itself waits.
   */
  readonly group?: boolean;
}

function nameScope({ queue, group }: Postponement): string {
  if (queue) return 'queue';
  return group ? 'group' : 'task';
}

function parseDelay(owner: string, delay: Duration, options: DelayOptions): Postponement {
  checkOptions(owner, options, { cause: true, queue: true, group: true });
  const ms = parseDelayOption(owner, delay);
  return {
    delay: Math.min(toMilliseconds(ms), MAX_POSTPONE_MS),
    queue: options.queue === true,
    ...(options.group === true && { group: true }),
  };
}

/**
 * Throw this from a handler to run the task again after a delay, without using up an attempt. The
 * task goes behind the tasks that are already waiting, unless you postpone its whole queue or
 * group.
 */
export class PostponeError extends Error {
  /**
   * `delay` is a string like `'30s'`, or milliseconds. More than a year counts as a year.
   *
   * @throws QuorateError invalidRequest if it is not a duration.
   */
  constructor(delay: Duration, options: DelayOptions = {}) {
    const postpone = parseDelay('PostponeError', delay, options);
    super(`the ${nameScope(postpone)} is postponed by ${postpone.delay} ms`, options);
    this.name = 'PostponeError';
    Object.defineProperty(this, POSTPONE, { value: postpone });
  }
}
shareAcrossCopies(PostponeError, 'PostponeError');

/**
 * Throw this from a handler when it has failed and you know when to try again, for example from a
 * `Retry-After` header. The error uses up an attempt like any other error, but its delay replaces
 * the backoff.
 */
export class RetryAfterError extends Error {
  /**
   * `delay` is as for `PostponeError`.
   *
   * @throws QuorateError invalidRequest if it is not a duration.
   */
  constructor(message: string, delay: Duration, options: DelayOptions = {}) {
    super(message, options);
    this.name = RETRY_AFTER_ERROR;
    Object.defineProperty(this, RETRY_AFTER, { value: parseDelay(this.name, delay, options) });
  }
}
shareAcrossCopies(RetryAfterError, 'RetryAfterError');

/**
 * When an attempt must stop, the handler's signal is aborted with this error as its reason. After a
 * cancel, steps and waits also throw this error.
 */
export class StoppedError extends Error {
  /** Why the attempt must stop. */
  readonly reason: StopReason;
  /** Only the worker needs to create this error. `text` becomes the message. */
  constructor(reason: StopReason, text: string) {
    super(text);
    this.name = 'StoppedError';
    this.reason = reason;
  }
}
shareAcrossCopies(StoppedError, 'StoppedError');

/**
 * Tells a handler that it has been suspended. The task will continue later, or end,
 * without this call of the handler. Open and later steps throw this error so that the handler can
 * release any locks that it holds around them. Nothing is stored any more, so rethrow the error if
 * you catch it.
 */
export class SuspendedError extends Error {
  /** The name of the class. */
  override readonly name = 'SuspendedError';
}
shareAcrossCopies(SuspendedError, 'SuspendedError');

export const isPostponement = (error: unknown): boolean => readDelay(error, POSTPONE) !== null;

/**
 * The errors that were thrown while a task's input was checked against its schema. They mark the
 * attempt as rejected, which the same kind of error from inside a handler does not.
 */
export const schemaErrors = new WeakSet<object>();

function readDelay(error: unknown, kind: symbol): Postponement | null {
  const postpone = readProperty(error, kind);
  return typeof readProperty(postpone, 'delay') === 'number' ? (postpone as Postponement) : null;
}

/** The outcome of an attempt whose handler threw `error`. With `isFinal` it is not retried. */
export function errorToOutcome(error: unknown, isFinal = false): ExecutionOutcome {
  const postpone = readDelay(error, POSTPONE);
  if (postpone !== null)
    return {
      ...createOutcome('released', { error: safeString(readProperty(error, 'message')) }),
      postpone,
    };

  const outcome = createOutcome('failed', {
    ...describeThrown(error),
    nonRetryable: isFinal || isNonRetryable(error),
  });

  const retryAfter = readDelay(error, RETRY_AFTER);
  if (retryAfter !== null) return { ...outcome, postpone: retryAfter };
  return schemaErrors.has(error as object) ? { ...outcome, rejected: true } : outcome;
}

export function isNonRetryable(error: unknown): boolean {
  try {
    return isError(error) && (error as { readonly nonRetryable?: unknown }).nonRetryable === true;
  } catch {
    return false;
  }
}

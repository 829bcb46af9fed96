import { types } from 'node:util';
import { checkOptions } from '../../client/check-options.js';
import { parseDurationOption } from '../../client/duration.js';
import { deserializeError } from '../../client/errors.js';
import { MAX_POSTPONE_MS, type Postponement } from '../../model/attempts.js';
import { toMilliseconds } from '../../model/durations.js';
import {
  type ErrorReport,
  formatErrorChain,
  formatTitle,
  omitStacks,
} from '../../model/error-text.js';
import type { AttemptResult, SerializedError, StackFrame } from '../../model/model.js';
import { shareAcrossCopies } from '../../model/shared-class.js';
import { parseStack } from '../../shared/v8-stack.js';
import { createOutcome, type ExecutionOutcome, type StopReason, safeString } from './executor.js';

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

/** The options of `PostponeError` and `RetryAfterError`. `resume` ends a wait of a queue or group. */
export interface DelayOptions extends ErrorOptions {
  /** No task of the queue starts until the delay is over. */
  readonly queue?: boolean;
  /**
   * No task of the task's group starts until the delay is over. If the task has no group, only the
   * task itself waits.
   */
  readonly group?: boolean;
}

function parseDelay(owner: string, delay: number | string, options: DelayOptions): Postponement {
  checkOptions(owner, options, { cause: true, queue: true, group: true });
  const ms = parseDurationOption(owner, typeof delay === 'number' ? Math.max(0, delay) : delay);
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
  constructor(delay: number | string, options: DelayOptions = {}) {
    const postpone = parseDelay('PostponeError', delay, options);
    const subject = postpone.queue ? 'queue' : postpone.group ? 'group' : 'task';
    super(`the ${subject} is postponed by ${postpone.delay} ms`, options);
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
  constructor(message: string, delay: number | string, options: DelayOptions = {}) {
    super(message, options);
    this.name = 'RetryAfterError';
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
  /** The worker creates it. `text` becomes the message. */
  constructor(reason: StopReason, text: string) {
    super(text);
    this.name = 'StoppedError';
    this.reason = reason;
  }
}
shareAcrossCopies(StoppedError, 'StoppedError');

/**
 * Tells a handler that its current run is over. The task will continue in a later run, or end,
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

/** Whether the error is a PostponeError or a RetryAfterError. */
export const asksForDelay = (error: unknown): boolean =>
  isPostponement(error) || readDelay(error, RETRY_AFTER) !== null;

/**
 * The errors that were thrown while a task's input was checked against its schema. They mark the
 * attempt as rejected, which the same kind of error from inside a handler does not.
 */
export const schemaErrors = new WeakSet<object>();

/** The stacks of errors from other languages. */
export const foreignFrames = new WeakMap<Error, readonly StackFrame[]>();

function readDelay(error: unknown, kind: symbol): Postponement | null {
  const postpone = readProperty(error, kind);
  return typeof readProperty(postpone, 'delay') === 'number' ? (postpone as Postponement) : null;
}

/** How many errors are reported: the thrown one and its causes. */
const MAX_CHAIN_LENGTH = 5;
/** How many errors of AggregateErrors are reported, in the whole chain. */
const MAX_MEMBERS = 3;
export const MAX_MESSAGE_CHARS = 4096;
const MAX_NAME_CHARS = 256;
const MAX_FRAMES = 32;
/** The names and files in one stack have at most this length together. */
const MAX_STACK_CHARS = 4096;
const MAX_FRAME_CHARS = 1000;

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

/** Under Jest, the errors of Node.js itself are not instances of the global Error. */
export const isError = (value: unknown): value is Error =>
  value instanceof Error || types.isNativeError(value);

/**
 * Maps each serialized error chain to the error that was thrown. Masking secrets or crossing a
 * thread copies the chain, so the original error is not exposed in those cases.
 */
const originals = new WeakMap<readonly SerializedError[], Error>();

/** The error of a failed attempt: the thrown one if possible. */
export function resultToError({ errors, error, exitCode, signal }: AttemptResult<unknown>): Error {
  if (errors.length === 0)
    return new Error(error ?? (signal === null ? `exit code ${exitCode}` : `signal ${signal}`));
  return (
    originals.get(errors) ??
    Object.assign(deserializeError(errors), { stack: formatErrorChain({ error, errors }) })
  );
}

/**
 * Describes a thrown value and its causes. The value can be anything, and even reading its
 * properties can throw. Long texts are cut only at their end, because the masking of secrets looks
 * for a partial secret only there.
 */
export function describeThrown(thrown: unknown): ErrorReport {
  const chain: SerializedError[] = [];
  let room = MAX_MEMBERS;
  try {
    let next = thrown;
    do {
      const members = getMembers(next).slice(0, room).map(serialize);
      room -= members.length;
      const error = serialize(next);
      if (chain.length === 0 && !isError(next))
        chain.push({ ...error, message: `the handler threw ${error.message}` });
      // Skip empty causes: the HTTP library `got` gives its errors an empty object as their cause.
      else if (isError(next) || error.message !== PLAIN_OBJECT || error.status !== undefined)
        chain.push(members.length === 0 ? error : { ...error, members });

      next = isError(next) ? next.cause : undefined;
    } while (next !== undefined && chain.length < MAX_CHAIN_LENGTH);
  } catch {
    // Keep the part of the chain that could be read.
  }

  if (chain.length === 0)
    return { error: 'the handler threw something that cannot be described', errors: [] };

  const errors = chain.map(shorten);
  if (isError(thrown)) originals.set(errors, thrown);
  return { error: summarize(chain), errors };
}

/**
 * Summarizes a chain as "A, caused by B, including C": the thrown error, its root cause, and the
 * root cause's first member. A part is left out if the text already contains its message.
 */
function summarize(chain: readonly SerializedError[]): string {
  const root = chain.at(-1) as SerializedError;
  let text = formatTitle(chain[0] as SerializedError);
  for (const [relation, error] of [
    ['caused by', root],
    ['including', root.members?.[0]],
  ] as const)
    if (
      error !== undefined &&
      error !== chain[0] &&
      !text.includes(formatTitle({ ...error, name: '' }))
    )
      text += `${/[:.]$/.test(text) ? '' : ','} ${relation} ${formatTitle(error)}`;
  return text;
}

const shorten = (error: SerializedError): SerializedError => ({
  ...error,
  message: error.message.slice(0, MAX_MESSAGE_CHARS),
  ...(error.members && { members: error.members.map(shorten) }),
});

function serialize(value: unknown): SerializedError {
  const status = findStatus(value);
  const known = status === undefined ? null : { status };
  if (!isError(value)) return { name: '', message: formatValue(value), code: null, ...known };

  const message = safeString(value.message);
  const code = readProperty(value, 'code');
  const frames = limitFrames(
    foreignFrames.get(value) ?? readFrames(readProperty(value, 'stack'), message),
  );

  return {
    name: safeString(value.name).slice(0, MAX_NAME_CHARS),
    message,
    code:
      typeof code === 'string'
        ? code.slice(0, MAX_NAME_CHARS)
        : Number.isFinite(code)
          ? (code as number)
          : null,
    ...known,
    ...(frames.length > 0 && { frames }),
  };
}

function readFrames(stack: unknown, message: string): StackFrame[] {
  if (typeof stack !== 'string') return [];
  // The stack begins with the message, whose lines may look like frames.
  const text = omitStacks(message) === message ? stack : stack.replace(message, '');
  return parseStack(text);
}

/** A frame is kept or dropped as a whole, so that no part of a secret escapes the mask. */
function limitFrames(frames: readonly StackFrame[]): StackFrame[] {
  let room = MAX_STACK_CHARS;
  return frames.slice(0, MAX_FRAMES).filter(({ functionName, file }) => {
    const chars = functionName.length + file.length;
    if (chars > Math.min(room, MAX_FRAME_CHARS)) return false;
    room -= chars;
    return true;
  });
}

const PLAIN_OBJECT = '[object Object]';
/** The fields of a thrown plain object that are stored. Others may hold a request's credentials. */
const ERROR_FIELDS = ['name', 'type', 'code', 'error', 'reason', 'message'];

function formatValue(value: unknown): string {
  const text = safeString(value);
  try {
    const fields = text === PLAIN_OBJECT ? JSON.stringify(value, ERROR_FIELDS) : '{}';
    // JSON.stringify returns undefined if the value's toJSON does.
    return fields === undefined || fields === '{}' ? text : fields;
  } catch {
    return text;
  }
}

/** Where libraries put the status of an HTTP or SMTP response. */
const STATUS_PATHS = [
  ['status'],
  ['statusCode'],
  ['responseCode'],
  ['response', 'status'],
  ['response', 'statusCode'],
  ['$metadata', 'httpStatusCode'],
  ['output', 'statusCode'],
];

function findStatus(error: unknown): number | undefined {
  return STATUS_PATHS.map((path) => path.reduce(readProperty, error) as number).find(
    (status) => Number.isInteger(status) && status >= 300 && status <= 599,
  );
}

function getMembers(error: unknown): unknown[] {
  const members = readProperty(error, 'errors');
  if (!Array.isArray(members)) return [];
  // Validation errors have an `errors` field too, but it holds user data, which must not be stored.
  const isAggregate = readProperty(error, 'name') === 'AggregateError';
  return members.slice(0, MAX_MEMBERS).filter((member) => isAggregate || isError(member));
}

export function readProperty(value: unknown, name: PropertyKey): unknown {
  try {
    return Reflect.get(Object(value), name);
  } catch {
    return undefined;
  }
}

export function isNonRetryable(error: unknown): boolean {
  try {
    return isError(error) && (error as { readonly nonRetryable?: unknown }).nonRetryable === true;
  } catch {
    return false;
  }
}

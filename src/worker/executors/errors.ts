import { types } from 'node:util';
import { checkOptions } from '../../client/check-options.js';
import { deserializeError } from '../../client/errors.js';
import type { AttemptResult, SerializedError } from '../../model/model.js';
import { parseDurationOption } from '../../client/duration.js';
import { CAUSE_PREFIX, MEMBER_PREFIX, STATUS_PREFIX } from '../../model/error-text.js';
import { MAX_POSTPONE_MS } from '../../model/attempts.js';
import { type ExecutionOutcome, createOutcome, MAX_ERROR_CHARS, safeString } from './executor.js';

/**
 * A handler throws this when a retry would fail, too. Its task then fails at once, even if it has
 * attempts left. Any error with `nonRetryable: true` has the same effect.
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

/** Global, because the `quorate` command and a handler module each have a copy of this code. */
const POSTPONE = Symbol.for('quorate.postpone');

/**
 * A handler throws this to run again after `delay` (`'30s'`, or milliseconds; at most a year),
 * without using an attempt. With `queue: true`, no task of its queue starts until then. The
 * constructor throws `invalidRequest` if `delay` is not a duration.
 */
export class PostponeError extends Error {
  /**
   * `delay` is a string like `'30s'`, or milliseconds.
   *
   * @throws QuorateError invalidRequest if it is not a duration.
   */
  constructor(delay: number | string, options: ErrorOptions & { readonly queue?: boolean } = {}) {
    checkOptions('PostponeError', options, { cause: true, queue: true });
    const requestedMs = parseDurationOption(
      'PostponeError',
      typeof delay === 'number' ? Math.max(0, delay) : delay,
    );
    const postpone = {
      delay: Math.min(Math.ceil(requestedMs), MAX_POSTPONE_MS),
      queue: options.queue === true,
    };
    super(`the ${postpone.queue ? 'queue' : 'task'} is postponed by ${postpone.delay} ms`, options);
    this.name = 'PostponeError';
    Object.defineProperty(this, POSTPONE, { value: postpone });
  }
}

/** The errors of input schemas. The same error from inside a handler is not a rejection. */
export const schemaErrors = new WeakSet<object>();

function toPostponement(error: unknown): ExecutionOutcome | null {
  try {
    const postpone = Reflect.get(Object(error), POSTPONE) as ExecutionOutcome['postpone'];
    if (typeof postpone?.delay !== 'number') return null;
    return { ...createOutcome('released', { error: (error as Error).message }), postpone };
  } catch {
    return null;
  }
}

/** How many errors are reported: the thrown one and its causes. */
const MAX_CHAIN_LENGTH = 5;
/** How many errors of an AggregateError are reported. */
const MAX_MEMBERS = 3;
const MAX_MESSAGE_CHARS = 4096;
const MAX_NAME_CHARS = 256;

/** The outcome of an attempt whose handler threw `error`. */
export function errorToOutcome(error: unknown): ExecutionOutcome {
  const outcome =
    toPostponement(error) ??
    createOutcome('failed', {
      error: formatErrorChain(error),
      errors: toErrorChain(error),
      nonRetryable: isNonRetryable(error),
    });
  return schemaErrors.has(error as object) ? { ...outcome, rejected: true } : outcome;
}

/** Under Jest, the errors of Node.js itself are not instances of the global Error. */
const isError = (value: unknown): value is Error =>
  value instanceof Error || types.isNativeError(value);

/** Thrown errors by their serialized form. Masking or a thread copies that, and so hides them. */
const originals = new WeakMap<readonly SerializedError[], Error>();

/** The error of a failed attempt: the thrown one if possible. */
export function resultToError({ errors, error, exitCode, signal }: AttemptResult): Error {
  if (errors.length === 0)
    return new Error(error ?? (signal === null ? `exit code ${exitCode}` : `signal ${signal}`));
  return originals.get(errors) ?? Object.assign(deserializeError(errors), { stack: error ?? '' });
}

/** Describes the error and its causes, with their stacks. model/error-text.ts reads this text. */
export function formatErrorChain(error: unknown): string {
  try {
    if (!isError(error)) return `the handler threw ${formatThrown(error)}`;
    let text = formatStack(error) + formatMembers(error);
    let { cause } = error;
    for (let depth = 1; cause !== undefined && depth < MAX_CHAIN_LENGTH; depth++) {
      const description = formatThrown(cause);
      // got gives its errors an empty object as their cause.
      if (description !== PLAIN_OBJECT)
        text += `\n${CAUSE_PREFIX}${description}${formatMembers(cause)}`;
      cause = isError(cause) ? cause.cause : undefined;
    }
    return text;
  } catch {
    return 'the handler threw something that cannot be described';
  }
}

function formatStack(error: Error): string {
  const head = `${error.name}: ${error.message}`;
  const stack = typeof error.stack === 'string' ? error.stack : head;
  const text = stack.startsWith(error.name) ? stack : `${head}\n${stack}`;
  return shortenMessage(text) + formatStatus(error);
}

/** Keeps the frames from being cut off. Drops only whole lines, so that secrets are still found. */
function shortenMessage(stack: string): string {
  if (stack.length <= MAX_ERROR_CHARS) return stack;
  const cut = stack.lastIndexOf('\n', MAX_ERROR_CHARS / 2);
  const frames = stack.indexOf('\n    at ');
  return cut > 0 && frames > cut ? `${stack.slice(0, cut)}\n...${stack.slice(frames)}` : stack;
}

function formatThrown(value: unknown): string {
  try {
    return isError(value) ? formatStack(value) : formatValue(value) + formatStatus(value);
  } catch {
    return safeString(value);
  }
}

const PLAIN_OBJECT = '[object Object]';
/** Of a plain object, only these fields are stored: others may be a request with its credentials. */
const ERROR_FIELDS = ['name', 'type', 'code', 'error', 'reason', 'message'];

function formatValue(value: unknown): string {
  const text = safeString(value);
  const fields = text === PLAIN_OBJECT ? JSON.stringify(value, ERROR_FIELDS) : '{}';
  return fields === '{}' ? text : fields;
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

function formatStatus(error: unknown): string {
  for (const path of STATUS_PATHS) {
    const status = path.reduce(readProperty, error) as number;
    if (Number.isInteger(status) && status >= 300 && status <= 599)
      return `\n${STATUS_PREFIX}${status}`;
  }
  return '';
}

function formatMembers(error: unknown): string {
  const members = readProperty(error, 'errors');
  if (!Array.isArray(members)) return '';
  // Validators have an `errors` too, which holds data.
  const isAggregate = readProperty(error, 'name') === 'AggregateError';
  return members
    .slice(0, MAX_MEMBERS)
    .filter((member) => isAggregate || isError(member))
    .map((member) => `\n${MEMBER_PREFIX}${formatThrown(member)}`)
    .join('');
}

function readProperty(value: unknown, name: string): unknown {
  try {
    return Reflect.get(Object(value), name);
  } catch {
    return undefined;
  }
}

/** The value can be anything, and reading its properties can throw. */
function toErrorChain(error: unknown): SerializedError[] {
  const chain: SerializedError[] = [];
  try {
    for (let next = error; isError(next) && chain.length < MAX_CHAIN_LENGTH; next = next.cause) {
      const { name, message } = next;
      const { code } = next as { readonly code?: unknown };
      const known = typeof code === 'number' ? Number.isFinite(code) : typeof code === 'string';
      chain.push({
        name: String(name).slice(0, MAX_NAME_CHARS),
        message: String(message).slice(0, MAX_MESSAGE_CHARS),
        code: known
          ? typeof code === 'string'
            ? code.slice(0, MAX_NAME_CHARS)
            : (code as number)
          : null,
      });
    }
  } catch {
    // Keep the part of the chain that could be read.
  }
  if (chain.length > 0) originals.set(chain, error as Error);
  return chain;
}

function isNonRetryable(error: unknown): boolean {
  try {
    return isError(error) && (error as { readonly nonRetryable?: unknown }).nonRetryable === true;
  } catch {
    return false;
  }
}

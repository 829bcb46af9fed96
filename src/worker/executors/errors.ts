import { types } from 'node:util';
import { deserializeError } from '../../client/errors.js';
import type { AttemptResult, SerializedError } from '../../model/model.js';
import { type ExecutionOutcome, createOutcome, safeString } from './executor.js';

/**
 * A handler throws this when a retry would fail, too. Its task then fails at once, even if it has
 * attempts left. Any error with `nonRetryable: true` has the same effect.
 */
export class NonRetryableError extends Error {
  readonly nonRetryable = true;
  constructor(message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'NonRetryableError';
  }
}

/** How many errors are reported: the thrown one and its causes. */
const MAX_CHAIN_LENGTH = 5;
const MAX_MESSAGE_CHARS = 4096;
const MAX_NAME_CHARS = 256;

/** The outcome of an attempt whose handler threw `error`. */
export function errorToOutcome(error: unknown): ExecutionOutcome {
  return createOutcome('failed', {
    error: formatErrorChain(error),
    errors: toErrorChain(error),
    nonRetryable: isNonRetryable(error),
  });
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

/** Describes the error and its causes, with their stacks. */
export function formatErrorChain(error: unknown): string {
  try {
    if (!isError(error)) return `the handler threw ${safeString(error)}`;
    let text = formatStack(error);
    let { cause } = error;
    for (let depth = 1; cause !== undefined && depth < MAX_CHAIN_LENGTH; depth++) {
      text += `\ncaused by: ${formatCause(cause)}`;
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
  return stack.startsWith(error.name) ? stack : `${head}\n${stack}`;
}

function formatCause(cause: unknown): string {
  try {
    return isError(cause) ? formatStack(cause) : safeString(cause);
  } catch {
    return safeString(cause);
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

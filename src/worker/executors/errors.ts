import type { Thrown } from '../../model/model.js';
import { type AttemptEnding, ending, thrownText } from './executor.js';

/**
 * A handler throws this when another try would fail, too. Its task then fails at once, even if it
 * has tries left. Any error with `final: true` has the same effect.
 */
export class FinalError extends Error {
  readonly final = true;
  constructor(message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = 'FinalError';
  }
}

/** How many errors are reported: the thrown one and its causes. */
const CHAIN_MAX = 5;
const MESSAGE_CHARS_MAX = 4096;
const NAME_CHARS_MAX = 256;

/** The end of an attempt whose handler threw `error`. */
export function threw(error: unknown): AttemptEnding {
  return ending('failed', {
    error: describeThrown(error),
    thrown: chainOf(error),
    final: isFinal(error),
  });
}

/** Describes the error and its causes, with their stacks. */
export function describeThrown(error: unknown): string {
  try {
    if (!(error instanceof Error)) return `the handler threw ${thrownText(error)}`;
    let text = stackOf(error);
    let { cause } = error;
    for (let depth = 1; cause !== undefined && depth < CHAIN_MAX; depth++) {
      text += `\ncaused by: ${describeCause(cause)}`;
      cause = cause instanceof Error ? cause.cause : undefined;
    }
    return text;
  } catch {
    return 'the handler threw something that cannot be described';
  }
}

function stackOf(error: Error): string {
  const head = `${error.name}: ${error.message}`;
  const stack = typeof error.stack === 'string' ? error.stack : head;
  return stack.startsWith(error.name) ? stack : `${head}\n${stack}`;
}

function describeCause(cause: unknown): string {
  try {
    return cause instanceof Error ? stackOf(cause) : thrownText(cause);
  } catch {
    return thrownText(cause);
  }
}

/** The value can be anything, and reading its properties can throw. */
function chainOf(error: unknown): Thrown[] {
  const chain: Thrown[] = [];
  try {
    for (let next = error; next instanceof Error && chain.length < CHAIN_MAX; next = next.cause) {
      const { name, message } = next;
      const { code } = next as { readonly code?: unknown };
      const known = typeof code === 'number' ? Number.isFinite(code) : typeof code === 'string';
      chain.push({
        name: String(name).slice(0, NAME_CHARS_MAX),
        message: String(message).slice(0, MESSAGE_CHARS_MAX),
        code: known
          ? typeof code === 'string'
            ? code.slice(0, NAME_CHARS_MAX)
            : (code as number)
          : null,
      });
    }
  } catch {
    // Keep the part of the chain that could be read.
  }
  return chain;
}

function isFinal(error: unknown): boolean {
  try {
    return error instanceof Error && (error as { readonly final?: unknown }).final === true;
  } catch {
    return false;
  }
}

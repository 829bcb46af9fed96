import type { SerializedError } from '../model/task.ts';
import { formatErrorChain, formatStack } from '../model/tasks/error-text.ts';
import { shareAcrossCopies } from '../model/util/instanceof.ts';
import { API_ERRORS, type ErrorCode, QuorateError } from '../protocol/errors.ts';
import { InvalidInputError } from '../protocol/handlers.ts';
import type { SubmitResult } from '../protocol/schemas/task-requests.ts';
import type { TaskView } from '../protocol/schemas/tasks.ts';

/** The code of a rejected task. A code that this release does not know becomes `internal`. */
export const toErrorCode = ({ code }: { readonly code: string }): ErrorCode =>
  Object.hasOwn(API_ERRORS, code) ? (code as ErrorCode) : 'internal';

/**
 * Adds the id of a task to a QuorateError. It makes a copy, because several calls can share one
 * error.
 */
export function withTaskId(error: unknown, taskId: unknown): unknown {
  if (!(error instanceof QuorateError) || typeof taskId !== 'string') return error;
  const { code, message, retryAfterMs, path, reason } = error;
  return new QuorateError(code, message, retryAfterMs, { ...(path && { path, reason }), taskId });
}

/** Builds the result for a task that was rejected before any manager returned a result for it. */
export const toRejectedResult = (
  id: string,
  error: NonNullable<SubmitResult['error']>,
): SubmitResult => ({ id, state: null, existing: false, revision: 0, error });

/** The result of a task that the client itself has refused. Rethrows the errors of middleware. */
export function toRefusedResult(id: string, error: unknown): SubmitResult {
  if (error instanceof InvalidInputError)
    return toRejectedResult(id, { code: 'invalidRequest', detail: error.message });
  if (!(error instanceof QuorateError)) throw error;

  const { code, message: detail, path, reason } = error;
  return toRejectedResult(id, { code, detail, ...(path !== null && { path, reason }) });
}

/**
 * Some tasks of a submitMany() were rejected, and the other tasks were accepted. `code` is the code
 * of the first error.
 */
export class TasksRejectedError extends QuorateError {
  /** One result for each task, in the same order. `error` is null for an accepted task. */
  readonly results: readonly SubmitResult[];

  /** The client creates this error. At least one of `results` must have an `error`. */
  constructor(results: readonly SubmitResult[]) {
    const rejected = results.filter(({ error }) => error !== null);
    const first = rejected[0] as SubmitResult;
    const error = first.error as NonNullable<SubmitResult['error']>;
    const { detail, path, reason = detail } = error;

    const index = results.indexOf(first);
    const message = `${rejected.length} of ${results.length} tasks were rejected. The first, at index ${index}: ${detail}`;
    // The path of an invalid field begins with the index of its task, such as `[3, 'timeout']`.
    const field = path === undefined ? undefined : { path: [index, ...path], reason };
    super(toErrorCode(error), message, null, field);
    this.name = 'TasksRejectedError';
    this.results = results;
  }
}
// This makes `instanceof` work even if a program has loaded two copies of the package.
shareAcrossCopies(TasksRejectedError, 'TasksRejectedError');

/**
 * A task failed or was cancelled. This error has the message, `code` and `cause` of the error that
 * the handler threw, and its stack begins with the handler's stack.
 */
export class TaskFailedError extends Error {
  /** The code of the handler's error, or else `failed`, `timedOut`, `lost` or `cancelled`. */
  readonly code: string | number;
  /** The id of the task. */
  readonly taskId: string;
  readonly #task: TaskView;

  /** The client creates this error from the finished task. */
  constructor(task: TaskView) {
    const [first, ...causes] = task.result?.errors ?? [];
    const text = task.result?.error ?? `task ${task.id} ${task.state}`;
    super(
      first?.message ?? text,
      causes.length === 0 ? undefined : { cause: deserializeError(causes) },
    );

    this.name = 'TaskFailedError';
    this.code = first?.code ?? getOutcomeCode(task);
    this.taskId = task.id;
    this.#task = task;

    const handlerStack = formatErrorChain({ error: text, errors: task.result?.errors ?? [] });
    const where = task.nodeId === null ? '' : `, attempt ${task.attempt} on node ${task.nodeId}`;
    this.stack = `${handlerStack}\n    at task ${task.id}${where}${getFrames(this.stack ?? '')}`;
  }

  /** The finished task. */
  get task(): TaskView {
    return this.#task;
  }
}
shareAcrossCopies(TaskFailedError, 'TaskFailedError');

/** A stack without the message at its beginning. */
function getFrames(stack: string): string {
  const start = stack.indexOf('\n    at ');
  return start < 0 ? '' : stack.slice(start);
}

/**
 * The last attempt can have any outcome, because a task can also miss its deadline while it waits
 * for the next attempt. Such a task counts as `failed`, unless that attempt timed out or was lost.
 */
function getOutcomeCode({ state, attempts }: TaskView): string {
  if (state === 'cancelled') return state;
  const outcome = attempts.at(-1)?.outcome;
  return outcome === 'timedOut' || outcome === 'lost' ? outcome : 'failed';
}

/** Rebuilds an error with its stack and its causes. */
export function deserializeError([first, ...causes]: readonly SerializedError[]): Error {
  const { name, message, code, frames } = first as SerializedError;
  const error = new Error(
    message,
    causes.length === 0 ? undefined : { cause: deserializeError(causes) },
  );
  error.name = name || 'Error';
  error.stack = formatStack(`${error.name}: ${message}`, frames);
  return code === null ? error : Object.assign(error, { code });
}

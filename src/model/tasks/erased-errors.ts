/*
 * A workflow or a dependent may still need to know how a deleted task has ended. It does not need
 * the texts of that task's errors, which often quote the input, as in "no mailbox ann@example.com".
 */

import { type AttemptResult, NO_RESULT, type SerializedError, type Task } from '../task.ts';

const MESSAGE = 'the error was deleted with its task';

/** The status of the task, with only the classes and codes of its errors. */
export function eraseErrors({ options, status }: Task): Task['status'] {
  const attempts = status.attempts.map((attempt) => ({ ...attempt, reason: null, errors: [] }));
  const erased = { ...status, attempts, progress: null, logs: [], prefetchCancel: null };
  // The output of a program that has succeeded is its result.
  if (status.result === null || status.state === 'succeeded') return erased;

  const { exitCode, signal, nonRetryable, errors } = status.result;
  const code = errors[0]?.code ?? null;
  const result: AttemptResult = {
    ...NO_RESULT,
    exitCode,
    signal,
    nonRetryable,
    // The value of a workflow counts its members.
    value: options.kind === 'workflow' ? status.result.value : null,
    error: code === null ? MESSAGE : `${code}: ${MESSAGE}`,
    errors: errors.map(eraseError),
  };
  return { ...erased, result };
}

function eraseError({ name, code }: SerializedError): SerializedError {
  return { name, message: MESSAGE, code };
}

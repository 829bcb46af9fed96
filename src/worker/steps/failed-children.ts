/**
 * Carries the errors of child tasks, which `runChildren` has started, to their parent. The child's
 * worker adds the error's class and fields to its report, and the parent's worker rebuilds the
 * error for `getFailedChildren`.
 */
import { MAX_ERROR_DETAILS_CHARS } from '../../model/steps/history.ts';
import type { SerializedError } from '../../model/task.ts';
import type { FailedChild } from '../../protocol/handlers.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { ExecutionOutcome } from '../executors/executor.ts';
import { readPages } from '../executors/results.ts';
import type { SecretMask } from '../executors/secret-mask.ts';
import { hasExactValues } from '../executors/value-rule.ts';
import type { StepsHost } from './calls.ts';
import { toDerivedName } from './requests.ts';
import {
  restoreError,
  restoreExactError,
  type StoredError,
  storeError,
} from './values/stored-errors.ts';

/**
 * The size limit for all errors of one call together. A list of 10,000 failed children must still
 * fit into a step's value.
 */
const MAX_ERRORS_BYTES = 1 << 20;

/** Whether a task is a child. The `stepKey` of any other task begins with the task's own id. */
export const isChild = ({ taskId, stepKey = taskId }: Assignment): boolean =>
  !stepKey.startsWith(taskId);

/** Adds the class and the fields of what a child has thrown to its outcome. */
export function withDetails(
  outcome: ExecutionOutcome,
  thrown: unknown,
  mask: SecretMask,
): ExecutionOutcome {
  const [first] = outcome.result.errors;
  const stored = storeError(thrown, mask, MAX_ERROR_DETAILS_CHARS / 2);
  // A thrown value that is not an error, such as a string, has no classes and needs no details.
  if (first === undefined || !('classes' in stored)) return outcome;

  const { classes, symbolMarks } = stored;
  const fields = Object.entries(stored.fields);
  const encode = () => JSON.stringify({ classes, symbolMarks, fields: Object.fromEntries(fields) });
  while (encode().length > MAX_ERROR_DETAILS_CHARS) {
    if (fields.length === 0) return outcome;
    fields.pop();
  }

  const details = encode();
  // Change the error in place, because the worker's events look up the thrown error by the identity
  // of this chain.
  Object.assign(first, { details });
  // The details are JSON inside a JSON string, where escapes can double their length.
  return { ...outcome, bytes: outcome.bytes + 2 * details.length };
}

/** The name of the step that stores the failures of the children with this name. */
export const toFailuresStep = (name: string): string => toDerivedName('failed children of ', name);

/** Lists the children that have not succeeded. The entry at `entryIndex` has started them. */
export async function readFailedChildren(
  { port, errorClasses, assignment }: StepsHost,
  entryIndex: number,
): Promise<FailedChild[]> {
  const failed: FailedChild[] = [];
  let remainingBytes = MAX_ERRORS_BYTES;

  for await (const page of readPages((cursor) => port.readFailedChildren(entryIndex, cursor))) {
    for (const { id, state, error, errors = [] } of page) {
      const message = error ?? 'it was retried or deleted after it had failed';
      const code = state === 'cancelled' ? state : null;
      let stored = toStored(errors.length > 0 ? errors : [{ name: '', message, code }]);
      remainingBytes -= Buffer.byteLength(JSON.stringify(stored));
      if (remainingBytes < 0)
        stored = toStored([{ name: '', message: 'too many errors: see the task', code }]);

      // A child's id ends with its position in the list that the parent has passed.
      const index = Number(id.slice(id.lastIndexOf(':') + 1));
      // The list becomes a step's value, whose copy the handler tests, so this one needs no guard.
      const copy = hasExactValues(assignment)
        ? restoreExactError(stored, errorClasses, { onClassTested() {}, onFieldRead() {} })
        : restoreError(stored, errorClasses);
      failed.push({ index, id, error: copy as FailedChild['error'] });
    }
  }

  return failed;
}

function toStored([first, ...causes]: readonly SerializedError[]): StoredError {
  const { message, code, status, details = '{}' } = first as SerializedError;
  const name = first?.name || 'Error';
  const { classes = [name], fields, symbolMarks = {} } = JSON.parse(details);
  return {
    classes,
    name,
    message,
    stack: `${name}: ${message}`,
    fields: { ...(code !== null && { code }), ...(status && { status }), ...fields },
    symbolMarks,
    ...(causes.length > 0 && { cause: toStored(causes) }),
  };
}

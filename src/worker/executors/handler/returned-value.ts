/** Turns the value that a handler has returned into the outcome of its attempt. */

import { hasTaskRule } from '../../../model/steps/task-rules.ts';
import { INVALID_RESULT } from '../../../model/steps/undo.ts';
import { MAX_JSON_DEPTH } from '../../../model/task.ts';
import { compressedBytes } from '../../../model/tasks/payload-size.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import { encodeValue, isBytes, nestsDeeper } from '../../../shared/payload.ts';
import type { AttemptResources } from '../../resources/attempt-resources.ts';
import { encodeLoosely } from '../../steps/values/loose-values.ts';
import {
  codedFailure,
  createOutcome,
  type ExecutionOutcome,
  MAX_VALUE_BYTES,
  safeString,
} from '../executor.ts';
import { SecretMask } from '../secret-mask.ts';
import { hasExactValues } from '../value-rule.ts';
import { toResultJson } from './result-json.ts';

export function valueToOutcome(
  value: unknown,
  assignment: Assignment,
  secrets: AttemptResources['secrets'],
): ExecutionOutcome {
  if (value === undefined || value === null) return createOutcome('succeeded', {});
  const isExact = hasExactValues(assignment);
  const compression = hasTaskRule(assignment, 'zstdPayloads') ? 'zstd' : 'br';
  const invalidResult = (message: string) => toInvalidResult(message, isExact);

  let encoded: ReturnType<typeof encodeValue>;
  let dateRuns: string | undefined;
  try {
    if (isExact) {
      const converted = toResultJson(value, () => new SecretMask(secrets));
      encoded = encodeValue(converted.json, { compression });
      dateRuns = converted.dateRuns;
    } else {
      encoded = encodeLoosely(value);
    }
  } catch (error) {
    return invalidResult(`the handler's result cannot be written as JSON: ${safeString(error)}`);
  }
  if (encoded === undefined)
    return invalidResult(`the handler's result cannot be written as JSON: it is a ${typeof value}`);

  if (typeof encoded === 'string' && nestsTooDeeply(encoded))
    return invalidResult(
      `the handler's result nests deeper than ${MAX_JSON_DEPTH} levels: flatten it, or return it as a string`,
    );

  if (encoded.length > MAX_VALUE_BYTES) {
    const unit = isBytes(encoded) ? 'bytes' : 'bytes of JSON';
    return invalidResult(
      `the handler's result is ${encoded.length} ${unit}; at most ${MAX_VALUE_BYTES} are allowed: store it elsewhere and return where`,
    );
  }

  const fields = dateRuns === undefined ? { payload: encoded } : { payload: encoded, dateRuns };
  return createOutcome('succeeded', fields, compressedBytes(encoded) + (dateRuns?.length ?? 0));
}

/** The failure for a result that cannot be stored. The work is done, so the task is not retried. */
function toInvalidResult(message: string, isExact: boolean): ExecutionOutcome {
  const outcome = codedFailure(INVALID_RESULT.code, message, { nonRetryable: true });
  if (!isExact) return outcome;
  return { ...outcome, result: { ...outcome.result, errors: [{ ...INVALID_RESULT, message }] } };
}

/** Clients that read plain JSON would reject a value that nests too deeply. */
function nestsTooDeeply(json: string): boolean {
  // Each level takes at least two characters, so a short value does not need to be parsed.
  return json.length > 2 * MAX_JSON_DEPTH && nestsDeeper(JSON.parse(json), MAX_JSON_DEPTH);
}

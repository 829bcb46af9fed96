/** Checks and encodes what a handler passes to its steps and waits. Every error fails the task. */

import { createHash } from 'node:crypto';
import { types } from 'node:util';
import { checkName as checkKnownName } from '../../client/check-options.ts';
import { copyRequest } from '../../client/copy-request.ts';
import { parseDelayOption } from '../../client/duration.ts';
import { isFields } from '../../client/short-forms.ts';
import { checkJsonInput, explainNonJson } from '../../client/tasks/check-input.ts';
import { REQUEST_ROWS } from '../../model/options/task.ts';
import { MAX_CHILDREN, MAX_WAIT_MS } from '../../model/steps/history.ts';
import {
  isLongName,
  LONG_NAME_TOO_EARLY,
  MAX_NAME_CHARS,
  MAX_SHORT_NAME_CHARS,
} from '../../model/steps/names.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import type { Duration } from '../../model/text/durations.ts';
import { stringifyJson } from '../../model/util/json-numbers.ts';
import type { ChildTask } from '../../protocol/handlers.ts';
import type { Assignment, ChildRequest } from '../../protocol/schemas/workers.ts';
import { encodeValue } from '../../shared/payload.ts';
import { limitedBytes } from '../../shared/payload-queries.ts';
import { codedError } from '../executors/errors.ts';
import type { SecretMask } from '../executors/secret-mask.ts';
import { hasExactValues } from '../executors/value-rule.ts';
import { checkJsonLoss, splitLoosely, toLooseCheckpoint } from './values/loose-values.ts';
import type { StoredPart } from './values/restored-values.ts';
import { splitValue } from './values/stored-values.ts';

/** One value, or the children of one call, must fit into a report. */
const MAX_ITEM_BYTES = 4 << 20;
const CHILD_FIELDS = { name: true, input: true, ...REQUEST_ROWS };

export function checkName(name: string, mask: SecretMask, { allowsLongNames }: Assignment): void {
  if (typeof name !== 'string' || name === '' || name.length > MAX_NAME_CHARS)
    throw new TypeError(`a name must be a string of 1 to ${MAX_NAME_CHARS} characters`);
  if (isLongName(name) && !allowsLongNames) throw new TypeError(LONG_NAME_TOO_EARLY);
  if (/\p{Surrogate}/u.test(name)) throw new TypeError('a name must not have half a character');
  checkSecrets('a name', name, mask);
}

/** Returns undefined if the option is not set. */
export function checkBoolean(option: string, value: unknown): boolean | undefined {
  if (value == null || typeof value === 'boolean') return value ?? undefined;
  throw new TypeError(`${option} must be a boolean`);
}

/** The name of a step that the worker runs on behalf of the step or children with this name. */
export function toDerivedName(prefix: string, name: string): string {
  const fits = prefix.length + name.length <= MAX_SHORT_NAME_CHARS;
  return prefix + (fits ? name : createHash('sha256').update(name).digest('hex'));
}

export const toUndoName = (name: string): string => toDerivedName('undo of ', name);

/**
 * Encodes a checkpoint or the input of `continueAsNew`. Throws if the value is neither
 * JSON nor bytes, is too large, or contains a secret.
 */
export function encodeStored(
  name: string,
  value: unknown,
  mask: SecretMask,
  assignment: Assignment,
): SerializedValue {
  if (!hasExactValues(assignment)) {
    const payload = encodeJson(name, value, mask);
    checkJsonLoss(value);
    return payload;
  }

  const problem = types.isUint8Array(value) ? null : explainNonJson('value', value ?? null);
  if (problem !== null) throw new TypeError(`its value is not JSON: ${problem}`);
  return encodeJson(name, value, mask);
}

/** Like `encodeStored`. In a task without exact values, an error becomes a plain object. */
export function encodeCheckpoint(
  name: string,
  value: unknown,
  mask: SecretMask,
  assignment: Assignment,
): SerializedValue {
  if (hasExactValues(assignment)) return encodeStored(name, value, mask, assignment);
  return encodeJson(name, toLooseCheckpoint(name, value, mask), mask);
}

/** Encodes the value of a step. `parts` describes what JSON cannot hold, such as a Date. */
export function encodeStepValue(
  name: string,
  value: unknown,
  mask: SecretMask,
  assignment: Assignment,
): { readonly payload?: SerializedValue; readonly parts: readonly StoredPart[] } {
  const isExact = hasExactValues(assignment);
  // PERF: most steps return nothing, and a part would cost each of them a further entry.
  if (isExact && value === undefined) return { parts: [] };

  const split = isExact ? splitValue : splitLoosely;
  const { json, parts, buffers } = split(name, value, mask);
  for (const bytes of buffers) checkSecrets(name, bytes.toString(), mask);
  return { payload: encodeJson(name, json, mask), parts };
}

/** Like `encodeStored`, for a caller that has dealt with the parts that JSON loses. */
function encodeJson(name: string, value: unknown, mask: SecretMask): SerializedValue {
  const payload = encodeValue(value ?? null);
  if (payload === undefined) throw new TypeError(`its value is a ${typeof value}, and not JSON`);
  checkStored(name, payload, mask);
  return payload;
}

export function checkStored(name: string, payload: SerializedValue, mask: SecretMask): void {
  if (limitedBytes(payload) > MAX_ITEM_BYTES)
    throw codedError(
      'checkpointsTooLarge',
      `the value of '${name}' has more than ${MAX_ITEM_BYTES} bytes: store it elsewhere, and return where`,
    );
  checkSecrets(name, payload, mask);
}

export function encodeChildren(
  name: string,
  tasks: readonly ChildTask[],
  mask: SecretMask,
  assignment: Assignment,
): ChildRequest[] {
  const children = tasks.map(({ name: handler, input, ...options }) => {
    // The manager drops the fields of a worker that it does not know, so a typo would go unnoticed.
    for (const field of Object.keys(options))
      checkKnownName(`children '${name}'`, 'field', field, CHILD_FIELDS);

    checkJsonInput(handler, input, { isLoose: !hasExactValues(assignment) });
    const payload = encodeJson(name, input, mask);
    const run = { type: 'handler', name: handler, payload } as const;
    return { ...copyRequest(options), run };
  });

  const text = JSON.stringify(children);
  checkSecrets(name, text, mask);
  if (children.length > MAX_CHILDREN || Buffer.byteLength(text) > MAX_ITEM_BYTES)
    throw codedError(
      'childRefused',
      `children '${name}': one call starts at most ${MAX_CHILDREN} children, with ${MAX_ITEM_BYTES} bytes together: run them in batches`,
    );

  // A copy, because the handler may change its objects before they are sent.
  return JSON.parse(text);
}

/**
 * A hash of the children's handlers and inputs, or undefined if there are no children. Their
 * options are left out, so that a deploy may change them.
 */
export function fingerprintChildren(tasks: readonly ChildTask[]): string | undefined {
  if (tasks.length === 0) return undefined;
  const hash = createHash('sha256');
  for (const { name, input } of tasks) {
    if (types.isUint8Array(input))
      hash.update(JSON.stringify({ [name]: input.length })).update(input);
    else hash.update(stringifyJson([name, input], undefined, sortKeys));
  }
  return hash.digest('base64url').slice(0, 22);
}

/** Makes the order of keys irrelevant. */
function sortKeys(value: unknown): unknown {
  if (!isFields(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
}

/** The delay is at least a millisecond, so that the tasks behind this task get their turn. */
export function toDelay(option: string, duration: Duration): number {
  const ms = parseDelayOption(option, duration);
  return Math.min(Math.max(1, Math.ceil(ms)), MAX_WAIT_MS);
}

function checkSecrets(name: string, payload: SerializedValue, mask: SecretMask): void {
  const secret = mask.findLeak(payload);
  if (secret === null) return;
  const message = `'${name}' contains the secret ${secret}, so it was not stored: remove the secret`;
  throw codedError('secretInResult', message);
}

/*
 * A value arrives as it was sent, or its call fails (docs/decisions/code.md#the-sdk). A task that
 * began its steps or checkpoints under 0.13.0 keeps the conversions of that release to its end,
 * because its replay must see what its first run saw.
 */
import { hasTaskRule } from '../../model/steps/task-rules.ts';
import { toPrintedNumber } from '../../model/util/json-numbers.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { type Decoder, decodeText, decodeValue, isBytes } from '../../shared/payload.ts';

export const hasExactValues = (assignment: Assignment): boolean =>
  hasTaskRule(assignment, 'exactValues');

/** How a JavaScript handler gets its input, signals, checkpoints and the results of other tasks. */
export const getDecoder = (assignment: Assignment): Decoder =>
  hasExactValues(assignment) ? decodeValue : decodeLoosely;

/** The same for a handler in another process, which gets the stored text. */
export const getProcessDecoder = (assignment: Assignment): Decoder =>
  hasExactValues(assignment) ? decodeText : decodeLoosely;

const decodeLoosely: Decoder = (payload) => {
  const value = decodeValue(payload, toPrintedNumber);
  return isBytes(payload) ? new Uint8Array(value as Buffer) : value;
};

/*
 * A value arrives as it was sent, or its call fails (docs/decisions/code.md#the-sdk). A task that
 * began its steps or checkpoints under 0.13.0 keeps the conversions of that release to its end,
 * because its replay must see what its first run saw (steps/values/loose-values.ts).
 */

import { hasTaskRule } from '../../model/steps/task-rules.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { type Decoder, decodeText, decodeValue } from '../../shared/payload.ts';
import { decodeLoosely } from '../steps/values/loose-values.ts';

export const hasExactValues = (assignment: Assignment): boolean =>
  hasTaskRule(assignment, 'exactValues');

/** How a JavaScript handler gets its input, signals, checkpoints and the results of other tasks. */
export const getDecoder = (assignment: Assignment): Decoder =>
  hasExactValues(assignment) ? decodeValue : decodeLoosely;

/** The same for a handler in another process, which gets the stored text. */
export const getProcessDecoder = (assignment: Assignment): Decoder =>
  hasExactValues(assignment) ? decodeText : decodeLoosely;

import { type Duration, explainDuration, readDurationMs } from '../model/text/durations.ts';
import { QuorateError } from '../protocol/errors.ts';

/** Converts an option such as `'30s'` or 30000 to milliseconds. Throws `invalidRequest`. */
export function parseDurationOption(option: string, value: Duration): number {
  const ms = readDurationMs(value);
  if (ms >= 0) return ms;
  throw new QuorateError('invalidRequest', `${option}: ${explainDuration(value)}`);
}

/** Like `parseDurationOption`, but a negative delay, whose end has passed already, counts as 0. */
export const parseDelayOption = (option: string, value: Duration): number =>
  readDurationMs(value) < 0 ? 0 : parseDurationOption(option, value);

import { types } from 'node:util';
import { isTemporalTime, type TemporalTime } from '../model/temporal.ts';

/** Converts a Date or a point in time of Temporal to milliseconds since 1970. */
export function toEpochMs<Other>(value: Date | TemporalTime | Other): number | Other {
  if (isTemporalTime(value)) return value.epochMilliseconds;
  return types.isDate(value) ? +value : value;
}

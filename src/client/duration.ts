import { parseDurationMs } from '../model/text/durations.ts';
import { QuorateError } from '../protocol/errors.ts';

/** Converts an option such as `'30s'` or 30000 to milliseconds. Throws `invalidRequest`. */
export function parseDurationOption(option: string, value: number | string): number {
  const ms = typeof value === 'string' ? parseDurationMs(value) : value;
  if (typeof ms === 'number' && ms >= 0) return ms;
  const detail = `${option}: expected a duration such as '30s', or milliseconds, got '${value}'`;
  throw new QuorateError('invalidRequest', detail);
}

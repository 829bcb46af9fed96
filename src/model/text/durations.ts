/* Reads and writes durations such as `1h30m`. */

import {
  hasMonths,
  isTemporalDuration,
  sumMilliseconds,
  type TemporalDuration,
} from '../temporal.ts';

/**
 * Milliseconds, a text such as `'90s'` or `'1h30m'`, or a `Temporal.Duration` without months and
 * years. A day has 24 hours.
 */
export type Duration = number | string | TemporalDuration;

const UNIT_MS: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};

/** Parses `250ms`, `1m30s`, `2h`, `1d` or `0` into milliseconds. NaN if invalid or too large. */
export function parseDurationMs(text: string): number {
  if (text === '0') return 0;
  // The text must consist of one or more parts, each of which is a decimal number and a unit.
  if (!/^(\d+(\.\d+)?(ms|s|m|h|d))+$/.test(text)) return Number.NaN;

  let total = 0;
  for (const [, amount, , unit] of text.matchAll(/(\d+(\.\d+)?)(ms|s|m|h|d)/g))
    total += Number(amount) * (UNIT_MS[unit as string] as number);

  const whole = Math.round(total);
  return Number.isSafeInteger(whole) ? whole : Number.NaN;
}

/** Returns milliseconds, which may be negative, or NaN if the value is not a valid duration. */
export function readDurationMs(duration: Duration): number {
  if (typeof duration === 'number') return duration;
  if (typeof duration === 'string') return parseDurationMs(duration);
  return isTemporalDuration(duration) ? sumMilliseconds(duration) : Number.NaN;
}

/** Says what to write instead of an invalid duration. */
export const explainDuration = (given: unknown): string =>
  isTemporalDuration(given) && hasMonths(given)
    ? `${given} has months or years, whose length varies. Give days instead, such as { days: 30 }`
    : `expected a duration such as '30s', or milliseconds, got '${given}'`;

/** A duration of a request in whole milliseconds, at least 0, or NaN if its text is invalid. */
export const toMilliseconds = (duration: Duration): number =>
  Math.max(0, Math.ceil(readDurationMs(duration)));

/** Rounds a duration for display, as in `0.24 s`, `14 s`, `3 min`, `5 h` or `12 d`. */
export function formatDuration(ms: number): string {
  if (!Number.isFinite(ms)) return '-';
  const seconds = Math.max(0, ms) / 1000;
  if (seconds < 1) return `${seconds.toFixed(2)} s`;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86_400)} d`;
}

/** Like `formatDuration`, but in milliseconds below a second, as in `60 ms`. */
export const formatPreciseDuration = (ms: number): string =>
  ms < 1000 ? `${Math.round(Math.max(0, ms))} ms` : formatDuration(ms);

/** Formats a duration without rounding, in the notation that users type, such as `90s`. */
export function formatExactDuration(ms: number): string {
  if (ms === 0) return '0';
  const unit = ['d', 'h', 'm', 's'].find((name) => ms % parseDurationMs(`1${name}`) === 0) ?? 'ms';
  return `${ms / parseDurationMs(`1${unit}`)}${unit}`;
}

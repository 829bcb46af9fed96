/*
 * The values of Temporal that an option can take. They are known by their tags, because some builds
 * of Node.js lack the global `Temporal`, an application may use a polyfill, and its compiler may not
 * have Temporal's types.
 */

/** A `Temporal.Duration`. */
export interface TemporalDuration {
  readonly [Symbol.toStringTag]: 'Temporal.Duration';
  readonly years: number;
  readonly months: number;
  readonly weeks: number;
  readonly days: number;
  readonly hours: number;
  readonly minutes: number;
  readonly seconds: number;
  readonly milliseconds: number;
  readonly microseconds: number;
  readonly nanoseconds: number;
}

/** A `Temporal.ZonedDateTime` or a `Temporal.Instant`. */
export interface TemporalTime {
  readonly [Symbol.toStringTag]: 'Temporal.ZonedDateTime' | 'Temporal.Instant';
  readonly epochMilliseconds: number;
}

const readTag = (value: unknown): unknown =>
  (value as { readonly [Symbol.toStringTag]?: unknown } | null | undefined)?.[Symbol.toStringTag];

export const isTemporalDuration = (value: unknown): value is TemporalDuration =>
  readTag(value) === 'Temporal.Duration';

export function isTemporalTime(value: unknown): value is TemporalTime {
  const tag = readTag(value);
  return tag === 'Temporal.ZonedDateTime' || tag === 'Temporal.Instant';
}

/** Months and years have no fixed length. */
export const hasMonths = ({ months, years }: TemporalDuration): boolean =>
  months !== 0 || years !== 0;

/** Rounds up to whole milliseconds. A day has 24 hours. Returns NaN for months and years. */
export function sumMilliseconds(duration: TemporalDuration): number {
  if (hasMonths(duration)) return Number.NaN;

  const hours = (duration.weeks * 7 + duration.days) * 24 + duration.hours;
  const seconds = (hours * 60 + duration.minutes) * 60 + duration.seconds;
  const nanoseconds = duration.microseconds * 1000 + duration.nanoseconds;
  return seconds * 1000 + duration.milliseconds + Math.ceil(nanoseconds / 1e6);
}

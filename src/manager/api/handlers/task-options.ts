import { type ClockSegment, toClusterTime } from '../../../model/dates.js';
import {
  type TaskOptions,
  TIME_OPTION_NAMES,
  TIME_OPTIONS,
  type TimeOption,
  type Unique,
} from '../../../model/model.js';
import type { WallTime } from '../../../model/time.js';
import { millisecondsOf } from '../../../protocol/durations.js';
import { MAX_DURATION_MS, type TaskRequest } from '../../../protocol/schemas.js';
import { compileComparison } from '../../../cluster/codec/fields.js';

/**
 * Converts options with several notations into those of the state: times and durations in
 * milliseconds.
 */

type Given = Pick<TaskOptions, TimeOption | 'delay' | 'logRetention' | 'unique'>;

const hasSameTimes = compileComparison(TIME_OPTIONS);
const NO_TIMES = {};

/** Returns null for most tasks, which have none of these options. Dates become cluster times. */
export function givenOptions(
  request: TaskRequest,
  stretches: readonly ClockSegment[] = [],
): Partial<Given> | null {
  const { delay, logRetention, unique } = request;
  // PERF: called for each submitted task.
  if (
    delay === undefined &&
    logRetention === undefined &&
    unique === undefined &&
    hasSameTimes(request, NO_TIMES)
  )
    return null;
  const given: { -readonly [Name in keyof Given]?: Given[Name] } = {};
  for (const name of TIME_OPTION_NAMES) {
    const time = request[name];
    if (time === undefined) continue;
    const dateMs = timeMs(time);
    given[name] = dateMs === 0 ? 0 : toClusterTime(stretches, dateMs);
  }
  if (delay !== undefined) given.delay = durationMs(delay);
  if (logRetention !== undefined) given.logRetention = durationMs(logRetention);
  if (unique !== undefined) given.unique = uniqueOf(unique);
  return given;
}

/** Returns what is wrong with the first invalid option, or null. */
export function optionsFlaw(request: TaskRequest): string | null {
  const given = givenOptions(request);
  if (given === null) return null;
  for (const name of TIME_OPTION_NAMES)
    if (Number.isNaN(given[name]))
      return `${name} is ${JSON.stringify(request[name])}: ${TIME_TEXT}`;
  const { delay = 0, logRetention = 0, runAt = 0, startDeadline = 0, deadline = 0, unique } = given;
  if (!(delay <= MAX_DURATION_MS))
    return `delay is ${JSON.stringify(request.delay)}: ${DURATION_TEXT}`;
  if (!(logRetention <= MAX_DURATION_MS))
    return `logRetention is ${JSON.stringify(request.logRetention)}: ${DURATION_TEXT}`;
  if (!((unique?.ttl ?? 0) <= MAX_DURATION_MS))
    return `unique.ttl is ${JSON.stringify((request.unique as Partial<Unique>).ttl)}: ${DURATION_TEXT}`;
  if (startDeadline !== 0 && startDeadline <= runAt)
    return 'startDeadline is not after runAt: the task could never start';
  if (deadline !== 0 && deadline <= runAt)
    return 'deadline is not after runAt: the task could never end in time';
  return null;
}

function uniqueOf(given: NonNullable<TaskRequest['unique']> | null): Unique | null {
  if (given === null) return null;
  const {
    key,
    ttl: time = 0,
    onConflict = 'reject',
  } = typeof given === 'string' ? { key: given } : given;
  return { key, ttl: durationMs(time), onConflict };
}

export const durationMs = (given: number | string): number =>
  typeof given === 'number' ? given : millisecondsOf(given);
export const DURATION_TEXT = 'give milliseconds, or a text like 90s, 10m or 1h30m; 36500d at most';

export const TIME_TEXT =
  'give milliseconds since 1970 (seconds are too few), or a time with its offset, like 2026-12-24T18:00:00+01:00';
/** 2001-09-09T01:46:40Z: a smaller number is a time in seconds. */
const LEAST_MS = 1e12;
const ISO_TIME = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d(:\d\d(\.\d{1,9})?)?(Z|[+-]\d\d:\d\d)$/;

/**
 * Parses a time into milliseconds since 1970. Returns NaN for an invalid or unlikely time. 0 means
 * no time.
 */
export function timeMs(time: number | string): WallTime {
  if (typeof time === 'number') return time === 0 || time >= LEAST_MS ? time : Number.NaN;
  const date = ISO_TIME.exec(time)?.[1];
  // Date.parse takes February 30th for March 2nd.
  if (date === undefined || !new Date(Date.parse(date)).toJSON()?.startsWith(date))
    return Number.NaN;
  const ms = Date.parse(time);
  return ms >= LEAST_MS ? ms : Number.NaN;
}

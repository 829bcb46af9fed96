import { type Stretch, timeOf } from '../../../model/dates.js';
import {
  type TaskOptions,
  TIME_OPTION_NAMES,
  TIME_OPTIONS,
  type TimeOption,
  type Unique,
} from '../../../model/model.js';
import type { WallTime } from '../../../model/time.js';
import { millisecondsOf } from '../../../protocol/durations.js';
import { DURATION_MS_MAX, type TaskRequest } from '../../../protocol/schemas.js';
import { compileComparison } from '../../../cluster/codec/fields.js';

/**
 * Converts options with several notations into those of the state: times and durations in
 * milliseconds.
 */

type Given = Pick<TaskOptions, TimeOption | 'delay' | 'keepLog' | 'unique'>;

const hasSameTimes = compileComparison(TIME_OPTIONS);
const NO_TIMES = {};

/** Returns null for most tasks, which have none of these options. Dates become cluster times. */
export function givenOptions(
  request: TaskRequest,
  stretches: readonly Stretch[] = [],
): Partial<Given> | null {
  const { delay, keepLog, unique } = request;
  // PERF: called for each submitted task.
  if (
    delay === undefined &&
    keepLog === undefined &&
    unique === undefined &&
    hasSameTimes(request, NO_TIMES)
  )
    return null;
  const given: { -readonly [Name in keyof Given]?: Given[Name] } = {};
  for (const name of TIME_OPTION_NAMES) {
    const time = request[name];
    if (time === undefined) continue;
    const dateMs = timeMs(time);
    given[name] = dateMs === 0 ? 0 : timeOf(stretches, dateMs);
  }
  if (delay !== undefined) given.delay = durationMs(delay);
  if (keepLog !== undefined) given.keepLog = durationMs(keepLog);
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
  const { delay = 0, keepLog = 0, notBefore = 0, startBefore = 0, endBefore = 0, unique } = given;
  if (!(delay <= DURATION_MS_MAX))
    return `delay is ${JSON.stringify(request.delay)}: ${DURATION_TEXT}`;
  if (!(keepLog <= DURATION_MS_MAX))
    return `keepLog is ${JSON.stringify(request.keepLog)}: ${DURATION_TEXT}`;
  if (!((unique?.for ?? 0) <= DURATION_MS_MAX))
    return `unique.for is ${JSON.stringify((request.unique as Partial<Unique>).for)}: ${DURATION_TEXT}`;
  if (startBefore !== 0 && startBefore <= notBefore)
    return 'startBefore is not after notBefore: the task could never start';
  if (endBefore !== 0 && endBefore <= notBefore)
    return 'endBefore is not after notBefore: the task could never end in time';
  return null;
}

function uniqueOf(given: NonNullable<TaskRequest['unique']> | null): Unique | null {
  if (given === null) return null;
  const {
    key,
    for: time = 0,
    onConflict = 'reject',
  } = typeof given === 'string' ? { key: given } : given;
  return { key, for: durationMs(time), onConflict };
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

import { type ClockSegment, toClusterTime } from '../../../model/dates.js';
import {
  TASK_OPTIONS,
  TIME_OPTION_NAMES,
  TIME_OPTIONS,
  type Unique,
} from '../../../model/model.js';
import type { WallTime } from '../../../model/time.js';
import { type DurationField, MAX_DURATIONS, toMilliseconds } from '../../../protocol/durations.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { SpecRequest } from '../../../cluster/commands/spec.js';
import type { TaskRequest } from '../../../protocol/schemas.js';
import { compileComparison } from '../../../cluster/codec/fields.js';

/**
 * Converts options with several notations into those of the state: times and durations in
 * milliseconds.
 */

type Given = Omit<SpecRequest, 'resources' | 'constraints'>;

const hasSameTimes = compileComparison(TIME_OPTIONS);
const NO_TIMES = {};

/** Returns null for most tasks, which have none of these options. Dates become cluster times. */
export function givenOptions(
  request: TaskRequest,
  stretches: readonly ClockSegment[] = [],
): Partial<Given> | null {
  const { run, backoff, delay, logRetention, timeout, stopTimeout, unique } = request;
  const childTimeout = run.type === 'exec' ? run.childTimeout : undefined;
  // PERF: called for each submitted task.
  if (
    typeof timeout !== 'string' &&
    typeof stopTimeout !== 'string' &&
    childTimeout === undefined &&
    backoff === undefined &&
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
  if (delay !== undefined) given.delay = toMilliseconds(delay);
  if (logRetention !== undefined) given.logRetention = toMilliseconds(logRetention);
  if (timeout !== undefined) given.timeout = toMilliseconds(timeout);
  if (stopTimeout !== undefined) given.stopTimeout = toMilliseconds(stopTimeout);
  if (run.type === 'exec' && childTimeout !== undefined)
    given.run = { ...run, childTimeout: toMilliseconds(childTimeout) };
  if (backoff !== undefined)
    given.backoff = {
      ...backoff,
      delay: toMilliseconds(backoff.delay ?? TASK_OPTIONS.backoff.delay),
      maxDelay: toMilliseconds(backoff.maxDelay ?? TASK_OPTIONS.backoff.maxDelay),
    };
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
  const { runAt = 0, startDeadline = 0, deadline = 0 } = given;
  if (startDeadline !== 0 && startDeadline <= runAt)
    return 'startDeadline is not after runAt: the task could never start';
  if (deadline !== 0 && deadline <= runAt)
    return 'deadline is not after runAt: the task could never end in time';
  const { run, backoff, unique } = request;
  return (
    validateDuration('delay', request.delay) ??
    validateDuration('timeout', request.timeout) ??
    validateDuration('stopTimeout', request.stopTimeout) ??
    validateDuration('logRetention', request.logRetention) ??
    validateDuration('backoff.delay', backoff?.delay) ??
    validateDuration('backoff.maxDelay', backoff?.maxDelay) ??
    validateDuration('unique.ttl', typeof unique === 'object' ? unique?.ttl : 0) ??
    validateDuration('run.childTimeout', run.type === 'exec' ? run.childTimeout : 0)
  );
}

function uniqueOf(given: NonNullable<TaskRequest['unique']> | null): Unique | null {
  if (given === null) return null;
  const {
    key,
    ttl: time = 0,
    onConflict = 'reject',
  } = typeof given === 'string' ? { key: given } : given;
  return { key, ttl: toMilliseconds(time), onConflict };
}

/** Numbers have been checked by the schema. */
function validateDuration(field: DurationField, value: number | string = 0): string | null {
  const max = MAX_DURATIONS[field];
  if (typeof value === 'number' || toMilliseconds(value) <= toMilliseconds(max)) return null;
  return `${field} is ${JSON.stringify(value)}: give milliseconds, or a text like 90s, 10m or 1h30m; ${max} at most`;
}

/** Returns milliseconds. Throws QuorateError `invalidRequest`. */
export function requireDuration(field: DurationField, value: number | string = 0): number {
  const error = validateDuration(field, value);
  if (error !== null) throw new QuorateError('invalidRequest', error);
  return toMilliseconds(value);
}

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

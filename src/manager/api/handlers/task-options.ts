import { type ClockSegment, toClusterTime } from '../../../model/dates.js';
import {
  TASK_OPTIONS,
  TIME_OPTION_NAMES,
  TIME_OPTIONS,
  type Unique,
} from '../../../model/model.js';
import { MIN_LEASE_DURATION_MS } from '../../../model/lease.js';
import type { WallTime } from '../../../model/time.js';
import { type DurationField, MAX_DURATIONS, toMilliseconds } from '../../../protocol/durations.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { SpecRequest } from '../../../cluster/commands/spec.js';
import type { TaskRequest } from '../../../protocol/schemas/tasks.js';
import { compileComparison } from '../../../cluster/codec/fields.js';

/** Normalizes the times and durations of task options to milliseconds. */

type ParsedOptions = Omit<SpecRequest, 'resources' | 'constraints'>;

const hasSameTimes = compileComparison(TIME_OPTIONS);
const NO_TIMES = {};

/** Returns null for most tasks, which have none of these options. Dates become cluster times. */
export function parseTaskOptions(
  request: TaskRequest,
  clockSegments: readonly ClockSegment[] = [],
): Partial<ParsedOptions> | null {
  const { run, backoff, delay, leaseDuration, logRetention, timeout, stopTimeout, unique } =
    request;
  const childTimeout = run.type === 'exec' ? run.childTimeout : undefined;
  const pullTimeout = run.type === 'container' ? run.pullTimeout : undefined;
  // PERF: called for each submitted task.
  if (
    Number.isInteger(timeout ?? 0) &&
    Number.isInteger(stopTimeout ?? 0) &&
    childTimeout === undefined &&
    pullTimeout === undefined &&
    backoff === undefined &&
    delay === undefined &&
    leaseDuration === undefined &&
    logRetention === undefined &&
    unique === undefined &&
    hasSameTimes(request, NO_TIMES)
  )
    return null;
  const value: { -readonly [Name in keyof ParsedOptions]?: ParsedOptions[Name] } = {};
  for (const name of TIME_OPTION_NAMES) {
    const time = request[name];
    if (time === undefined) continue;
    const dateMs = timeMs(time);
    value[name] = dateMs === 0 ? 0 : toClusterTime(clockSegments, dateMs);
  }
  if (delay !== undefined) value.delay = toMilliseconds(delay);
  if (leaseDuration !== undefined) value.leaseDuration = toMilliseconds(leaseDuration);
  if (logRetention !== undefined) value.logRetention = toMilliseconds(logRetention);
  if (timeout !== undefined) value.timeout = toMilliseconds(timeout);
  if (stopTimeout !== undefined) value.stopTimeout = toMilliseconds(stopTimeout);
  if (run.type === 'exec' && childTimeout !== undefined)
    value.run = { ...run, childTimeout: toMilliseconds(childTimeout) };
  if (backoff !== undefined) value.backoff = parseBackoff(backoff);
  if (run.type === 'container' && pullTimeout !== undefined)
    value.run = { ...run, pullTimeout: toMilliseconds(pullTimeout) };
  if (unique !== undefined) value.unique = parseUnique(unique);
  return value;
}

/** Returns what is wrong with the first invalid option, or null. */
export function validateTaskOptions(request: TaskRequest): string | null {
  if (request.exclusive === true && request.run.type === 'handler')
    return 'only programs and containers can be exclusive, because a handler cannot be killed: fence its writes with its epoch';
  const value = parseTaskOptions(request);
  if (value === null) return null;
  const { leaseDuration = TASK_OPTIONS.leaseDuration } = value;
  if (leaseDuration !== TASK_OPTIONS.leaseDuration && request.exclusive !== true)
    return 'leaseDuration is for exclusive tasks: set exclusive too';
  if (leaseDuration < MIN_LEASE_DURATION_MS)
    return `leaseDuration is ${JSON.stringify(request.leaseDuration)}: give at least ${MIN_LEASE_DURATION_MS} milliseconds`;
  for (const name of TIME_OPTION_NAMES)
    if (Number.isNaN(value[name]))
      return `${name} is ${JSON.stringify(request[name])}: ${TIME_TEXT}`;
  const { runAt = 0, startDeadline = 0, deadline = 0 } = value;
  if (startDeadline !== 0 && startDeadline <= runAt)
    return 'startDeadline is not after runAt: the task could never start';
  if (deadline !== 0 && deadline <= runAt)
    return 'deadline is not after runAt: the task could never end in time';
  const { run, backoff, unique } = request;
  return (
    validateDuration('delay', request.delay) ??
    validateDuration('timeout', request.timeout) ??
    validateDuration('stopTimeout', request.stopTimeout) ??
    validateDuration('leaseDuration', request.leaseDuration) ??
    validateDuration('logRetention', request.logRetention) ??
    validateDuration('backoff.delay', backoff?.delay) ??
    validateDuration('backoff.maxDelay', backoff?.maxDelay) ??
    validateDuration('unique.ttl', typeof unique === 'object' ? unique?.ttl : 0) ??
    validateDuration('run.pullTimeout', run.type === 'container' ? run.pullTimeout : 0) ??
    validateDuration('run.childTimeout', run.type === 'exec' ? run.childTimeout : 0)
  );
}

/** The default cap scales with the delay, so that a long backoff grows like a short one. */
function parseBackoff(backoff: NonNullable<TaskRequest['backoff']>) {
  const defaults = TASK_OPTIONS.backoff;
  const delay = toMilliseconds(backoff.delay ?? defaults.delay);
  const scaled = (defaults.maxDelay / defaults.delay) * Math.max(delay, defaults.delay);
  return { ...backoff, delay, maxDelay: toMilliseconds(backoff.maxDelay ?? scaled) };
}

export function parseUnique(value: NonNullable<TaskRequest['unique']> | null): Unique | null {
  if (value === null) return null;
  const {
    key,
    ttl = 0,
    onConflict = 'reject',
  } = typeof value === 'string' ? { key: value } : value;
  return { key, ttl: toMilliseconds(ttl), onConflict };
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
const MIN_TIMESTAMP_MS = 1e12;
const ISO_TIME = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d(:\d\d(\.\d{1,9})?)?(Z|[+-]\d\d:\d\d)$/;

/** Returns milliseconds since 1970, 0 for no time, or NaN for an invalid or implausible one. */
export function timeMs(time: number | string): WallTime {
  if (typeof time === 'number')
    return time === 0 || time >= MIN_TIMESTAMP_MS ? Math.ceil(time) : Number.NaN;
  const date = ISO_TIME.exec(time)?.[1];
  // Date.parse takes February 30th for March 2nd.
  if (date === undefined || !new Date(Date.parse(date)).toJSON()?.startsWith(date))
    return Number.NaN;
  const ms = Date.parse(time);
  return ms >= MIN_TIMESTAMP_MS ? ms : Number.NaN;
}

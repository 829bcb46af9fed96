/*
 * A request can wait for a batch, a leader or a retry, while its caller reuses its objects for the
 * next call. So each call copies its request at once. The copy also replaces the values of Temporal,
 * because the HTTP API knows only JSON.
 */
import { types } from 'node:util';
import { isTemporalDuration, isTemporalTime, sumMilliseconds } from '../model/temporal.ts';
import { formatExactDuration } from '../model/text/durations.ts';
import { RawJson } from '../model/util/json-numbers.ts';
import { copyValue } from './copy-value.ts';
import { parseDurationOption } from './duration.ts';

/** These fields hold the user's own text, so a value in them keeps its zone and its precision. */
const TEXT_FIELDS: ReadonlySet<string> = new Set([
  'argv',
  'command',
  'env',
  'group',
  'headers',
  'id',
  'key',
  'labels',
  'matrix',
  'parameters',
  'values',
]);
/** The keys of these fields are names that the user has chosen, such as a queue called `labels`. */
const TABLES: ReadonlySet<string> = new Set([
  'groupLimits',
  'queues',
  'schedules',
  'services',
  'volumes',
]);

/**
 * Returns what JSON would send of the request now. Each Temporal.Duration becomes a text such as
 * `90s`, and each point in time a Date. Unlike milliseconds, neither can be mistaken for the other.
 * Inputs are not affected, because they have been serialized or refused before.
 * @throws QuorateError invalidRequest for a duration with months or years.
 */
export const copyRequest = <Request>(request: Request): Request => copyValue(request, convert);

/** Like `copyRequest`, in place, for a task that is new itself and has a new `run`. */
export function copyOptions<Task extends object>(task: Task): Task {
  for (const key in task)
    if (typeof task[key] === 'object' && key !== 'run')
      task[key] = copyValue(task[key], (value, path) => convert(value, [key, ...path]));
  return task;
}

function convert(value: { toJSON(key: string): unknown }, path: readonly string[]): unknown {
  if (types.isDate(value)) return new Date(+value);

  let name = '';
  let isText = false;
  for (const key of path) {
    name = TABLES.has(name) ? '' : key;
    isText ||= TEXT_FIELDS.has(name);
  }
  return isText ? toJson(value, name) : replaceValue(value, name);
}

/** A URL or a date of a library can change too. A RawJson cannot, and must keep its digits. */
const toJson = (value: { toJSON(key: string): unknown }, name: string): unknown =>
  value instanceof RawJson ? value : value.toJSON(name);

function replaceValue(value: { toJSON(key: string): unknown }, name: string): unknown {
  if (isTemporalTime(value)) return new Date(value.epochMilliseconds);
  if (!isTemporalDuration(value)) return toJson(value, name);

  // No text stands for a negative duration. The manager knows which options may be negative.
  const ms = sumMilliseconds(value);
  return ms < 0 ? ms : formatExactDuration(parseDurationOption(name, value));
}

/*
 * A request can wait for a batch, a leader or a retry, while its caller reuses its objects for the
 * next call. So each call copies its request at once. The same walk replaces the values of Temporal,
 * because the HTTP API knows only JSON.
 */
import { types } from 'node:util';
import { isTemporalDuration, isTemporalTime, sumMilliseconds } from '../model/temporal.ts';
import { formatExactDuration } from '../model/text/durations.ts';
import { hasToJson } from '../model/util/class-members.ts';
import { RawJson } from '../model/util/json-numbers.ts';
import { parseDurationOption } from './duration.ts';

type Fields = Record<string, unknown>;

/** Far more than a valid request has, and far less than overflows the stack. */
const MAX_DEPTH = 256;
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
export const copyRequest = <Request>(request: Request): Request =>
  copyPart(request, '', false, []) as Request;

/** Like `copyRequest`, in place, for a task that is new itself and has a new `run`. */
export function copyOptions<Task extends object>(task: Task): Task {
  const fields = task as Fields;
  for (const key in fields)
    if (typeof fields[key] === 'object' && key !== 'run')
      fields[key] = copyPart(fields[key], key, false, []);
  return task;
}

/** PERF: every submitted task passes through here, so literals skip the tests for other kinds. */
function copyPart(part: unknown, name: string, isInText: boolean, parents: object[]): unknown {
  if (typeof part !== 'object' || part === null) return part;
  // The encoder will refuse a circular or very deep request, with a good message.
  if (parents.includes(part) || parents.length > MAX_DEPTH) return part;

  const isText = isInText || TEXT_FIELDS.has(name);
  if (hasToJson(part)) {
    if (types.isDate(part)) return new Date(+part);
    return isText ? toJson(part, name) : replaceValue(part, name);
  }
  const isLiteral = Array.isArray(part) || part.constructor === Object;
  if (!isLiteral && (types.isBoxedPrimitive(part) || JSON.isRawJSON(part))) return part;

  const copy = (Array.isArray(part) ? [...part] : { ...part }) as Fields;
  parents.push(part);
  for (const key of Object.keys(copy)) {
    const field = copy[key];
    if (typeof field === 'object')
      copy[key] = copyPart(field, TABLES.has(name) ? '' : key, isText, parents);
  }
  parents.pop();

  return copy;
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

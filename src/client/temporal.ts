/* Replaces the values of Temporal in a request, because the HTTP API knows only JSON. */
import { types } from 'node:util';
import {
  isTemporalDuration,
  isTemporalTime,
  sumMilliseconds,
  type TemporalTime,
} from '../model/temporal.ts';
import { formatExactDuration } from '../model/text/durations.ts';
import { hasToJson } from '../model/util/class-members.ts';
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
 * Replaces each Temporal.Duration by a text such as `90s`, and each point in time by a Date. Unlike
 * milliseconds, neither can be mistaken for the other. Inputs are not affected, because they have
 * been serialized or refused before. Copies only the objects that change.
 * @throws QuorateError invalidRequest for a duration with months or years.
 */
export const replaceTemporal = <Request>(request: Request): Request =>
  replacePart(request, '', []) as Request;

function replacePart(part: unknown, name: string, parents: object[]): unknown {
  if (typeof part !== 'object' || part === null || TEXT_FIELDS.has(name)) return part;
  if (hasToJson(part)) return replaceValue(part, name);
  // The encoder will refuse a circular request, with a good message.
  if (parents.includes(part) || ArrayBuffer.isView(part)) return part;

  // PERF: every submitted task passes through this loop, and few contain a value of Temporal.
  const fields = part as Record<string, unknown>;
  let copy: typeof fields | null = null;
  parents.push(part);
  for (const key of Object.keys(fields)) {
    const field = fields[key];
    if (typeof field !== 'object') continue;
    const replaced = replacePart(field, TABLES.has(name) ? '' : key, parents);
    if (replaced === field) continue;
    copy ??= (Array.isArray(part) ? [...part] : { ...part }) as typeof fields;
    copy[key] = replaced;
  }
  parents.pop();

  return copy ?? part;
}

function replaceValue(value: object, name: string): unknown {
  if (isTemporalTime(value)) return new Date(value.epochMilliseconds);
  if (!isTemporalDuration(value)) return value;

  // No text stands for a negative duration. The manager knows which options may be negative.
  const ms = sumMilliseconds(value);
  return ms < 0 ? ms : formatExactDuration(parseDurationOption(name, value));
}

/** Converts a Date or a point in time of Temporal to milliseconds since 1970. */
export function toEpochMs<Other>(value: Date | TemporalTime | Other): number | Other {
  if (isTemporalTime(value)) return value.epochMilliseconds;
  return types.isDate(value) ? +value : value;
}

/*
 * Managers compare digests of their states, but their records can differ even if the states are
 * equal. For example, they divide the finished tasks into different packs, and a newer build may
 * spell out a default that an older build does not know. So the digest is computed from the
 * *logical content* of the records, which leaves out such differences
 * (docs/decisions/cluster.md#state). Every key and every field counts, unless the row of its kind
 * in entities.ts says otherwise.
 */

import type { DeploymentHistory } from '../../model/deployment.ts';
import { completeSchedule, NEW_SCHEDULE, type Schedule } from '../../model/schedule.ts';
import {
  type FullSpec,
  type FullTask,
  type Json,
  NEW_ATTEMPT,
  NEW_STATUS,
  NO_RESULT,
  STORED_OPTIONS,
} from '../../model/task.ts';
import { optionsOf } from '../../model/tasks/spec.ts';
import { sameJson } from '../codec/json.ts';
import * as codec from '../codec/records.ts';
import { splitSchedules } from './deployments.ts';
import { FinishedPack } from './tasks/finished-pack.ts';
import { getSlot } from './tasks/pack-header.ts';

/**
 * All keys but the packs of the two event logs (`h/` and `hp/`), which each manager trims by its
 * own limits.
 */
export const COMPARED_RANGES: readonly codec.KeyRange[] = [
  { gte: '', lt: codec.ALL_EVENTS_PREFIX },
  // `0` is the character after `/`, so `h0` is the first key after those that begin with `h/`.
  { gte: 'h0', lt: codec.USER_EVENTS_PREFIX },
  { gte: 'hp0', lt: '\u{10ffff}' },
];

/** The kind of a record: its key up to the first slash. */
export const kindOfKey = (key: string): string => key.split('/', 1)[0] as string;

export function toLogicalSchedule(stored: Schedule): unknown[] {
  const { task, ...schedule } = completeSchedule(stored);
  return [omitDefaults(NEW_SCHEDULE, schedule), toLogicalSpec(task)];
}

export function toLogicalDeployments(stored: DeploymentHistory): unknown[] {
  const [rest, specs] = splitSchedules(stored);
  const schedules = specs
    .map(completeSchedule)
    .map(({ task, ...spec }) => [spec, toLogicalSpec(task)]);
  return [rest, schedules];
}

/**
 * The logical content of a pack of finished tasks. Empty slots are left out, because a replica has
 * them only while the rest of their pack exists.
 */
export function readFinishedSlots(value: Uint8Array): unknown[] {
  const pack = FinishedPack.decode(value);
  const { header } = pack;
  return pack.getTasks().flatMap((held, offset) => {
    const slot = getSlot(header, offset);
    if (slot.state === 'empty') return [];
    const task = slot.state === 'deleted' ? pack.getTask(offset) : held;
    return [[header.first + offset, header.ids[offset], slot, task && toLogicalTask(task)]];
  });
}

const toLogicalSpec = (spec: FullSpec): unknown => [
  spec.id,
  spec.run,
  spec.input,
  omitDefaults(STORED_OPTIONS, optionsOf(spec)),
];

export function toLogicalTask(task: FullTask): unknown {
  const { status, submitted, queuedSeq } = task;
  const fields = omitDefaults(NEW_STATUS, status);
  fields.attempts = status.attempts.map((attempt) => omitDefaults(NEW_ATTEMPT, attempt));
  fields.result = status.result && omitDefaults(NO_RESULT, status.result);
  return [toLogicalSpec(task), submitted, queuedSeq, fields];
}

type Fields = Record<string, unknown>;

/** Drops the fields that equal their default in `table`. Fields that the table lacks are kept. */
export function omitDefaults(table: object, value: object): Fields {
  const fields: Fields = {};
  for (const name in value) {
    const field = (value as Fields)[name] as Json;
    if (!sameJson(field, (table as Fields)[name] as Json)) fields[name] = field;
  }
  return fields;
}

/** JSON with sorted keys. */
export function toCanonicalJson(value: unknown): string {
  if (typeof value !== 'object' || value === null) return JSON.stringify(value) ?? 'null';
  if (Array.isArray(value)) return `[${value.map(toCanonicalJson).join()}]`;
  let text = '';
  for (const name of Object.keys(value).sort())
    text += `,${JSON.stringify(name)}:${toCanonicalJson((value as Fields)[name])}`;
  return `{${text.slice(1)}}`;
}

import { RawNumber } from '../../model/json-numbers.js';
import {
  BLANK_SPEC,
  BLANK_TASK,
  type Json,
  NEW_ATTEMPT,
  NO_RESULT,
  NODE_SPEC,
  type Task,
} from '../../model/model.js';
import { QUEUE_SETTINGS } from '../../model/queue.js';
import { completeSchedule, NEW_SCHEDULE } from '../../model/schedule.js';
import { DEFAULT_SETTINGS } from '../../model/settings.js';
import { CodecError, parseVersioned } from '../codec/bytes.js';
import { sameJson } from '../codec/json.js';
import * as codec from '../codec/records.js';
import { FinishedPack } from './finished-pack.js';
import { getSlot } from './pack-header.js';

/*
 * The logical content of stored records: what is equal on all replicas at one revision, however
 * they packed it and whichever build wrote it (docs/decisions/0062-state-digest.md). Every key and
 * every field counts, unless this file says otherwise.
 */

/** All keys but the packs of the event log, which each manager trims by its own limits. */
export const COMPARED_RANGES: readonly codec.KeyRange[] = [
  { gte: '', lt: codec.ALL_EVENTS_PREFIX },
  { gte: 'h0', lt: codec.USER_EVENTS_PREFIX },
  { gte: 'hp0', lt: '\u{10ffff}' },
];

/** The kind of a record: its key up to the first slash. */
export const kindOfKey = (key: string): string => key.split('/', 1)[0] as string;

/** The entities in a record, as JSON values. Each includes what identifies it. */
type Reader = (value: Uint8Array, key: string) => unknown[];

/**
 * The kinds whose bytes may differ between replicas: those that are packed, and those that spell
 * out defaults, of which a newer build has more.
 */
const FIRST_READERS: ReadonlyMap<string, Reader> = new Map(
  Object.entries<Reader>({
    t: (value) => codec.decodePack(value).map(toLogicalTask),
    f: readFinishedSlots,
    h(value) {
      const { all, users, timelineStart } = codec.decodeEventLog(value);
      return [[all.end, users.end, timelineStart]];
    },
    m(value) {
      const { settings = DEFAULT_SETTINGS, ...meta } = codec.decodeMeta(value);
      return [[meta, omitDefaults(DEFAULT_SETTINGS, settings)]];
    },
    n: (value, key) => [[key, omitDefaults(NODE_SPEC, codec.decodeNode(value))]],
    q(value, key) {
      const { settings, ...queue } = codec.decodeQueue(value);
      return [[key, queue, settings && omitDefaults(QUEUE_SETTINGS, settings)]];
    },
    s(value, key) {
      const { task, ...schedule } = completeSchedule(codec.decodeSchedule(value));
      return [[key, omitDefaults(NEW_SCHEDULE, schedule), omitDefaults(BLANK_SPEC, task)]];
    },
  }),
);

/** From which cluster version on each definition holds. A released one must never change. */
const DEFINITIONS = [{ since: 1, readers: FIRST_READERS }] as const;

/**
 * The entities of a record as canonical texts. Returns null if it is not JSON or cannot be decoded:
 * then its bytes are its content.
 */
export function readLogical(
  key: string,
  value: Uint8Array,
  clusterVersion: number,
): string[] | null {
  const { readers } =
    DEFINITIONS.findLast(({ since }) => since <= clusterVersion) ?? DEFINITIONS[0];
  try {
    return (readers.get(kindOfKey(key)) ?? readJson)(value, key).map(toCanonicalJson);
  } catch (error) {
    if (error instanceof CodecError) return null;
    throw error;
  }
}

const readJson: Reader = (value, key) => [
  [key, parseVersioned(value, codec.RECORD_VERSION, 'record')],
];

/** Empty slots do not count: whether a pack still has one depends on its neighbours. */
function readFinishedSlots(value: Uint8Array): unknown[] {
  const pack = FinishedPack.decode(value);
  const { header } = pack;
  return pack.getTasks().flatMap((held, offset) => {
    const slot = getSlot(header, offset);
    if (slot.state === 'empty') return [];
    const task = slot.state === 'deleted' ? pack.getTask(offset) : held;
    return [[header.first + offset, header.ids[offset], slot, task && toLogicalTask(task)]];
  });
}

function toLogicalTask(task: Task): unknown {
  const fields = omitDefaults(BLANK_TASK, task);
  fields.spec = omitDefaults(BLANK_SPEC, task.spec);
  fields.attempts = task.attempts.map((attempt) => omitDefaults(NEW_ATTEMPT, attempt));
  fields.result = task.result && omitDefaults(NO_RESULT, task.result);
  return fields;
}

type Fields = Record<string, unknown>;

/** Keeps the fields that the table does not have. */
function omitDefaults(table: object, value: object): Fields {
  const fields: Fields = {};
  for (const name in value) {
    const field = (value as Fields)[name] as Json;
    if (!sameJson(field, (table as Fields)[name] as Json)) fields[name] = field;
  }
  return fields;
}

/** JSON with sorted keys. */
function toCanonicalJson(value: unknown): string {
  if (typeof value !== 'object' || value === null) return JSON.stringify(value) ?? 'null';
  if (value instanceof RawNumber) return value.text;
  if (Array.isArray(value)) return `[${value.map(toCanonicalJson).join()}]`;
  let text = '';
  for (const name of Object.keys(value).sort())
    text += `,${JSON.stringify(name)}:${toCanonicalJson((value as Fields)[name])}`;
  return `{${text.slice(1)}}`;
}

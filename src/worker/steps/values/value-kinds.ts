/*
 * The built-in kinds of values that a step may return although JSON lacks them. Each kind has a JSON
 * form that people can read in the dashboard, such as the ISO text of a date.
 *
 * The names and the JSON forms are stored in histories, so they must never change.
 */
import { types } from 'node:util';
import { getTag } from '../../../model/util/class-members.ts';

interface Kind {
  /** The result may contain further values that are not JSON, such as the dates in a Map. */
  toJson(value: never): unknown;
  restore(json: never): unknown;
}

type BytesClass = new (buffer: ArrayBuffer) => unknown;

export const toBuffer = (bytes: ArrayBufferView | ArrayBufferLike): Buffer =>
  ArrayBuffer.isView(bytes)
    ? Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
    : Buffer.from(bytes);

/** Bytes that are a step's whole value are stored as bytes, and any other bytes as base64. */
const defineBytes = (create: (buffer: ArrayBuffer) => unknown): Kind => ({
  toJson: (bytes: ArrayBufferView) => toBuffer(bytes).toString('base64'),
  restore: (json: string | Uint8Array) =>
    create(new Uint8Array(typeof json === 'string' ? Buffer.from(json, 'base64') : json).buffer),
});

const VIEW_CLASSES: readonly BytesClass[] = [
  Uint8Array,
  Uint8ClampedArray,
  Uint16Array,
  Uint32Array,
  Int8Array,
  Int16Array,
  Int32Array,
  Float16Array,
  Float32Array,
  Float64Array,
  BigInt64Array,
  BigUint64Array,
  DataView,
];

/** The classes of Temporal whose own JSON loses nothing. */
const TEMPORAL_CLASSES = [
  'Instant',
  'PlainDate',
  'PlainDateTime',
  'PlainMonthDay',
  'PlainTime',
  'PlainYearMonth',
] as const;

const defineTemporal = (name: (typeof TEMPORAL_CLASSES)[number]): Kind => ({
  toJson: (value: { toJSON(): string }) => value.toJSON(),
  restore: (json: string) => Temporal[name].from(json),
});

const DURATION_UNITS = [
  'years',
  'months',
  'weeks',
  'days',
  'hours',
  'minutes',
  'seconds',
  'milliseconds',
  'microseconds',
  'nanoseconds',
] as const;

/** By the name of the class. */
export const KINDS: Readonly<Record<string, Kind>> = {
  Date: {
    toJson: (date: Date) => new Date(+date).toJSON(),
    restore: (json: string | null) => new Date(json ?? Number.NaN),
  },
  URL: { toJson: (url: URL) => url.href, restore: (json: string) => new URL(json) },
  RegExp: {
    toJson: ({ source, flags }: RegExp) => `/${source}/${flags}`,
    restore: (json: string) => {
      const end = json.lastIndexOf('/');
      return new RegExp(json.slice(1, end), json.slice(end + 1));
    },
  },
  Map: {
    toJson: (map: Map<unknown, unknown>) => [...Map.prototype.entries.call(map)],
    restore: (json: [unknown, unknown][]) => new Map(json),
  },
  Set: {
    toJson: (set: Set<unknown>) => [...Set.prototype.values.call(set)],
    restore: (json: unknown[]) => new Set(json),
  },
  RawJSON: {
    toJson: ({ rawJSON }: { rawJSON: string }) => rawJSON,
    restore: (json: string) => JSON.rawJSON(json),
  },
  ...Object.fromEntries(TEMPORAL_CLASSES.map((name) => [name, defineTemporal(name)])),
  // A local time with an offset would be refused after a change of the time zone's rules.
  ZonedDateTime: {
    toJson: (time: Temporal.ZonedDateTime) =>
      time.toJSON().replace(/^[^[]+/, `${time.toInstant()}`),
    restore: (json: string) => Temporal.ZonedDateTime.from(json),
  },
  // The ISO text would turn 1,500 milliseconds into 1 second and 500 milliseconds.
  Duration: {
    toJson: (duration: Temporal.Duration) =>
      Object.fromEntries(
        DURATION_UNITS.filter((unit) => duration[unit] !== 0).map((unit) => [unit, duration[unit]]),
      ),
    restore: (json: object) => Temporal.Duration.from({ seconds: 0, ...json }),
  },
  Buffer: defineBytes((buffer) => Buffer.from(buffer)),
  ArrayBuffer: defineBytes((buffer) => buffer),
  ...Object.fromEntries(
    VIEW_CLASSES.map((View) => [View.name, defineBytes((buffer) => new View(buffer))]),
  ),
};

/** The name of an object's kind, or null. An object from another realm has its kind too. */
export function findKind(value: object): string | null {
  if (types.isDate(value)) return 'Date';
  if (types.isRegExp(value)) return 'RegExp';
  if (types.isMap(value)) return 'Map';
  if (types.isSet(value)) return 'Set';
  if (Buffer.isBuffer(value)) return 'Buffer';
  if (types.isAnyArrayBuffer(value)) return 'ArrayBuffer';
  if (JSON.isRawJSON(value)) return 'RawJSON';

  const tag = getTag(value);
  if (ArrayBuffer.isView(value)) return tag in KINDS ? tag : null;
  // Node.js can be built without Temporal. A polyfill's value then counts as any other instance.
  if (tag.startsWith('Temporal.') && 'Temporal' in globalThis) {
    const name = tag.slice('Temporal.'.length);
    return name in KINDS ? name : null;
  }
  return tag === 'URL' && 'href' in value ? tag : null;
}

/*
 * The keys and values under which the state is stored (docs/internals/state.md). A *pack* is a
 * record that holds several tasks or events.
 *
 *   m         counters and settings
 *   a         tokens and CAs
 *   t/SEQ     a pack of unfinished tasks, by `queuedSeq` (the order of submission)
 *   f/SEQ     a pack of finished tasks, by `finishedSeq` (the order of finishing)
 *   i/ID      a large input or result
 *   h         the bounds of the event log, whose packs are under h/ and hp/
 *
 * state/entities.ts lists the other records, which are plain JSON.
 */

import type { CertificateAuthority, Token } from '../../model/access/credentials.ts';
import type { BackupStore } from '../../model/backups/store.ts';
import type { ClockSegment } from '../../model/dates.ts';
import type { EventPosition } from '../../model/event.ts';
import type { Epoch, Revision, Session, TaskId } from '../../model/ids.ts';
import { type ClusterSettings, DEFAULT_SETTINGS } from '../../model/settings.ts';
import {
  type FinishedState,
  type FullTask,
  TASKS_PER_UNFINISHED_PACK,
  type TaskState,
} from '../../model/task.ts';
import type { TaskKind } from '../../model/tasks/kind.ts';
import { NO_REMOVALS, type Removals } from '../../model/tasks/removals.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { ClusterVersion } from '../../model/versions.ts';
import { encodeVersioned, parseVersioned } from './bytes.ts';
import { sameJson } from './json.ts';
import {
  idsInUntouchedPack,
  isUntouchedPack,
  tasksInUntouchedPack,
  untouchedPackText,
} from './submitted-pack.ts';
import { decodeTask, encodeTask } from './task-record.ts';

/**
 * The first byte of a record. A record of another version is rejected. Once released, the format
 * changes only with a cluster version (model/versions.ts). This number must never be 9, 10 or 13,
 * because tabs and line breaks separate the parts of a record.
 */
export const RECORD_VERSION = 14;

// Keys of records. 16 hex digits sort like the numbers.
export const formatSeq = (seq: number): string => seq.toString(16).padStart(16, '0');
export const META_KEY = 'm';
/** Tokens and CAs. Missing in a cluster without tokens. */
export const ACCESS_KEY = 'a';
/** The first queuedSeq of the range that one pack covers. Large tasks in it get extra packs. */
export const groupStart = (queuedSeq: number): number =>
  queuedSeq - (queuedSeq % TASKS_PER_UNFINISHED_PACK);
/** The key of a pack of unfinished tasks. A large task's own pack sorts after its group's. */
export const packKey = (first: number, large: boolean): string =>
  large ? `t/${formatSeq(first)}+` : `t/${formatSeq(first)}`;
/** The key of one task of a pack that has become too large for one record. */
export const splitKey = (queuedSeq: number): string => `t/${formatSeq(queuedSeq)}-`;
export const isSplitKey = (key: string): boolean => key.endsWith('-');
/** The lowest queuedSeq that the pack with this key may hold. It is the 16 digits after `t/`. */
export const parsePackKey = (key: string): number => Number.parseInt(key.slice(2, 18), 16);
/** The key of a pack of finished tasks. */
export const finishedKey = (first: number): string => `f/${formatSeq(first)}`;

/** The key of a payload. PERF: far from `t/`, whose scans would have to skip deleted ones. */
export const payloadKey = (id: number): string => `i/${formatSeq(id)}`;

/** Bounds of the event log. */
export const EVENT_LOG_KEY = 'h';
/** Key prefixes of event packs: all events, and those caused by users. */
export const ALL_EVENTS_PREFIX = 'h/';
export const USER_EVENTS_PREFIX = 'hp/';
/** Packs are numbered from 1. */
export const eventPackKey = (prefix: string, pack: number): string => prefix + formatSeq(pack);

export interface KeyRange {
  readonly gte: string;
  readonly lt: string;
}
/** The keys that begin with this prefix and a slash. The character after the slash is 0. */
export const rangeOf = (prefix: string): KeyRange => ({ gte: `${prefix}/`, lt: `${prefix}0` });
export const UNFINISHED_RANGE = rangeOf('t');
export const PAYLOAD_RANGE = rangeOf('i');
export const FINISHED_RANGE = rangeOf('f');

/** Sets or, with a null value, deletes one record. The same shape as in storage/storage.ts. */
export interface RecordChange {
  readonly key: string;
  readonly value: Uint8Array | null;
}

/*
 * A pack is the version byte, a header line, then one line for each task. JSON never contains a
 * line feed, so a reader parses only the lines that it needs. A pack of tasks that are as they were
 * submitted has a shorter form (submitted-pack.ts).
 */
export const LINE_FEED = 10;

/** Encodes a `t/` record, in the shorter form if the tasks allow that. */
export function encodeUnfinishedPack(tasks: readonly FullTask[]): Uint8Array {
  const text =
    untouchedPackText(tasks) ??
    [JSON.stringify(tasks.map((task) => task.id)), ...tasks.map((task) => encodeTask(task))].join(
      '\n',
    );
  return encodeVersioned(RECORD_VERSION, text);
}

/** Encodes an `f/` record. Each task has a *slot* in the header, and one line in `lines`. */
export function encodeFinishedPack(
  {
    first,
    ids,
    states,
    kinds,
    queues,
    finishedAt,
    heldUntil,
    members,
    hashes,
    shortHashes,
  }: FinishedHeader,
  lines: Uint8Array,
): Uint8Array {
  const since = finishedAt[0] ?? 0;
  const header: PackedHeader = [
    first,
    ids,
    states.map((state) => state[0]).join(''),
    since,
    finishedAt.map((timeMs) => timeMs - since),
    hashes,
    queues.map((queue, offset) => (offset > 0 && queue === queues[offset - 1] ? 0 : queue)),
    heldUntil.some((time) => time !== 0) ? heldUntil : 0,
    kinds.some((kind) => kind !== 'job') ? kinds : 0,
    members,
  ];
  if (shortHashes !== null) header.push(shortHashes);
  return Buffer.concat([encodeRecord(header), Uint8Array.of(LINE_FEED), lines]);
}

/** The ids of a `t/` record. Throws CodecError, as do all readers below. */
export const decodeTaskIds = (value: Uint8Array): readonly TaskId[] =>
  isUntouchedPack(value)
    ? idsInUntouchedPack(value, RECORD_VERSION)
    : (parseVersioned(headerBytes(value), RECORD_VERSION, 'pack of tasks') as readonly TaskId[]);

/**
 * What a slot of an `f/` record holds: a finished task, or what is left of the task.
 *
 * - deleted: The task without its data, so that a repeated submit is recognized.
 * - retried: Only the id, so that a list in progress still finds the task.
 * - empty: Nothing.
 */
export type SlotState = FinishedState | 'deleted' | 'retried' | 'empty';

const SLOT_STATES: Readonly<Record<string, SlotState>> = {
  s: 'succeeded',
  f: 'failed',
  c: 'cancelled',
  d: 'deleted',
  r: 'retried',
  e: 'empty',
};

export const holdsTask = (state: SlotState | undefined): state is FinishedState =>
  state === 'succeeded' || state === 'failed' || state === 'cancelled';

/** The header of an `f/` record. Slot n has finishedSeq first + n. */
export interface FinishedHeader {
  readonly first: number;
  readonly ids: TaskId[];
  readonly states: SlotState[];
  readonly kinds: TaskKind[];
  readonly queues: string[];
  readonly finishedAt: ClusterTime[];
  /** The slot does not expire before this time; usually 0. */
  readonly heldUntil: ClusterTime[];
  /**
   * The offsets of the slots whose task is or was a member of a workflow, or is the workflow of a
   * task's children.
   */
  readonly members: number[];
  /** Hashes by which lists find the tasks (state/tasks/pack-header.ts). */
  readonly hashes: number[];
  /** The same for groups and nodes. Null if unknown, as in a pack from before 0.12.0. */
  shortHashes: string | null;
}

/**
 * A FinishedHeader as it is stored. `states` has one letter for each slot, and `times` are relative
 * to `since`. In `queues`, 0 repeats the previous queue. `heldUntil` is 0 if no slot is held, and
 * `kinds` is 0 if all tasks are jobs.
 */
type PackedHeader = [
  first: number,
  ids: TaskId[],
  states: string,
  since: number,
  times: number[],
  hashes: number[],
  queues: (string | 0)[],
  heldUntil: number[] | 0,
  kinds: TaskKind[] | 0,
  members: number[],
  shortHashes?: string,
];

export function decodeFinishedHeader(value: Uint8Array): FinishedHeader {
  const [
    first,
    ids,
    letters,
    since,
    times,
    hashes,
    queues,
    heldUntil,
    kinds,
    members,
    shortHashes,
  ] = parseVersioned(headerBytes(value), RECORD_VERSION, 'pack of finished tasks') as PackedHeader;
  for (let offset = 1; offset < queues.length; offset++) {
    if (queues[offset] === 0) queues[offset] = queues[offset - 1] as string;
  }

  return {
    first,
    ids,
    states: ids.map((_, offset) => SLOT_STATES[letters.charAt(offset)] as SlotState),
    kinds: kinds === 0 ? ids.map(() => 'job') : kinds,
    queues: queues as string[],
    finishedAt: times.map((timeMs) => timeMs + since),
    heldUntil: heldUntil === 0 ? ids.map(() => 0) : heldUntil,
    members,
    hashes,
    shortHashes: shortHashes ?? null,
  };
}

/** The tasks of all lines of a `t/` or `f/` record. */
export function decodePack(value: Uint8Array): FullTask[] {
  if (isUntouchedPack(value)) return tasksInUntouchedPack(value, RECORD_VERSION);
  // The header is parsed only to reject another version, or damage.
  parseVersioned(headerBytes(value), RECORD_VERSION, 'pack of tasks');

  const tasks: FullTask[] = [];
  let lineFeed = value.indexOf(LINE_FEED);
  while (lineFeed >= 0) {
    const from = lineFeed + 1;
    lineFeed = value.indexOf(LINE_FEED, from);
    const end = lineFeed < 0 ? value.length : lineFeed;
    // A slot without a task has an empty line.
    if (end > from) tasks.push(decodeTask(value, from, end));
  }
  return tasks;
}

/** The version byte and the first line. */
function headerBytes(value: Uint8Array): Uint8Array {
  const end = value.indexOf(LINE_FEED);
  return end < 0 ? value : value.subarray(0, end);
}

/** PERF: Buffer.from is about twice as fast as TextEncoder for short texts. */
export const encodeRecord = (value: unknown): Uint8Array =>
  Buffer.from(String.fromCharCode(RECORD_VERSION) + JSON.stringify(value), 'utf8');

/** `kind` names the record in a CodecError. */
export const decodeRecord = <Value>(value: Uint8Array, kind: string): Value =>
  parseVersioned(value, RECORD_VERSION, `record of ${kind}`) as Value;

/** The value of `m`: counters and other single values. */
export interface Meta {
  readonly revision: Revision;
  readonly nowMs: ClusterTime;
  readonly clockSegments: readonly ClockSegment[];
  // These five counters hold the last number that was given to an attempt, a worker's registration,
  // a queued task, a finished task and a payload.
  readonly epoch: Epoch;
  readonly session: Session;
  readonly queuedSeq: number;
  readonly finishedSeq: number;
  readonly payloadSeq: number;
  readonly counts: { readonly [State in TaskState]: number };
  readonly version: ClusterVersion;
  /** Absent while all settings have their defaults. */
  readonly settings?: ClusterSettings;
  /** Attempts from before a restore may still have a lease. Absent if false. */
  readonly hasOldLeases?: boolean;
  /** The original cluster, if this cluster was restored from a backup. Absent if null. */
  readonly originId?: string | null;
  /** Absent until something has been recorded. */
  readonly removals?: Removals;
}

export function encodeMeta(meta: Meta): Uint8Array {
  const { settings = DEFAULT_SETTINGS, removals = NO_REMOVALS } = meta;
  // `hasDefaults` would overlook an optional setting, such as `hasProxy`, and a restart would lose
  // it.
  const hasOwnSettings = !sameJson({ ...DEFAULT_SETTINGS }, { ...settings });

  return encodeRecord({
    revision: meta.revision,
    nowMs: meta.nowMs,
    clockSegments: meta.clockSegments,
    epoch: meta.epoch,
    session: meta.session,
    queuedSeq: meta.queuedSeq,
    finishedSeq: meta.finishedSeq,
    payloadSeq: meta.payloadSeq,
    counts: meta.counts,
    version: meta.version,
    ...(hasOwnSettings && { settings }),
    ...(meta.hasOldLeases === true && { hasOldLeases: true }),
    ...(meta.originId != null && { originId: meta.originId }),
    ...(removals !== NO_REMOVALS && { removals }),
  } satisfies Meta);
}

export const decodeMeta = (value: Uint8Array): Meta =>
  parseVersioned(value, RECORD_VERSION, 'meta record') as Meta;

/** The value of `a`. */
export interface AccessRecord {
  readonly tokens: readonly Token[];
  readonly cas: readonly CertificateAuthority[];
  readonly recoveryKey: string | null;
  /** JSON omits these fields while they are undefined. */
  readonly backupStore?: BackupStore | undefined;
  /** For an independent copy, the id of the cluster whose backup was restored. */
  readonly copyOf?: string | undefined;
  readonly revokedRevision?: number | undefined;
}

export const encodeAccess = ({
  tokens,
  cas,
  recoveryKey,
  backupStore,
  copyOf,
  revokedRevision,
}: AccessRecord): Uint8Array =>
  encodeRecord({
    tokens,
    cas,
    recoveryKey,
    backupStore,
    copyOf,
    revokedRevision,
  } satisfies AccessRecord);

export const decodeAccess = (value: Uint8Array): AccessRecord => decodeRecord(value, 'tokens');

/** The value of `h`. */
export interface EventLogRecord {
  readonly all: EventLogBounds;
  readonly users: EventLogBounds;
  /** The revision at which the cluster last began anew from a saved state, or 0. */
  readonly timelineStart: number;
}

/** Packs have the numbers first <= n < next. */
export interface EventLogBounds {
  readonly first: number;
  readonly next: number;
  /** The size of all packs. */
  readonly bytes: number;
  /** Events before this position were deleted. */
  readonly begin: EventPosition;
  /** The position after the last event. */
  readonly end: EventPosition;
}

export const decodeEventLog = (value: Uint8Array): EventLogRecord =>
  decodeRecord(value, 'event log bounds');

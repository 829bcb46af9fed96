/*
 * Finished tasks are stored on disk in *packs*, with one *slot* for each task (finished.ts). Memory
 * has only a summary of each pack, which is also called its *head*. For example, a search for the
 * failed tasks of the queue `mail` reads only the packs whose summary has that state and queue.
 */

import type { FullTask } from '../../../model/task.ts';
import type { TaskKind } from '../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { getCause } from '../../../model/workflow.ts';
import type { FinishedHeader, SlotState } from '../../codec/records.ts';
import { hashString } from '../util/id-hash.ts';

/** Summarizes a pack of finished tasks, so that lists and retention read only packs that matter. */
export interface PackSummary {
  /** The finishedSeq of its first and last slot. */
  readonly first: number;
  last: number;
  /** When the first and the last task of the pack finished. */
  readonly fromMs: ClusterTime;
  untilMs: ClusterTime;
  /** Empty once the pack is deleted. */
  groups: readonly CountedGroup[];
  /** Hashes of the handlers, unique keys, labels and root causes that occur or occurred. */
  hashes: readonly number[] | Uint32Array;
  /** The short hashes of the tasks' groups and nodes, joined. Null if they are unknown. */
  shortHashes: string | null;
}

/**
 * The slots of a pack that have the same kind, queue and state, with the earliest of their times.
 */
export interface SlotGroup {
  readonly kind: TaskKind;
  readonly queue: string;
  readonly state: SlotState;
  readonly finishedAt: ClusterTime;
  /** None of these slots expires before this time. */
  heldUntil: ClusterTime;
}

interface CountedGroup extends SlotGroup {
  /** The number of these slots, without those that are held `UNTIL_UNDONE`. */
  removable: number;
}

/** The `heldUntil` of a task whose undoing is outstanding. Only a retry or a delete removes it. */
export const UNTIL_UNDONE: ClusterTime = Number.MAX_SAFE_INTEGER;

/** The `heldUntil` of a tombstone that other tasks need. The leader purges it when none does. */
export const UNTIL_RELEASED: ClusterTime = UNTIL_UNDONE - 1;

export const hasHash = ({ hashes }: PackSummary, hash: number): boolean => hashes.includes(hash);

export const handlerHash = (name: string): number => hashString(`h ${name}`);
export const uniqueKeyHash = (key: string): number => hashString(`u ${key}`);
export const causeHash = (id: string): number => hashString(`c ${id}`);
/** Is among the hashes of a pack whose rollbacks have all left a mark (separate-rollbacks.ts). */
export const MARKS_ROLLBACKS = hashString('r');
export const labelHash = (label: string, value: string): number =>
  hashString(`l ${label} ${value}`);

/** A short hash uses the printable ASCII characters after the quotation mark. */
const FIRST_CHARACTER = 0x23;
const CHARACTERS = 92;

/**
 * Hashes the name of a group or a node to two characters. PERF: each task may have another group and
 * node, and full hashes of those would take too much memory. The price is that a pack with 64 groups
 * is read in vain by one search in 70.
 */
export function toShortHash(name: string): string {
  const hash = hashString(name);
  return String.fromCharCode(
    FIRST_CHARACTER + (hash % CHARACTERS),
    FIRST_CHARACTER + ((hash >>> 16) % CHARACTERS),
  );
}

/** False only if no task of the pack has a group or a node with this hash. */
export const hasShortHash = ({ shortHashes }: PackSummary, hash: string): boolean =>
  shortHashes === null || shortHashes.includes(hash);

/** The approximate heap size of a head. */
export const headBytes = ({ groups, hashes, shortHashes }: PackSummary): number =>
  groups.length === 0
    ? 0
    : 256 + 160 * groups.length + 12 * hashes.length + (shortHashes?.length ?? 0);

/**
 * The summary shares its list `hashes` with the header, so it sees the hashes of later tasks too.
 */
export function toPackSummary(header: FinishedHeader): PackSummary {
  const { first, ids, finishedAt, hashes, shortHashes } = header;
  const fromMs = finishedAt[0] ?? 0;
  const summary: PackSummary = {
    first,
    last: first,
    fromMs,
    untilMs: fromMs,
    groups: [],
    hashes,
    shortHashes,
  };
  for (let offset = 0; offset < ids.length; offset++) addToSummary(summary, header, offset);
  return summary;
}

const MAX_HASHES_ON_HEAP = 32;

/**
 * Compacts the summary of a pack that takes no more tasks. PERF: if each task has a different
 * label, the hashes make up most of a long-running manager's heap, and V8 lets the heap grow to
 * several times what is in use. A typed array keeps them outside the heap.
 */
export function sealSummary(summary: PackSummary): void {
  if (summary.hashes.length > MAX_HASHES_ON_HEAP) summary.hashes = new Uint32Array(summary.hashes);
}

/** Slots must be added in order. */
export function addToSummary(summary: PackSummary, header: FinishedHeader, offset: number): void {
  const state = header.states[offset] as SlotState;
  summary.last = header.first + offset;
  summary.untilMs = header.finishedAt[offset] as ClusterTime;
  summary.shortHashes = header.shortHashes;
  if (state === 'empty') return;

  for (const group of summary.groups) {
    if (group.state !== state || group.queue !== header.queues[offset]) continue;
    if (group.kind !== header.kinds[offset]) continue;
    group.heldUntil = Math.min(group.heldUntil, header.heldUntil[offset] as ClusterTime);
    if (header.heldUntil[offset] !== UNTIL_UNDONE) group.removable++;
    return;
  }

  // PERF: unlike push, concat reserves no spare capacity.
  summary.groups = summary.groups.concat(getCountedSlot(header, offset));
}

/** One slot, as a group of its own. Its fields are part of the digest that the managers compare. */
export const getSlot = (header: FinishedHeader, offset: number): SlotGroup => ({
  kind: header.kinds[offset] as TaskKind,
  queue: header.queues[offset] as string,
  state: header.states[offset] as SlotState,
  finishedAt: header.finishedAt[offset] as ClusterTime,
  heldUntil: header.heldUntil[offset] as ClusterTime,
});

export function getCountedSlot(header: FinishedHeader, offset: number): CountedGroup {
  const { kind, queue, state, finishedAt, heldUntil } = getSlot(header, offset);
  return {
    kind,
    queue,
    state,
    finishedAt,
    heldUntil,
    removable: heldUntil === UNTIL_UNDONE ? 0 : 1,
  };
}

/** PERF: consecutive tasks usually have the same handler, so its hash is cached. */
let cached = { name: '', hash: handlerHash('') };

/** Adds the hashes of everything by which a search can find the task. */
export function addHashes(header: FinishedHeader, task: FullTask): void {
  const { hashes } = header;
  const { run } = task;
  const { unique, labels } = task.own;
  const cause = getCause(task);
  if (cause !== null) addHash(hashes, causeHash(cause));
  if (run.type === 'handler') {
    if (cached.name !== run.name) cached = { name: run.name, hash: handlerHash(run.name) };
    addHash(hashes, cached.hash);
  }
  if (unique !== null) addHash(hashes, uniqueKeyHash(unique.key));
  for (const label in labels) addHash(hashes, labelHash(label, labels[label] as string));

  addShortHash(header, task.own.group);
  addShortHash(header, task.status.nodeId);
}

function addShortHash(header: FinishedHeader, name: string | null): void {
  if (header.shortHashes === null || name === null) return;
  const hash = toShortHash(name);
  if (!header.shortHashes.includes(hash)) header.shortHashes += hash;
}

function addHash(hashes: number[], hash: number): void {
  if (!hashes.includes(hash)) hashes.push(hash);
}

/*
 * Packs of finished tasks. Suppose that the cluster keeps a million results. They do not fit into
 * the heap, but every submit must still find out whether its id was used before. So finished tasks
 * are stored on disk in the order in which they finished, with up to 64 tasks in a *pack*. Memory
 * holds only a summary of each pack, called its *head*, and an index from the hash of an id to the
 * pack. Thanks to that index, a new id rarely needs a read from disk.
 *
 * A pack goes through three states:
 *
 * 1. Open: Newly finished tasks join the pack until it is full. Each write of the state stores the
 *    pack as far as it has grown, and a restart continues it. So tasks share a pack even if they
 *    finish hours apart.
 * 2. Unflushed: The pack is closed, but its current content cannot be read from disk yet, so the
 *    pack stays in memory.
 * 3. Stored: The pack is read from disk when it is needed, and then stays in a small cache until
 *    it changes or the cache is full.
 *
 * Each task has a *slot*, which is numbered by the task's finishedSeq. Removing a task replaces its
 * slot with a tombstone, and makes the pack unflushed again. A pack with nothing left in it is
 * deleted.
 *
 * - The size of a pack is not part of the format, so the packs of two builds may begin at different
 *   tasks. Their slots, however, are the same. Commands must therefore see only slots, and no
 *   outcome may depend on where a pack begins or ends.
 * - An id has at most one slot in the index. A `deleted` slot keeps the id taken, but a `retried`
 *   or `empty` slot does not.
 *
 * Formats: docs/internals/state.md. Reasons: docs/decisions/cluster.md#packs.
 */

import type { TaskId } from '../../../model/ids.ts';
import { queueOf, toSchedulingQueue } from '../../../model/queue.ts';
import type { FinishedState, FullTask } from '../../../model/task.ts';
import type { TaskKind } from '../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { countLeading } from '../../../model/util/binary-search.ts';
import { invariant } from '../../../model/util/invariant.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import {
  type FinishedHeader,
  finishedKey,
  holdsTask,
  type RecordChange,
  type SlotState,
} from '../../codec/records.ts';
import { FinishedIndex } from './finished-index.ts';
import { FinishedPack, getLines, PACK_BYTES, type Tombstone } from './finished-pack.ts';
import {
  addToSummary,
  headBytes,
  MARKS_ROLLBACKS,
  type PackSummary,
  sealSummary,
  toPackSummary,
  UNTIL_RELEASED,
  UNTIL_UNDONE,
} from './pack-header.ts';

export { UNTIL_RELEASED, UNTIL_UNDONE };

export interface FinishedTasks {
  /** The slots that hold a task or are `deleted`: at most one for each id. */
  readonly index: FinishedIndex;
  /** The counts of the queues that have finished jobs. */
  readonly byQueue: Map<string, OutcomeCounts>;
  /** The same for workflows and instances, by `schedulingQueueOf` (model/queue.ts). */
  readonly internal: Map<string, OutcomeCounts>;
  /** For each queue, the number of its tombstones with `UNTIL_RELEASED`. */
  readonly kept: Map<string, number>;
  /** For each workflow, its members with `UNTIL_UNDONE`, which cannot run without the workflow. */
  readonly heldMembers: Map<string, number>;
  /** For each queue, the number of its jobs whose undoing is outstanding. */
  readonly outstandingUndos: Map<string, number>;
  /** Those jobs by id. Each value is a new object, by which a reader can cache facts about the job. */
  readonly owingUndo: Map<TaskId, object>;
  /** One for each pack, oldest first. `emptyHeads` of them belong to deleted packs. */
  heads: PackSummary[];
  emptyHeads: number;
  /** The heap size of the heads. Replicas may differ in it. */
  headBytes: number;
  /** The newest pack, which new tasks join unless it is full. */
  open: FinishedPack | null;
  /** Packs to write (null: to delete). This map and the next are keyed by first finishedSeq. */
  readonly dirty: Map<number, FinishedPack | null>;
  /** The number of slots that the next write encodes, at most. */
  dirtyCount: number;
  /** The size of the packs that have become full since the last write. */
  addedBytes: number;
  /** The open pack, and the packs whose current content may not be readable on disk yet. */
  readonly unflushed: Map<number, FinishedPack>;
  /**
   * Stored packs that were read lately, none of which is in `unflushed`. `bytes` counts all that was
   * added since the cache was last emptied. PERF: neighbouring tasks are often read together.
   */
  readonly cache: { readonly packs: Map<number, FinishedPack>; bytes: number };
  /**
   * The slots of the large workflows that were found last. PERF: each command about a member looks at
   * its workflow, whose inputs can take megabytes.
   */
  readonly largeWorkflows: Map<TaskId, Slot>;
  /** Packs that begin after this finishedSeq have no record. */
  writtenSeq: number;
}

export type OutcomeCounts = Record<FinishedState, number>;

export const sumOutcomes = ({ succeeded, failed, cancelled }: OutcomeCounts): number =>
  succeeded + failed + cancelled;

/** Reads a stored record by its key. It need not know records that are not written yet. */
export type RecordLookup = (key: string) => Uint8Array | undefined;

export type { Tombstone } from './finished-pack.ts';

/** The place of one finished task. It is valid until the next `Slot.replace`. */
export class Slot {
  readonly id: TaskId;
  readonly state: SlotState;
  readonly kind: TaskKind;
  readonly queue: string;
  readonly finishedAt: ClusterTime;
  /** The slot does not expire before this time. */
  readonly heldUntil: ClusterTime;
  readonly #pack: FinishedPack;
  readonly #offset: number;
  #task: FullTask | null = null;

  constructor(pack: FinishedPack, offset: number) {
    const { header } = pack;
    this.id = header.ids[offset] as TaskId;
    this.state = header.states[offset] as SlotState;
    this.kind = header.kinds[offset] as TaskKind;
    this.queue = header.queues[offset] as string;
    this.finishedAt = header.finishedAt[offset] as ClusterTime;
    this.heldUntil = header.heldUntil[offset] as ClusterTime;
    this.#pack = pack;
    this.#offset = offset;
  }

  get finishedSeq(): number {
    return this.#pack.header.first + this.#offset;
  }

  get isDeleted(): boolean {
    return this.state === 'deleted';
  }

  /** Whether the task is or was a member of a workflow, or is the workflow of a task's children. */
  get isMember(): boolean {
    return this.#pack.header.members.includes(this.#offset);
  }

  /** False only if its task refers to no payload. PERF: this does not decode the task. */
  get mayHavePayloads(): boolean {
    return this.#pack.mayHavePayloads(this.#offset);
  }

  /** False only if its task has no key with `replace` or `coalesce`. PERF: this does not decode it. */
  get mayReplaceOthers(): boolean {
    return this.#pack.mayReplaceOthers(this.#offset);
  }

  /** The size of the encoded task, without its payloads. */
  get bytes(): number {
    return this.#pack.measure(this.#offset);
  }

  /** The slot must hold a task, or be `deleted`. */
  getTask(): FullTask {
    this.#task ??= this.#pack.getTask(this.#offset);
    return this.#task;
  }

  /**
   * Replaces these slots at once. If there are several, they must come from one call of
   * `listSlots`.
   */
  static replace(finished: FinishedTasks, tombstones: Iterable<readonly [Slot, Tombstone]>): void {
    const byPack = new Map<FinishedPack, Map<number, Tombstone>>();
    for (const [slot, tombstone] of tombstones)
      byPack.getOrInsertComputed(slot.#pack, () => new Map()).set(slot.#offset, tombstone);
    for (const [pack, byOffset] of byPack) replaceSlots(finished, pack, byOffset);
  }

  /** Stores a change of the slot's task that affects neither the header of its pack nor any count. */
  static rewrite(finished: FinishedTasks, slot: Slot, task: FullTask): void {
    forgetWorkflows(finished, slot.#pack);
    slot.#pack.replaceLine(slot.#offset, task);
    markPack(finished, slot.#pack);
  }
}

/** If no pack has the wanted task, `findHead` returns the next newer pack. */
export const OR_NEWER = 1;
/** The writes of the state are numbered from 1. */
const ALREADY_DURABLE = 0;
/** Enough for about 15,000 small tasks. */
const MAX_CACHED_BYTES = 6 << 20;
/** Enough for an array in a workflow, with room to spare. */
const MAX_LARGE_WORKFLOWS = 4;
/** About what the header of a full pack takes on the heap. */
const DECODED_HEADER_BYTES = 8 << 10;

/** The slots up to finishedSeq `upTo` and those in the ascending `seqs`, except for empty ones. */
export function listSlots(
  { state: { finished }, lookup }: FinishedReader,
  upTo: number,
  seqs: readonly number[],
): Slot[] {
  const slots: Slot[] = [];
  const listed = new Set(seqs);
  let next: number | undefined = upTo > 0 ? 1 : seqs[0];
  while (next !== undefined) {
    const head = findHead(finished, next, OR_NEWER);
    if (head === null) break;

    const { first, last } = head;
    const pack = readPack(finished, first, lookup);
    for (let seq = first; seq <= last; seq++) {
      const offset = seq - first;
      const isWanted = seq <= upTo || listed.has(seq);
      if (isWanted && pack.header.states[offset] !== 'empty') slots.push(new Slot(pack, offset));
    }
    next = last < upTo ? last + 1 : seqs.find((seq) => seq > last);
  }
  return slots;
}

export const createFinishedTasks = (): FinishedTasks => ({
  index: new FinishedIndex(),
  byQueue: new Map(),
  internal: new Map(),
  kept: new Map(),
  heldMembers: new Map(),
  outstandingUndos: new Map(),
  owingUndo: new Map(),
  heads: [],
  emptyHeads: 0,
  headBytes: 0,
  open: null,
  dirty: new Map(),
  dirtyCount: 0,
  addedBytes: 0,
  unflushed: new Map(),
  cache: { packs: new Map(), bytes: 0 },
  largeWorkflows: new Map(),
  writtenSeq: 0,
});

/**
 * Adds a task to the open pack. The task will not be purged before `keepUntil`. PERF: the task is
 * encoded at once, so that its objects are freed while they are young.
 */
export function addFinished(
  finished: FinishedTasks,
  task: FullTask,
  keepUntil: ClusterTime,
  { mayShareErrors = false, marksRollbacks = false } = {},
): void {
  const { finishedSeq } = task.status;
  if (!finished.open?.accepts(finishedSeq)) closePack(finished);
  finished.open ??= FinishedPack.create(finishedSeq);
  const { open, heads } = finished;
  markPack(finished, open);

  const { header } = open;
  const offset = header.ids.length;
  let head: PackSummary;
  if (offset === 0) {
    if (marksRollbacks) header.hashes.push(MARKS_ROLLBACKS);
    open.add(task, queueOf(task), keepUntil, mayShareErrors);
    head = toPackSummary(header);
    heads.push(head);
  } else {
    head = heads.at(-1) as PackSummary;
    // Subtract the old size first, because the head shares the hashes that `add` extends.
    finished.headBytes -= headBytes(head);
    open.add(task, queueOf(task), keepUntil, mayShareErrors);
    addToSummary(head, header, offset);
  }
  finished.headBytes += headBytes(head);

  finished.dirtyCount++;
  if (open.full) finished.addedBytes += open.lines.length;
  countSlot(finished, header, offset, 1);
}

/** Tasks that finish after this call go into a new pack. */
export function closePack(finished: FinishedTasks): void {
  if (finished.open === null) return;
  finished.open = null;
  sealSummary(finished.heads.at(-1) as PackSummary);
}

/** Replaces slots of a pack from `readPack`, by offset. Deletes the pack if nothing is left. */
function replaceSlots(
  finished: FinishedTasks,
  pack: FinishedPack,
  tombstones: ReadonlyMap<number, Tombstone>,
): void {
  const { header } = pack;
  forgetWorkflows(finished, pack);
  const index = findHeadIndex(finished, header.first);
  finished.headBytes -= headBytes(finished.heads[index] as PackSummary);

  for (const offset of tombstones.keys()) countSlot(finished, header, offset, -1);
  pack.replace(tombstones);
  for (const offset of tombstones.keys()) countSlot(finished, header, offset, 1);

  const head = toPackSummary(header);
  finished.headBytes += headBytes(head);
  if (pack !== finished.open) sealSummary(head);
  finished.heads[index] = head;

  // A head has a group for each kind of slot that is not empty, so no groups means no content.
  if (head.groups.length > 0) markPack(finished, pack);
  else deletePack(finished, pack);
}

/** A remembered slot may belong to another copy of the pack, which would miss a change. */
function forgetWorkflows({ largeWorkflows }: FinishedTasks, { header }: FinishedPack): void {
  for (const [id, { finishedSeq }] of largeWorkflows) {
    const offset = finishedSeq - header.first;
    if (offset >= 0 && offset < header.ids.length) largeWorkflows.delete(id);
  }
}

function markPack(finished: FinishedTasks, pack: FinishedPack): void {
  const { first, ids } = pack.header;
  if (!finished.dirty.has(first)) finished.dirtyCount += ids.length;
  pack.writeSeq = Number.POSITIVE_INFINITY;
  finished.dirty.set(first, pack);
  finished.unflushed.set(first, pack);
  finished.cache.packs.delete(first);
}

function deletePack(finished: FinishedTasks, pack: FinishedPack): void {
  const { first } = pack.header;
  if (finished.open === pack) finished.open = null;
  finished.unflushed.delete(first);
  finished.cache.packs.delete(first);
  // A pack that was never written has no record to delete.
  if (first > finished.writtenSeq) finished.dirty.delete(first);
  else finished.dirty.set(first, null);

  // PERF: the heads of deleted packs are removed together, once they exceed an eighth of the list.
  finished.emptyHeads++;
  if (finished.emptyHeads * 8 <= finished.heads.length) return;
  finished.heads = finished.heads.filter(({ groups }) => groups.length > 0);
  finished.emptyHeads = 0;
}

/** Adds a slot to the index and the counts, or removes it. */
function countSlot(
  { index, byQueue, internal, kept, heldMembers, outstandingUndos, owingUndo }: FinishedTasks,
  { first, ids, states, kinds, queues, heldUntil }: FinishedHeader,
  offset: number,
  sign: 1 | -1,
): void {
  const state = states[offset] as SlotState;
  if (state === 'empty' || state === 'retried') return;

  const id = ids[offset] as TaskId;
  if (sign === 1) index.add(id, first);
  else {
    const wasIndexed = index.remove(id, first);
    invariant(wasIndexed, 'a finished task is in the index', id, first);
  }
  if (heldUntil[offset] === UNTIL_RELEASED) addToSum(kept, queues[offset] as string, sign);
  if (state === 'deleted') return;

  // The id of a member begins with the ids of the workflows around it, as in `WORKFLOW:ARRAY:7`.
  if (heldUntil[offset] === UNTIL_UNDONE)
    for (const colon of id.matchAll(/:/g)) addToSum(heldMembers, id.slice(0, colon.index), sign);

  const kind = kinds[offset] as TaskKind;
  const queue = toSchedulingQueue(kind, queues[offset] as string);
  if (kind === 'job' && heldUntil[offset] === UNTIL_UNDONE) {
    addToSum(outstandingUndos, queue, sign);
    if (sign === 1) owingUndo.set(id, {});
    else owingUndo.delete(id);
  }

  const table = kind === 'job' ? byQueue : internal;
  const counts = table.getOrInsertComputed(queue, () => ({
    succeeded: 0,
    failed: 0,
    cancelled: 0,
  }));
  counts[state] += sign;
  if (sumOutcomes(counts) === 0) table.delete(queue);
}

/** The slot of a finished task, or of a deleted one whose id is still remembered; or null. */
export function findSlot(finished: FinishedTasks, id: TaskId, lookup: RecordLookup): Slot | null {
  if (finished.index.size === 0) return null;
  const { largeWorkflows } = finished;
  const remembered = largeWorkflows.size > 0 ? largeWorkflows.get(id) : undefined;
  if (remembered !== undefined) return remembered;

  const slot = finished.index.find(id, (first) => {
    const pack = readPack(finished, first, lookup);
    const offset = pack.header.ids.lastIndexOf(id);
    const state = pack.header.states[offset];
    return state === 'deleted' || holdsTask(state) ? new Slot(pack, offset) : null;
  });

  if (slot?.kind === 'workflow' && slot.bytes >= PACK_BYTES) {
    if (largeWorkflows.size >= MAX_LARGE_WORKFLOWS) largeWorkflows.clear();
    largeWorkflows.set(id, slot);
  }
  return slot;
}

/** The finished task with this id, or null. */
export function findFinished(
  finished: FinishedTasks,
  id: TaskId,
  lookup: RecordLookup,
): FullTask | null {
  const slot = findSlot(finished, id, lookup);
  return slot === null || slot.isDeleted ? null : slot.getTask();
}

export interface FinishedReader {
  readonly state: { readonly finished: FinishedTasks };
  readonly lookup: RecordLookup;
}

/**
 * The finished task, or what is kept of a deleted one for other tasks (commands/tasks/purge.ts).
 */
export function findRemains({ state, lookup }: FinishedReader, id: TaskId): FullTask | null {
  const task = findSlot(state.finished, id, lookup)?.getTask();
  // A deleted task whose outcome was not kept has the finishedSeq 0.
  return task === undefined || task.status.finishedSeq === 0 ? null : task;
}

/** The index of the first head that reaches `finishedSeq`, or the number of heads. */
function findHeadIndex({ heads }: FinishedTasks, finishedSeq: number): number {
  return countLeading(heads, ({ last }) => last < finishedSeq);
}

/** No task before the returned finishedSeq has finished at `at` or later. */
export function findFirstSeqSince({ heads }: FinishedTasks, at: ClusterTime): number {
  const index = countLeading(heads, ({ untilMs }) => untilMs < at);
  return heads[index]?.first ?? (heads.at(-1)?.last ?? 0) + 1;
}

/** The pack with this finishedSeq, else the nearest newer (1) or older (-1) one; or null. */
export function findHead(
  finished: FinishedTasks,
  finishedSeq: number,
  direction: 1 | -1,
): PackSummary | null {
  const { heads } = finished;
  let index = findHeadIndex(finished, finishedSeq);
  const head = heads[index];
  const containsSeq = head !== undefined && head.first <= finishedSeq;
  if (direction === -1 && !containsSeq) index--;

  // Skip the heads of deleted packs.
  while (heads[index]?.groups.length === 0) index += direction;
  return heads[index] ?? null;
}

/**
 * Returns the pack that begins at this finishedSeq, from memory or from disk. The pack must exist.
 */
export function readPack(
  finished: FinishedTasks,
  first: number,
  lookup: RecordLookup,
): FinishedPack {
  const inMemory = findInMemory(finished, first);
  if (inMemory !== undefined) return inMemory;

  const record = readRecord(first, lookup);
  const pack = FinishedPack.decode(record);

  const { cache } = finished;
  if (cache.bytes >= MAX_CACHED_BYTES) {
    cache.packs.clear();
    cache.bytes = 0;
  }
  cache.packs.set(first, pack);
  cache.bytes += record.length + DECODED_HEADER_BYTES;
  return pack;
}

const findInMemory = (
  { unflushed, cache }: FinishedTasks,
  first: number,
): FinishedPack | undefined => unflushed.get(first) ?? cache.packs.get(first);

/**
 * Like `readPack`, but returns null without parsing anything if the lines are not wanted. It adds
 * nothing to the cache, because a search reads each pack once.
 */
export function readPackIf(
  finished: FinishedTasks,
  first: number,
  lookup: RecordLookup,
  isWanted: (lines: Buffer) => boolean,
): FinishedPack | null {
  const pack = findInMemory(finished, first);
  if (pack !== undefined) return isWanted(pack.lines) ? pack : null;

  const record = readRecord(first, lookup);
  return isWanted(getLines(record)) ? FinishedPack.decode(record) : null;
}

/** The stored record of the pack that begins at this finishedSeq. The record must exist. */
export function readRecord(first: number, lookup: RecordLookup): Uint8Array {
  const record = lookup(finishedKey(first));
  invariant(
    record !== undefined,
    'a pack of finished tasks has a record: its first finishedSeq',
    first,
  );
  return record;
}

/** Returns the records to write. */
export function takeFinished(finished: FinishedTasks, writeSeq: number): RecordChange[] {
  const changes: RecordChange[] = [];
  for (const [first, pack] of finished.dirty) {
    if (pack !== null) pack.writeSeq = writeSeq;
    changes.push({ key: finishedKey(first), value: pack?.encode() ?? null });
    finished.writtenSeq = Math.max(finished.writtenSeq, first);
  }

  finished.dirty.clear();
  finished.dirtyCount = 0;
  finished.addedBytes = 0;
  return changes;
}

/** Called when the writes up to `writeSeq` can be read on disk. */
export function finishedDurable({ open, unflushed }: FinishedTasks, writeSeq: number): void {
  for (const [first, pack] of unflushed) {
    // If the open pack were read from disk, a delete would change only that copy, and the next write
    // of the open pack would bring the deleted task back.
    if (pack !== open && pack.writeSeq <= writeSeq) unflushed.delete(first);
  }
}

/** Adds a stored pack at a restart. Packs must come in order. */
export function restoreFinished(finished: FinishedTasks, header: FinishedHeader): void {
  const head = toPackSummary(header);
  sealSummary(head);
  finished.heads.push(head);
  finished.headBytes += headBytes(head);
  finished.writtenSeq = header.first;
  for (let offset = 0; offset < header.ids.length; offset++) countSlot(finished, header, offset, 1);
}

/**
 * Continues the newest pack after `restoreFinished` has added it. Salvage relies on this too: when it
 * makes a lost write again from the log, the packs must begin where those of later writes begin.
 */
export function reopenPack(finished: FinishedTasks, record: Uint8Array): void {
  const pack = FinishedPack.decode(record);
  pack.writeSeq = ALREADY_DURABLE;
  finished.open = pack;
  finished.unflushed.set(pack.header.first, pack);
  // The sealed head would not see the hashes of further tasks.
  finished.heads[finished.heads.length - 1] = toPackSummary(pack.header);
}

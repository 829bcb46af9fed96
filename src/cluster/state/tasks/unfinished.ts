/*
 * Packs of unfinished tasks. Suppose that 10,000 small tasks are submitted in a second. A separate
 * record for each task would cost a key, a checksum and a call to LevelDB, which is more than the
 * task itself costs. So the tasks of 16 consecutive queuedSeqs share one record, called their
 * *pack*. A workflow has a pack of its own, and so does a task with long arguments or many
 * dependencies.
 *
 * A pack is in one of three states:
 *
 * - Clean: The pack's record is up to date.
 * - Dirty: A task in the pack was added, changed or deleted (`markDirty`).
 * - Encoded: `encodeDirty` has prepared the pack's bytes. Another change makes the pack dirty
 *   again.
 *
 * `takeDirty` encodes the packs that are still dirty, and passes all records to the next write of
 * the state.
 *
 * - The pack of a task is computed from the task alone (pack-number.ts), so all replicas have the
 *   same packs.
 * - Any change rewrites the whole pack, once for each write of the state. That is cheap, because
 *   tasks that were submitted together usually run together. Changes that are scattered over many
 *   packs cost up to 16 times as much.
 * - An empty pack is deleted. If a pack fills and empties again before it is encoded, it is never
 *   written.
 * - A pack above 4 MiB is stored as one record for each task, and is joined again when it shrinks.
 *
 * Finished tasks are kept in a different kind of pack (finished.ts). Formats:
 * docs/internals/state.md.
 */

import type { TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import {
  encodeUnfinishedPack,
  isSplitKey,
  type RecordChange,
  splitKey,
} from '../../codec/records.ts';
import type { TaskEntry } from '../entries.ts';
import { droppableBytes, specBytes } from '../sizes.ts';
import { hashString, SHARDS, shardIndex } from '../util/id-hash.ts';
import type { RecordLookup } from './finished.ts';
import { hasTexts, TextStore } from './inputs-on-disk.ts';
import { keyOf, packOf } from './pack-number.ts';

/**
 * A larger pack is stored as one record for each task. Errors and outputs make tasks grow after
 * they have joined their pack, and a record must fit into a frame of a snapshot.
 */
const MAX_PACK_BYTES = 4 << 20;

/** The unfinished tasks, by id and by pack. */
export class TaskStore {
  size = 0;
  /**
   * How many tasks were submitted in the same batch as an earlier task of their pack. So five tasks
   * of one batch in one pack count as four. usage.ts credits the memory that such tasks share.
   */
  sharingCount = 0;
  /** An upper bound on the tasks that the next `takeDirty` encodes. */
  dirtyCount = 0;
  /**
   * The size of the dropped texts that the next write must store again, either in these packs or in
   * packs of finished tasks.
   */
  dirtyTextBytes = 0;
  /** The size of the tasks that have got a pack of their own since the last `takeDirty`. */
  addedLargeBytes = 0;
  /** Drops the tasks' *texts* (input, labels and headers) from memory, and reads them back. */
  readonly texts: TextStore;
  /** Entries that a request may still read after their tasks have finished (`releaseStatuses`). */
  readonly readByRequests = new WeakSet<Task>();
  readonly #shards = Array.from({ length: SHARDS }, () => new Map<TaskId, TaskEntry>());
  /** The task that joined each pack last. Its `nextInPack` leads to the others. */
  readonly #packs = new Map<number, TaskEntry>();
  /** The packs to encode, and whether each has a record: on disk, or on its way there. */
  readonly #dirty = new Map<number, boolean>();
  /** The keys of the records of each pack that was split when it was last encoded. */
  readonly #splitKeys = new Map<number, string[]>();
  /** The records for the next `takeDirty` by key; null deletes one. */
  #encoded = new Map<string, Uint8Array | null>();

  /** `lookup` reads the records that this store has written. */
  constructor(lookup: RecordLookup | null = null) {
    this.texts = new TextStore(this.#packs, lookup);
  }

  has(id: TaskId): boolean {
    return this.#getShard(id).has(id);
  }

  get(id: TaskId): TaskEntry | undefined {
    return this.#getShard(id).get(id);
  }

  /** All tasks, unordered. */
  *values(): Generator<TaskEntry, void, undefined> {
    for (const shard of this.#shards) yield* shard.values();
  }

  /**
   * About `limit` tasks of the first packs that begin in this range of queuedSeq, oldest first.
   * `nextSeq` continues the range, or is null at its end. PERF: sorts the numbers of the packs.
   */
  slice(fromSeq: number, toSeq: number, limit: number) {
    // A pack's number is the queuedSeq at which the pack begins, negated for a large task. So two
    // packs can begin at one queuedSeq.
    const starts = Float64Array.from(this.#packs.keys(), Math.abs)
      .filter((seq) => seq >= fromSeq && seq <= toSeq)
      .sort();

    const tasks: TaskEntry[] = [];
    let nextSeq: number | null = null;
    for (const [index, seq] of starts.entries()) {
      if (seq === starts[index - 1]) continue;
      if (tasks.length >= limit) {
        nextSeq = seq;
        break;
      }
      for (const pack of new Set([seq, -seq])) this.#collectPack(pack, tasks);
    }

    return { tasks: tasks.sort((a, b) => a.queuedSeq - b.queuedSeq), nextSeq };
  }

  #collectPack(pack: number, into: TaskEntry[]): void {
    for (let task = this.#packs.get(pack) ?? null; task !== null; task = task.nextInPack)
      into.push(task);
  }

  /**
   * Adds a task with a new id. Its queuedSeq (its number in the order of submission) must be the
   * highest, or that of a deleted task.
   */
  add(task: TaskEntry): void {
    this.markDirty(task);
    this.#insert(task, 'new');
    this.dirtyCount++;
    if (packOf(task) < 0) this.addedLargeBytes += specBytes(task);
  }

  /** Adds a task from the record with this key. */
  restore(task: TaskEntry, key: string): void {
    this.#insert(task, 'stored');
    if (!isSplitKey(key)) return;
    const pack = packOf(task);
    this.#splitKeys.set(pack, [...(this.#splitKeys.get(pack) ?? []), key]);
  }

  #insert(task: TaskEntry, origin: 'new' | 'stored'): void {
    const pack = packOf(task);
    if (this.#hasBatch(pack, task)) this.sharingCount++;
    task.nextInPack = this.#packs.get(pack) ?? null;
    this.#packs.set(pack, task);
    this.#getShard(task.id).set(task.id, task);
    this.texts.onAdded(task, pack, origin === 'stored');
    this.size++;
  }

  /** Whether the pack has a task that was submitted in the same log entry as this task. */
  #hasBatch(pack: number, { submitted }: Task): boolean {
    for (let entry = this.#packs.get(pack) ?? null; entry !== null; entry = entry.nextInPack) {
      if (entry.submitted.revision === submitted.revision) return true;
    }
    return false;
  }

  /** The size of the texts in a pack that may leave memory. It is the same on every replica. */
  getDroppableBytes(pack: number): number {
    let bytes = 0;
    for (let entry = this.#packs.get(pack) ?? null; entry !== null; entry = entry.nextInPack)
      bytes += droppableBytes(entry);
    return bytes;
  }

  /**
   * Must be called before a task is added or removed, because it concludes from the pack's current
   * tasks whether the pack has a record.
   */
  markDirty(task: Task): void {
    const pack = packOf(task);
    if (this.#dirty.has(pack)) return;

    const first = this.#packs.get(pack) ?? null;
    this.#dirty.set(pack, first !== null);
    for (let entry = first; entry !== null; entry = entry.nextInPack) {
      this.dirtyCount++;
      if (!hasTexts(entry)) this.dirtyTextBytes += droppableBytes(entry);
    }
  }

  delete(task: TaskEntry): void {
    this.markDirty(task);
    this.#getShard(task.id).delete(task.id);

    const pack = packOf(task);
    this.#unlink(pack, task);

    if (this.#hasBatch(pack, task)) this.sharingCount--;
    this.texts.onRemoved(task, pack);
    this.size--;
    this.dirtyCount--;
  }

  #unlink(pack: number, task: TaskEntry): void {
    const first = this.#packs.get(pack) as TaskEntry;
    if (first === task) {
      if (task.nextInPack === null) this.#packs.delete(pack);
      else this.#packs.set(pack, task.nextInPack);
    } else {
      let previous = first;
      while (previous.nextInPack !== task) previous = previous.nextInPack as TaskEntry;
      previous.nextInPack = task.nextInPack;
    }
    task.nextInPack = null;
  }

  get dirtyPacks(): number {
    return this.#dirty.size;
  }

  /** Does a part of `takeDirty` in advance: encodes the packs that changed first. */
  encodeDirty(maxPacks: number): void {
    let remaining = maxPacks;
    for (const [pack, hasRecord] of this.#dirty) {
      if (remaining <= 0) return;
      remaining--;

      this.#replaceRecords(pack, hasRecord);
      this.#dirty.delete(pack);
    }
  }

  #replaceRecords(pack: number, hasRecord: boolean): void {
    // The pack's old records are deleted, unless a new record has the same key.
    if (hasRecord) {
      const oldKeys = this.#splitKeys.get(pack) ?? [keyOf(pack)];
      for (const key of oldKeys) this.#encoded.set(key, null);
    }
    const records = this.#encode(pack);
    for (const { key, value } of records) this.#encoded.set(key, value);

    const isSplit = records.length > 1;
    if (isSplit)
      this.#splitKeys.set(
        pack,
        records.map(({ key }) => key),
      );
    else this.#splitKeys.delete(pack);
  }

  /** The records that changed since the last call. */
  takeDirty(): RecordChange[] {
    this.encodeDirty(this.#dirty.size);
    const changes = Array.from(this.#encoded, ([key, value]) => ({ key, value }));
    this.#encoded = new Map();
    this.dirtyCount = 0;
    this.dirtyTextBytes = 0;
    this.addedLargeBytes = 0;
    return changes;
  }

  records(): RecordChange[] {
    return [...this.#packs.keys()].flatMap((pack) => this.#encode(pack));
  }

  /** The internal structures, for checking invariants. */
  inspect() {
    return { packs: this.#packs };
  }

  #getShard(id: TaskId): Map<TaskId, TaskEntry> {
    return this.#shards[shardIndex(hashString(id))] as Map<TaskId, TaskEntry>;
  }

  #encode(pack: number): RecordChange[] {
    const tasks = this.texts.readPack(pack);
    if (tasks.length === 0) return [];

    const value = encodeUnfinishedPack(tasks.sort((a, b) => a.queuedSeq - b.queuedSeq));
    if (value.length <= MAX_PACK_BYTES || tasks.length === 1) return [{ key: keyOf(pack), value }];
    return tasks.map((task) => ({
      key: splitKey(task.queuedSeq),
      value: encodeUnfinishedPack([task]),
    }));
  }
}

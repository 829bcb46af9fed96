import type { TaskId } from '../../model/ids.js';
import type { Task } from '../../model/model.js';
import { isLargeRun } from '../codec/json.js';
import {
  encodeUnfinishedPack,
  groupStart,
  isSplitKey,
  packKey,
  type RecordChange,
  splitKey,
} from '../codec/records.js';
import type { TaskEntry } from './entries.js';
import { hashString, shardIndex, SHARDS } from './id-hash.js';

/**
 * Identifies a *pack*: unfinished tasks that share one record on disk, because a record for each
 * would cost more than the task itself takes in memory. The queuedSeq determines the pack, so every
 * replica has the same packs. A change of one task writes the whole pack again. That costs little,
 * because tasks that were submitted together usually run together.
 *
 * The number is the lowest queuedSeq that the pack may hold. A large task has a pack of its own,
 * whose number is the negative of its queuedSeq.
 */
const packOf = (task: Task): number =>
  isLargeRun(task.run) || hasLargeLinks(task) ? -task.queuedSeq : groupStart(task.queuedSeq);

/** Must never change: record keys depend on it. */
const hasLargeLinks = ({ options, own: { links } }: Task): boolean =>
  links !== null && (options.kind === 'workflow' || links.dependsOn.length > 16);

const keyOf = (pack: number): string => packKey(Math.abs(pack), pack < 0);

/**
 * A larger pack is stored as one record for each task. Errors and outputs make tasks grow after they
 * have joined their pack, and a record must fit into a frame of a snapshot.
 */
const MAX_PACK_BYTES = 4 << 20;

/** The unfinished tasks, by id and by pack. */
export class TaskStore {
  size = 0;
  /** An upper bound on the tasks that the next `takeDirty` encodes. */
  dirtyCount = 0;
  /** Entries that a request may still read after their tasks have finished (`releaseStatuses`). */
  readonly retained = new WeakSet<Task>();
  readonly #shards = Array.from({ length: SHARDS }, () => new Map<TaskId, TaskEntry>());
  /** The task that joined each pack last. Its `nextInPack` leads to the others. */
  readonly #packs = new Map<number, TaskEntry>();
  /** The packs to encode, and whether each has a record: on disk, or on its way there. */
  readonly #dirty = new Map<number, boolean>();
  /** The keys of the records of each pack that was split when it was last encoded. */
  readonly #splitKeys = new Map<number, string[]>();
  /** The records for the next `takeDirty` by key; null deletes one. */
  #encoded = new Map<string, Uint8Array | null>();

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
      for (const pack of new Set([seq, -seq]))
        for (let task = this.#packs.get(pack) ?? null; task !== null; task = task.nextInPack)
          tasks.push(task);
    }
    return { tasks: tasks.sort((a, b) => a.queuedSeq - b.queuedSeq), nextSeq };
  }

  /** Adds a task with a new id, and the highest queuedSeq or that of a deleted task. */
  add(task: TaskEntry): void {
    this.markDirty(task);
    this.#insert(task);
    this.dirtyCount++;
  }

  /** Adds a task from the record with this key. */
  restore(task: TaskEntry, key: string): void {
    this.#insert(task);
    if (!isSplitKey(key)) return;
    const pack = packOf(task);
    this.#splitKeys.set(pack, [...(this.#splitKeys.get(pack) ?? []), key]);
  }

  #insert(task: TaskEntry): void {
    const pack = packOf(task);
    task.nextInPack = this.#packs.get(pack) ?? null;
    this.#packs.set(pack, task);
    this.#getShard(task.id).set(task.id, task);
    this.size++;
  }

  markDirty(task: Task): void {
    const pack = packOf(task);
    if (this.#dirty.has(pack)) return;
    const first = this.#packs.get(pack) ?? null;
    this.#dirty.set(pack, first !== null);
    for (let each = first; each !== null; each = each.nextInPack) this.dirtyCount++;
  }

  delete(task: TaskEntry): void {
    this.markDirty(task);
    this.#getShard(task.id).delete(task.id);
    const pack = packOf(task);
    let previous = this.#packs.get(pack) as TaskEntry;
    if (previous !== task) {
      while (previous.nextInPack !== task) previous = previous.nextInPack as TaskEntry;
      previous.nextInPack = task.nextInPack;
    } else if (task.nextInPack === null) this.#packs.delete(pack);
    else this.#packs.set(pack, task.nextInPack);
    task.nextInPack = null;
    this.size--;
    this.dirtyCount--;
  }

  get dirtyPacks(): number {
    return this.#dirty.size;
  }

  /** Does a part of `takeDirty` in advance: encodes the packs that changed first. */
  encodeDirty(maxPacks: number): void {
    let remaining = maxPacks;
    for (const [pack, hasRecord] of this.#dirty) {
      if (remaining-- <= 0) return;
      if (hasRecord)
        for (const key of this.#splitKeys.get(pack) ?? [keyOf(pack)]) this.#encoded.set(key, null);
      const records = this.#encode(pack);
      for (const { key, value } of records) this.#encoded.set(key, value);
      if (records.length > 1)
        this.#splitKeys.set(
          pack,
          records.map(({ key }) => key),
        );
      else this.#splitKeys.delete(pack);
      this.#dirty.delete(pack);
    }
  }

  /** The records that changed since the last call. */
  takeDirty(): RecordChange[] {
    this.encodeDirty(this.#dirty.size);
    const changes = Array.from(this.#encoded, ([key, value]) => ({ key, value }));
    this.#encoded = new Map();
    this.dirtyCount = 0;
    return changes;
  }

  records(): RecordChange[] {
    return [...this.#packs.keys()].flatMap((pack) => this.#encode(pack));
  }

  /** The internal structures, for checking invariants. */
  inspect() {
    return { packs: this.#packs, dirty: this.#dirty };
  }

  #getShard(id: TaskId): Map<TaskId, TaskEntry> {
    return this.#shards[shardIndex(hashString(id))] as Map<TaskId, TaskEntry>;
  }

  #encode(pack: number): RecordChange[] {
    const tasks: Task[] = [];
    for (let task = this.#packs.get(pack) ?? null; task !== null; task = task.nextInPack)
      tasks.push(task);
    if (tasks.length === 0) return [];
    const value = encodeUnfinishedPack(tasks.sort((a, b) => a.queuedSeq - b.queuedSeq));
    if (value.length <= MAX_PACK_BYTES || tasks.length === 1) return [{ key: keyOf(pack), value }];
    return tasks.map((task) => ({
      key: splitKey(task.queuedSeq),
      value: encodeUnfinishedPack([task]),
    }));
  }
}

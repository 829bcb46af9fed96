/*
 * Keeps the texts of waiting tasks on disk. Suppose that 500,000 reminders are waiting for next
 * week. Most of their memory would go to their *texts*: the short input, the labels and the
 * headers. The texts are on disk already, and the scheduler reads none of them. So when the backlog
 * is large, a replica drops the texts from memory. A task's texts are in one of three states:
 *
 * - Held: The texts are in the task. They stay there at least until a write of the task's pack
 *   (unfinished.ts) is durable.
 * - Dropped: In place of the texts, the task has only their sizes.
 * - Cached: `readTexts` has read the whole pack back from disk. The oldest cached pack is evicted
 *   first.
 *
 * These rules always hold:
 *
 * - Reading the texts returns a copy. The task in the state never gets its texts back.
 * - Held texts and cached texts share one memory budget. Rewriting a pack reads its texts, but does
 *   not cache them.
 * - Replicas drop texts at different times, so no outcome may depend on which texts are in memory.
 *
 * Reasons: docs/decisions/cluster.md#texts-on-disk.
 */

import { EMPTY_MAP } from '../../../model/options/types.ts';
import type { FullTask, Task } from '../../../model/task.ts';
import { createTask } from '../../../model/tasks/spec.ts';
import { invariant } from '../../../model/util/invariant.ts';
import { decodePack, splitKey } from '../../codec/records.ts';
import type { TaskEntry } from '../entries.ts';
import { droppableBytes, textSize } from '../sizes.ts';
import type { RecordLookup } from './finished.ts';
import { keyOf, packOf } from './pack-number.ts';

type Texts = Pick<FullTask, 'input'> & Pick<FullTask['own'], 'labels' | 'headers'>;

/** `readTexts` for the current state of a manager. */
export type TextReader = (task: Task, scanned?: RecordLookup) => FullTask;

/**
 * Returns a copy of the task with its input, labels and headers, and reads the disk if they are not
 * in memory. An unfinished task must come from `state`, with no batch applied since. `scanned` has
 * records that the caller has read already; they may be outdated. Throws if the record is damaged.
 */
export const readTexts = (
  { tasks }: { readonly tasks: { readonly texts: TextStore } },
  task: Task,
  scanned?: RecordLookup,
): FullTask =>
  hasTexts(task)
    ? createTask(task, task.submitted, task.queuedSeq, task.status)
    : withTexts(task, tasks.texts.read(task, scanned));

export const hasTexts = (task: Task): task is FullTask =>
  typeof task.input !== 'number' &&
  typeof task.own.labels !== 'number' &&
  typeof task.own.headers !== 'number';

export const textsOf = ({ input, own: { labels, headers } }: FullTask): Texts => ({
  input,
  labels,
  headers,
});

/** A copy of the task with these texts. */
export function withTexts(task: Task, { input, labels, headers }: Texts): FullTask {
  const { id, run, options, status, submitted, queuedSeq } = task;
  const own =
    task.own.labels === labels && task.own.headers === headers
      ? (task.own as FullTask['own'])
      : { ...task.own, labels, headers };
  return { id, run, input, options, own, status, submitted, queuedSeq };
}

/** Replaces the texts of this very object by their sizes. The reference to a payload stays. */
export function dropTexts(task: { input: Task['input']; own: Task['own'] }): void {
  if (typeof task.input === 'string') task.input = textSize(task.input);

  const labelBytes = textSize(task.own.labels);
  const headerBytes = textSize(task.own.headers);
  if (labelBytes + headerBytes === 0) return;
  task.own = {
    ...task.own,
    labels: labelBytes === 0 ? EMPTY_MAP : labelBytes,
    headers: headerBytes === 0 ? EMPTY_MAP : headerBytes,
  };
}

/** The dropped texts of one pack, by queuedSeq. */
interface PackTexts {
  readonly bySeq: Map<number, Texts>;
  bytes: number;
}
/** What the cache takes for a pack and for a task, besides the texts. */
const CACHED_PACK_BYTES = 320;
const CACHED_TASK_BYTES = 96;

/** Drops the texts of unfinished tasks, and reads them back. Sizes are `droppableBytes`. */
export class TextStore {
  /** The size of the texts that tasks hold and may drop. */
  heldBytes = 0;
  cachedBytes = 0;
  /** The budget for held and cached texts together. The cache gets what `heldBytes` leaves. */
  #maxBytes = 0;
  /** The numbers of the last write of the state that has begun, and of the last that is on disk. */
  #begunWriteSeq = 0;
  #durableWriteSeq = 0;
  /**
   * For each pack whose tasks hold droppable texts, the first write that includes all those tasks,
   * or 0 if they were loaded from disk. The texts may be dropped once that write is durable.
   */
  readonly #writeSeqByPack = new Map<number, number>();
  /** The packs that were read last, oldest first. */
  readonly #cache = new Map<number, PackTexts>();
  readonly #packs: ReadonlyMap<number, TaskEntry>;
  readonly #lookup: RecordLookup | null;

  /** `packs` is that of the TaskStore. Without a `lookup`, all texts stay in memory. */
  constructor(packs: ReadonlyMap<number, TaskEntry>, lookup: RecordLookup | null) {
    this.#packs = packs;
    this.#lookup = lookup;
  }

  /** Called for a task with its texts. `isStored` means that it was loaded from its record. */
  onAdded(task: TaskEntry, pack: number, isStored: boolean): void {
    const bytes = droppableBytes(task);
    if (bytes === 0) return;
    this.heldBytes += bytes;
    this.#writeSeqByPack.set(pack, isStored ? 0 : this.#begunWriteSeq + 1);
    this.#evict(0);
  }

  onRemoved(task: TaskEntry, pack: number): void {
    if (hasTexts(task)) this.heldBytes -= droppableBytes(task);
    if (this.#packs.has(pack)) return;
    this.#writeSeqByPack.delete(pack);
    this.#uncache(pack);
  }

  /** Called when all tasks that were added so far are part of this write or an earlier one. */
  markWriteBegun(writeSeq: number): void {
    this.#begunWriteSeq = writeSeq;
  }

  markDurable(writeSeq: number): void {
    this.#durableWriteSeq = writeSeq;
  }

  /** Drops all texts that can be read on disk. From now on, reads fill memory up to `maxBytes`. */
  dropAndSetBudget(maxBytes: number): void {
    if (this.#lookup === null) return;

    for (const [pack, writeSeq] of this.#writeSeqByPack) {
      if (writeSeq <= this.#durableWriteSeq) this.#dropPack(pack);
    }

    this.#maxBytes = maxBytes;
    this.#evict(0);
  }

  #dropPack(pack: number): void {
    for (let task = this.#packs.get(pack) ?? null; task !== null; task = task.nextInPack) {
      const bytes = hasTexts(task) ? droppableBytes(task) : 0;
      if (bytes > 0) dropTexts(task);
      this.heldBytes -= bytes;
    }

    this.#writeSeqByPack.delete(pack);
    // The cache lacks these texts, and may have those of a replaced task under the same
    // queuedSeq.
    this.#uncache(pack);
  }

  /**
   * Returns the dropped texts of a task, and caches those of its whole pack. Use `readTexts`
   * instead.
   */
  read(task: Task, scanned?: RecordLookup): Texts {
    const pack = packOf(task);
    let entry = this.#packs.get(pack) ?? null;
    while (entry !== null && !isSameSubmit(entry, task)) entry = entry.nextInPack;
    invariant(entry !== null, 'a task whose texts are read is in the state', task.id);

    let texts = this.#cache.get(pack);
    if (texts === undefined) {
      texts = this.#load(pack, scanned);
      this.#evict(texts.bytes);
      this.#cache.set(pack, texts);
      this.cachedBytes += texts.bytes;
    }
    return texts.bySeq.get(task.queuedSeq) as Texts;
  }

  /**
   * The tasks of a pack with their texts, to be encoded at once. PERF: the texts are not cached,
   * because that could evict a pack that is encoded next.
   */
  readPack(pack: number): FullTask[] {
    const tasks: FullTask[] = [];
    let texts = this.#cache.get(pack);
    for (let entry = this.#packs.get(pack) ?? null; entry !== null; entry = entry.nextInPack) {
      const task: Task = entry;
      if (hasTexts(task)) tasks.push(task);
      else {
        texts ??= this.#load(pack);
        tasks.push(withTexts(task, texts.bySeq.get(task.queuedSeq) as Texts));
      }
    }
    return tasks;
  }

  /** Texts never change, so they can be read from any version of the record that has the task. */
  #load(pack: number, scanned?: RecordLookup): PackTexts {
    const key = keyOf(pack);
    const texts: PackTexts = { bySeq: new Map(), bytes: CACHED_PACK_BYTES };
    let stored = decode(scanned?.(key));

    for (let task = this.#packs.get(pack) ?? null; task !== null; task = task.nextInPack) {
      if (hasTexts(task)) continue;
      let found = findSubmit(stored, task);
      if (found === undefined) {
        stored = this.#readRecordWith(task, key);
        found = findSubmit(stored, task);
      }

      invariant(found !== undefined, 'a task without its texts has a record', task.id, key);
      texts.bySeq.set(task.queuedSeq, textsOf(found));
      texts.bytes += CACHED_TASK_BYTES + droppableBytes(task);
    }
    return texts;
  }

  /** Reads the record that contains `task`, and returns all tasks of that record. */
  #readRecordWith(task: Task, packKey: string): FullTask[] {
    const lookup = this.#lookup as RecordLookup;
    const packed = decode(lookup(packKey));
    if (findSubmit(packed, task) !== undefined) return packed;

    // A large pack is split into one record for each task. After a damaged disk has been salvaged,
    // a pack can have both kinds of record.
    const split = decode(lookup(splitKey(task.queuedSeq)));
    if (findSubmit(split, task) !== undefined) return split;

    // A write may have joined the pack again between the two lookups.
    return decode(lookup(packKey));
  }

  /** Evicts the oldest cached packs until the budget has room for `neededBytes` more. */
  #evict(neededBytes: number): void {
    while (this.cachedBytes > 0 && this.heldBytes + this.cachedBytes + neededBytes > this.#maxBytes)
      this.#uncache(this.#cache.keys().next().value as number);
  }

  #uncache(pack: number): void {
    this.cachedBytes -= this.#cache.get(pack)?.bytes ?? 0;
    this.#cache.delete(pack);
  }
}

const decode = (record: Uint8Array | undefined): FullTask[] =>
  record === undefined ? [] : decodePack(record);

/** An id can be used again after a purge, and a queuedSeq by a task that replaces another. */
const isSameSubmit = (a: Task, b: Task): boolean =>
  a.queuedSeq === b.queuedSeq && a.id === b.id && a.submitted.revision === b.submitted.revision;

/** The version of `task` among the tasks of a record. */
export const findSubmit = (stored: readonly FullTask[], task: Task): FullTask | undefined =>
  stored.find((candidate) => isSameSubmit(candidate, task));

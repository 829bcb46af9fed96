/*
 * The archives that were sent with tasks (model/tasks/archive.ts). An archive belongs to its
 * *owner*: the task, array or workflow that was submitted. An array of 100,000 elements has one.
 *
 * While the owner is unfinished, its archive counts towards the limit of payloads. Afterwards the
 * archive is kept for a retry or a rerun, until the owner is deleted. But a schedule that sends
 * 8 MiB every minute would fill the disks that way. So the archives of finished tasks have a bound,
 * beyond which those of successes are dropped first, and the oldest first. Their owners stay.
 */

import type { TaskId } from '../../model/ids.ts';
import type { Payload } from '../../model/tasks/payload.ts';
import { Heap, setHeapIndex } from './util/heap.ts';

export interface Archive {
  /** The id of the owner. */
  readonly id: TaskId;
  readonly payload: Payload;
  /** Null while the owner is unfinished. `seq` is the owner's number among the finished tasks. */
  readonly end: { readonly seq: number; readonly mayBeRetried: boolean } | null;
}

interface Entry {
  readonly archive: Archive;
  heapIndex: number;
}

/** Each archive counts as at least this large, which bounds the memory of this table too. */
const MIN_COUNTED_BYTES = 64 << 10;

const countBytes = ({ payload }: Archive): number =>
  Math.max(payload.storedBytes, MIN_COUNTED_BYTES);

function isDroppedBefore(first: Entry, second: Entry): boolean {
  const [a, b] = [first.archive.end, second.archive.end];
  if (a === null || b === null) return false;
  return a.mayBeRetried === b.mayBeRetried ? a.seq < b.seq : b.mayBeRetried;
}

export class Archives {
  readonly #byOwner = new Map<TaskId, Entry>();
  readonly #finished = new Heap<Entry>(isDroppedBefore, setHeapIndex);
  /** Records to write or, with null, to delete. */
  readonly dirty = new Map<TaskId, Archive | null>();
  unfinishedBytes = 0;
  finishedBytes = 0;

  get(ownerId: TaskId): Archive | undefined {
    return this.#byOwner.get(ownerId)?.archive;
  }

  *values(): Generator<Archive, void, undefined> {
    for (const { archive } of this.#byOwner.values()) yield archive;
  }

  get nextToDrop(): Archive | undefined {
    return this.#finished.first?.archive;
  }

  put(archive: Archive): void {
    this.remove(archive.id);
    const entry = { archive, heapIndex: -1 };
    this.#byOwner.set(archive.id, entry);
    if (archive.end !== null) this.#finished.push(entry);
    this.#count(archive, 1);
    this.dirty.set(archive.id, archive);
  }

  remove(ownerId: TaskId): void {
    const entry = this.#byOwner.get(ownerId);
    if (entry === undefined) return;
    this.#byOwner.delete(ownerId);
    this.#finished.delete(entry.heapIndex);
    this.#count(entry.archive, -1);
    this.dirty.set(ownerId, null);
  }

  #count(archive: Archive, sign: 1 | -1): void {
    if (archive.end === null) this.unfinishedBytes += sign * archive.payload.storedBytes;
    else this.finishedBytes += sign * countBytes(archive);
  }
}

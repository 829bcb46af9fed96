import {
  type FinishedHeader,
  decodeFinishedHeader,
  finishedKey,
  taskInPack,
} from '../codec/records.js';
import { FinishedIndex } from './finished-index.js';
import { FinishedPackBuilder } from './finished-pack.js';
import type { ClusterTime } from '../../model/time.js';
import { headBytes, toPackSummary, createPackSummary, type PackSummary } from './pack-header.js';
import type { TaskId } from '../../model/ids.js';
import { invariant } from '../../model/invariant.js';
import type { Task, TaskState } from '../../model/model.js';

/**
 * Finished tasks. They are on disk in packs, in order of finishedSeq; memory has only an index.
 * They are purged in the same order. A task that was retried is stored each time that it
 * finishes, and the newest one counts.
 */
export interface FinishedTasks {
  readonly index: FinishedIndex;
  /** One for each pack, oldest first. The first `purgedHeads` belong to purged packs. */
  heads: PackSummary[];
  purgedHeads: number;
  /** The heap size of the heads that are not purged. Replicas may differ in it. */
  headBytes: number;
  /** Packs that are not written yet, in order. New tasks join the last one. */
  unwritten: FinishedPackBuilder[];
  /** Packs that were taken and may not be readable on disk yet. */
  readonly taken: { readonly writeSeq: number; readonly packs: readonly FinishedPackBuilder[] }[];
  /** The packs of `unwritten` and `taken` by their first finishedSeq. */
  readonly unflushed: Map<number, FinishedPackBuilder>;
  /** Finished tasks up to this finishedSeq are purged. */
  purgedSeq: number;
}

/** Reads a stored record by its key. It need not know records that are not written yet. */
export type RecordLookup = (key: string) => Uint8Array | undefined;

export const createFinishedTasks = (): FinishedTasks => ({
  index: new FinishedIndex(),
  heads: [],
  purgedHeads: 0,
  headBytes: 0,
  unwritten: [],
  taken: [],
  unflushed: new Map(),
  purgedSeq: 0,
});

/** PERF: encodes the task at once, so that its objects are freed while they are young. */
export function addFinished(finished: FinishedTasks, task: Task): void {
  let pack = finished.unwritten.at(-1);
  if (pack === undefined || pack.full) {
    pack = new FinishedPackBuilder(
      createPackSummary(task.finishedSeq, task.finishedAt as ClusterTime),
    );
    finished.unwritten.push(pack);
    finished.heads.push(pack.head);
    finished.unflushed.set(pack.first, pack);
  } else finished.headBytes -= headBytes(pack.head);
  pack.add(task);
  finished.headBytes += headBytes(pack.head);
  finished.index.add(task.spec.id, pack.first);
}

/** The newest finished task with this id, or null. */
export function findFinished(
  finished: FinishedTasks,
  id: TaskId,
  lookup: RecordLookup,
): Task | null {
  if (finished.index.size === 0) return null;
  return finished.index.find(id, (first) => {
    const pack = finished.unflushed.get(first);
    const task = pack === undefined ? taskInPack(recordAt(first, lookup), id) : pack.find(id);
    return task !== null && task.finishedSeq > finished.purgedSeq ? task : null;
  });
}

/** Whether the task at `offset` of a pack is the newest one with its id. */
export function isNewest(
  finished: FinishedTasks,
  { first, ids }: FinishedHeader,
  offset: number,
  lookup: RecordLookup,
): boolean {
  const id = ids[offset] as TaskId;
  // PERF: this is nearly always the case, and saves reading the pack.
  if (finished.index.newest(id) === first) return ids.lastIndexOf(id) === offset;
  return findFinished(finished, id, lookup)?.finishedSeq === first + offset;
}

/** The index in `heads` of the pack with this finishedSeq, which must not be purged. */
export function packAt({ heads, purgedHeads }: FinishedTasks, finishedSeq: number): number {
  let low = purgedHeads;
  let high = heads.length;
  while (high - low > 1) {
    const middle = (low + high) >> 1;
    if ((heads[middle] as PackSummary).first <= finishedSeq) low = middle;
    else high = middle;
  }
  return low;
}

function recordAt(first: number, lookup: RecordLookup): Uint8Array {
  const record = lookup(finishedKey(first));
  invariant(
    record !== undefined,
    'a pack of finished tasks has a record: its first finishedSeq',
    first,
  );
  return record;
}

/** Returns the packs to write. Tasks that finish later go into a new pack. */
export function takeFinished(
  finished: FinishedTasks,
  writeSeq: number,
): readonly FinishedPackBuilder[] {
  const packs = finished.unwritten;
  if (packs.length > 0) {
    finished.taken.push({ writeSeq, packs });
    finished.unwritten = [];
  }
  return packs;
}

/** Called when the writes up to `writeSeq` can be read on disk. */
export function finishedDurable({ taken, unflushed }: FinishedTasks, writeSeq: number): void {
  let done = 0;
  for (const take of taken) {
    if (take.writeSeq > writeSeq) break;
    done++;
    for (const { first } of take.packs) unflushed.delete(first);
  }
  if (done > 0) taken.splice(0, done);
}

/**
 * Purges all tasks up to finishedSeq `upTo`, and calls `onPurged` for every one after it
 * was removed. Returns the first finishedSeq of each pack whose record must be deleted.
 */
export function purgeFinished(
  finished: FinishedTasks,
  upTo: number,
  lookup: RecordLookup,
  onPurged: (id: TaskId, state: TaskState) => void,
): number[] {
  const { index, heads, purgedSeq } = finished;
  const dropped: number[] = [];
  let headIndex = finished.purgedHeads;
  for (; headIndex < heads.length && (heads[headIndex] as PackSummary).first <= upTo; headIndex++) {
    const { first, ids, states } = readPackHeader(
      finished,
      (heads[headIndex] as PackSummary).first,
      lookup,
    );
    for (let offset = 0; offset < ids.length; offset++) {
      const seq = first + offset;
      if (seq <= purgedSeq || seq > upTo) continue;
      const id = ids[offset] as TaskId;
      invariant(
        index.remove(id, first),
        'a finished task that is not purged is in the index',
        id,
        seq,
      );
      onPurged(id, states[offset] as TaskState);
    }
    if (first + ids.length - 1 > upTo) break;
    finished.headBytes -= headBytes(heads[headIndex] as PackSummary);
    if (finished.unwritten[0]?.first !== first) dropped.push(first);
    else {
      // This pack has no record yet.
      finished.unwritten.shift();
      finished.unflushed.delete(first);
    }
  }
  finished.purgedHeads = headIndex;
  if (finished.purgedHeads * 8 > heads.length) {
    finished.heads = heads.slice(finished.purgedHeads);
    finished.purgedHeads = 0;
  }
  finished.purgedSeq = upTo;
  return dropped;
}

/** The header of a pack that is not completely purged. */
export const readPackHeader = (
  finished: FinishedTasks,
  first: number,
  lookup: RecordLookup,
): FinishedHeader => finished.unflushed.get(first) ?? decodeFinishedHeader(recordAt(first, lookup));

/** Adds a stored pack at a restart. Packs must come in order, after purgedSeq was set. */
export function restoreFinished(finished: FinishedTasks, header: FinishedHeader): void {
  const { purgedSeq } = finished;
  const { first, ids } = header;
  // Deletes are written in the same batch as purgedSeq.
  invariant(
    first + ids.length - 1 > purgedSeq,
    'a pack that is purged has no record: first, purged',
    first,
    purgedSeq,
  );
  const head = toPackSummary(header);
  finished.heads.push(head);
  finished.headBytes += headBytes(head);
  for (let offset = 0; offset < ids.length; offset++)
    if (first + offset > purgedSeq) finished.index.add(ids[offset] as TaskId, first);
}

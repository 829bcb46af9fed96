import { type FinishedHeader, finishedHeader, finishedKey, taskInPack } from '../codec/records.js';
import { FinishedIndex } from './finished-index.js';
import { NewPack } from './finished-pack.js';
import type { ClusterTime } from '../../model/time.js';
import { headBytes, headOf, newHead, type PackHead } from './pack-header.js';
import type { TaskId } from '../../model/ids.js';
import { invariant } from '../../model/invariant.js';
import type { Task, TaskState } from '../../model/model.js';

/**
 * Finished tasks. They are on disk in packs, in order of finishedSeq; memory has only an index.
 * They are forgotten in the same order. A task that was retried is stored each time that it
 * finishes, and the newest one counts.
 */
export interface Finished {
  readonly index: FinishedIndex;
  /** One for each pack, oldest first. The first `forgottenHeads` belong to forgotten packs. */
  heads: PackHead[];
  forgottenHeads: number;
  /** The heap size of the heads that are not purged. Replicas may differ in it. */
  headBytes: number;
  /** Packs that no take has written yet, in order. New tasks join the last one. */
  unwritten: NewPack[];
  /** Packs that were taken and may not be readable on disk yet. */
  readonly taken: { readonly mark: number; readonly packs: readonly NewPack[] }[];
  /** The packs of `unwritten` and `taken` by their first finishedSeq. */
  readonly unread: Map<number, NewPack>;
  /** Finished tasks up to this finishedSeq are forgotten. */
  forgottenSeq: number;
}

/** Reads a stored record by its key. It need not know records that are not written yet. */
export type FinishedLookup = (key: string) => Uint8Array | undefined;

export const newFinished = (): Finished => ({
  index: new FinishedIndex(),
  heads: [],
  forgottenHeads: 0,
  headBytes: 0,
  unwritten: [],
  taken: [],
  unread: new Map(),
  forgottenSeq: 0,
});

/** PERF: encodes the task at once, so that its objects are freed while they are young. */
export function addFinished(finished: Finished, task: Task): void {
  let pack = finished.unwritten.at(-1);
  if (pack === undefined || pack.full) {
    pack = new NewPack(newHead(task.finishedSeq, task.finishedAt as ClusterTime));
    finished.unwritten.push(pack);
    finished.heads.push(pack.head);
    finished.unread.set(pack.first, pack);
  } else finished.headBytes -= headBytes(pack.head);
  pack.add(task);
  finished.headBytes += headBytes(pack.head);
  finished.index.add(task.spec.id, pack.first);
}

/** The newest finished task with this id, or null. */
export function findFinished(finished: Finished, id: TaskId, lookup: FinishedLookup): Task | null {
  if (finished.index.size === 0) return null;
  return finished.index.find(id, (first) => {
    const pack = finished.unread.get(first);
    const task = pack === undefined ? taskInPack(recordAt(first, lookup), id) : pack.find(id);
    return task !== null && task.finishedSeq > finished.forgottenSeq ? task : null;
  });
}

/** Whether the task at `place` of a pack is the newest one with its id. */
export function isNewest(
  finished: Finished,
  { first, ids }: FinishedHeader,
  place: number,
  lookup: FinishedLookup,
): boolean {
  const id = ids[place] as TaskId;
  // PERF: this is nearly always the case, and saves reading the pack.
  if (finished.index.newest(id) === first) return ids.lastIndexOf(id) === place;
  return findFinished(finished, id, lookup)?.finishedSeq === first + place;
}

/** The index in `heads` of the pack with this finishedSeq, which must not be forgotten. */
export function packAt({ heads, forgottenHeads }: Finished, finishedSeq: number): number {
  let low = forgottenHeads;
  let high = heads.length;
  while (high - low > 1) {
    const middle = (low + high) >> 1;
    if ((heads[middle] as PackHead).first <= finishedSeq) low = middle;
    else high = middle;
  }
  return low;
}

function recordAt(first: number, lookup: FinishedLookup): Uint8Array {
  const record = lookup(finishedKey(first));
  invariant(
    record !== undefined,
    'a pack of finished tasks has a record: its first finishedSeq',
    first,
  );
  return record;
}

/** Returns the packs to write. Tasks that finish later go into a new pack. */
export function takeFinished(finished: Finished, mark: number): readonly NewPack[] {
  const packs = finished.unwritten;
  if (packs.length > 0) {
    finished.taken.push({ mark, packs });
    finished.unwritten = [];
  }
  return packs;
}

/** Called when the takes up to `mark` can be read on disk. */
export function finishedDurable({ taken, unread }: Finished, mark: number): void {
  let done = 0;
  for (const take of taken) {
    if (take.mark > mark) break;
    done++;
    for (const { first } of take.packs) unread.delete(first);
  }
  if (done > 0) taken.splice(0, done);
}

/**
 * Forgets all tasks up to finishedSeq `upTo`, and calls `each` for every one after it
 * was removed. Returns the first finishedSeq of each pack whose record must be deleted.
 */
export function forgetFinished(
  finished: Finished,
  upTo: number,
  lookup: FinishedLookup,
  each: (id: TaskId, state: TaskState) => void,
): number[] {
  const { index, heads, forgottenSeq } = finished;
  const dropped: number[] = [];
  let at = finished.forgottenHeads;
  for (; at < heads.length && (heads[at] as PackHead).first <= upTo; at++) {
    const { first, ids, states } = headerOf(finished, (heads[at] as PackHead).first, lookup);
    for (let place = 0; place < ids.length; place++) {
      const seq = first + place;
      if (seq <= forgottenSeq || seq > upTo) continue;
      const id = ids[place] as TaskId;
      invariant(
        index.remove(id, first),
        'a finished task that is not forgotten is in the index',
        id,
        seq,
      );
      each(id, states[place] as TaskState);
    }
    if (first + ids.length - 1 > upTo) break;
    finished.headBytes -= headBytes(heads[at] as PackHead);
    if (finished.unwritten[0]?.first !== first) dropped.push(first);
    else {
      // This pack has no record yet.
      finished.unwritten.shift();
      finished.unread.delete(first);
    }
  }
  finished.forgottenHeads = at;
  if (finished.forgottenHeads * 8 > heads.length) {
    finished.heads = heads.slice(finished.forgottenHeads);
    finished.forgottenHeads = 0;
  }
  finished.forgottenSeq = upTo;
  return dropped;
}

/** The header of a pack that is not completely forgotten. */
export const headerOf = (
  finished: Finished,
  first: number,
  lookup: FinishedLookup,
): FinishedHeader => finished.unread.get(first) ?? finishedHeader(recordAt(first, lookup));

/** Adds a stored pack at a restart. Packs must come in order, after forgottenSeq was set. */
export function restoreFinished(finished: Finished, header: FinishedHeader): void {
  const { forgottenSeq } = finished;
  const { first, ids } = header;
  // Deletes are written in the same batch as forgottenSeq.
  invariant(
    first + ids.length - 1 > forgottenSeq,
    'a pack that is forgotten has no record: first, forgotten',
    first,
    forgottenSeq,
  );
  const head = headOf(header);
  finished.heads.push(head);
  finished.headBytes += headBytes(head);
  for (let place = 0; place < ids.length; place++)
    if (first + place > forgottenSeq) finished.index.add(ids[place] as TaskId, first);
}

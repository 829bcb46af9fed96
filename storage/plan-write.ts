/*
 * Works out what a batch changes on disk, without writing anything. The starting point is the
 * *head*, the record that says where the log and the state stand (head.ts). Each log record holds
 * the checksum of the record before it, so the plan also says where that chain continues.
 */

import type { Entry, HardState, SnapshotMeta } from '../raft/entry.ts';
import { logIndex, NO_SERVER, type Term } from '../raft/ids.ts';
import { sameConfiguration } from '../raft/membership.ts';
import { type Head, hashMeta } from './head.ts';
import type { StorageBatch } from './storage.ts';

/**
 * The changes that a batch makes on disk, computed from the head and the batch. All write requests
 * in the batch are merged into one truncation and one run of new entries. So if a later request in
 * the same batch truncates an entry, that entry is never written. The fields of the head have
 * their values after the batch.
 */
export interface WritePlan
  extends Pick<Head, 'hardState' | 'base' | 'baseHash' | 'lastIndex' | 'lastTerm' | 'applied'> {
  /** New log entries, without a gap. */
  readonly entries: readonly Entry[];
  /** The checksum of the record that precedes the first new entry. */
  readonly hashBeforeNew: number;
  /** Truncated records that no new entry overwrites: deleteFrom <= index < deleteTo. */
  readonly deleteFrom: number;
  readonly deleteTo: number;
  /** Compacted records to delete later, in small batches: sweepFrom <= index < sweepTo. */
  readonly sweepFrom: number;
  readonly sweepTo: number;
  /** The staged snapshot that becomes live, or null. */
  readonly snapshot: SnapshotMeta | null;
  /** False if the batch's state changes belong to the state that the snapshot replaces. */
  readonly includeState: boolean;
}

/** Reads a durable log record with base.index < index <= lastIndex. */
export type RecordAt = (index: number) => { readonly term: number; readonly hash: number };

const GAPLESS = 'entries follow the log without a gap';
const TERMS_RISE = 'terms in the log never decrease';

function checkHardState(current: HardState, before: HardState): void {
  assert(current.term >= before.term, 'the term never decreases', current.term, before.term);
  const keepsVote =
    current.term > before.term || before.vote === NO_SERVER || current.vote === before.vote;
  assert(
    keepsVote,
    'a vote never changes within its term',
    current.term,
    current.vote,
    before.vote,
  );
}

/**
 * Plans the changes for a batch, or returns null if nothing changes. Throws a plain Error if the
 * batch breaks the contract of the storage port.
 */
export function planWrite(head: Head, batch: StorageBatch, recordAt: RecordAt): WritePlan | null {
  const log = new LogModel(head, recordAt);
  let hardState = head.hardState;
  let snapshot: SnapshotMeta | null = null;

  for (const request of batch.writes) {
    if (request.hardState !== null) hardState = request.hardState;
    if (request.snapshot !== null) {
      assert(
        request.snapshot.index > head.applied.index,
        'a snapshot moves the state forward',
        request.snapshot.index,
        head.applied.index,
      );
      log.restart(request.snapshot);
      snapshot = request.snapshot;
    }
    if (request.truncateFrom !== null) {
      assert(
        request.truncateFrom > head.applied.index,
        'an applied entry is never truncated',
        request.truncateFrom,
        head.applied.index,
      );
      log.truncate(request.truncateFrom);
    }
    for (const entry of request.entries) log.append(entry);
  }
  checkHardState(hardState, head.hardState);

  const applied = findApplied(head, batch, snapshot, log.lastIndex);
  const includeState = snapshot === null;
  assert(
    batch.applied !== null || batch.state.length === 0,
    'state changes come with their applied index',
    batch.state.length,
  );

  if (batch.compact !== null && batch.compact.index > log.base.index) {
    assert(
      batch.compact.index <= applied.index,
      'only applied entries are compacted',
      batch.compact.index,
      applied.index,
    );
    log.compact(batch.compact);
  }

  const changed =
    !sameHardState(hardState, head.hardState) ||
    log.changed ||
    snapshot !== null ||
    !sameMeta(applied, head.applied) ||
    (includeState && batch.state.length > 0);
  if (!changed && batch.force !== true) return null;
  return log.plan(hardState, snapshot, applied, includeState);
}

/** Returns the last entry that the stored state will include after the batch. */
function findApplied(
  head: Head,
  { applied }: StorageBatch,
  snapshot: SnapshotMeta | null,
  lastIndex: number,
): SnapshotMeta {
  if (snapshot !== null) {
    assert(
      applied === null || applied.index <= snapshot.index,
      'no state after a snapshot goes into the batch that makes it live',
      applied?.index,
      snapshot.index,
    );
    return snapshot;
  }
  if (applied === null) return head.applied;

  assert(
    applied.index >= head.applied.index,
    'the applied index never decreases',
    applied.index,
    head.applied.index,
  );
  assert(applied.index <= lastIndex, 'what is applied is in the log', applied.index, lastIndex);
  return applied;
}

/**
 * A model of the log as it will be after the batch: the old records up to #lastKept, followed by
 * the new entries.
 */
class LogModel {
  readonly #head: Head;
  readonly #recordAt: RecordAt;
  base: SnapshotMeta;
  #baseHash: number;
  /** Old records with base.index < index <= #lastKept stay. */
  #lastKept: number;
  #entries: Entry[] = [];
  changed = false;

  constructor(head: Head, recordAt: RecordAt) {
    this.#head = head;
    this.#recordAt = recordAt;
    this.base = head.base;
    this.#baseHash = head.baseHash;
    this.#lastKept = head.lastIndex;
  }

  get lastIndex(): number {
    return Math.max(this.#lastKept, this.base.index) + this.#entries.length;
  }

  #termAt(index: number): number {
    if (index === this.base.index) return this.base.term;
    return index <= this.#lastKept
      ? this.#oldRecordAt(index).term
      : (this.#entries[index - this.#firstNew] as Entry).term;
  }

  get #firstNew(): number {
    return Math.max(this.#lastKept, this.base.index) + 1;
  }

  #oldRecordAt(index: number): { readonly term: number; readonly hash: number } {
    return index === this.#head.lastIndex
      ? { term: this.#head.lastTerm, hash: this.#head.lastHash }
      : this.#recordAt(index);
  }

  truncate(from: number): void {
    assert(
      from > this.base.index && from <= this.lastIndex + 1,
      'a truncation lies within the log',
      from,
      this.base.index,
      this.lastIndex,
    );
    if (from > this.lastIndex) return;

    this.changed = true;
    if (from >= this.#firstNew) {
      this.#entries.length = from - this.#firstNew;
    } else {
      this.#entries = [];
      this.#lastKept = from - 1;
    }
  }

  append(entry: Entry): void {
    assert(entry.index === this.lastIndex + 1, GAPLESS, entry.index, this.lastIndex);
    assert(
      entry.term >= this.#termAt(this.lastIndex),
      TERMS_RISE,
      entry.term,
      this.#termAt(this.lastIndex),
    );
    this.changed = true;
    this.#entries.push(entry);
  }

  /** Starts the log after `meta`. Later entries stay only if the entry at that index matches. */
  restart(meta: SnapshotMeta): void {
    assert(
      meta.index > this.base.index,
      'a snapshot lies after the base of the log',
      meta.index,
      this.base.index,
    );

    if (meta.index <= this.lastIndex && this.#termAt(meta.index) === meta.term) {
      this.compact(meta);
    } else {
      this.#entries = [];
      this.#lastKept = Math.min(this.#lastKept, meta.index);
      this.#setBase(meta, hashMeta(meta));
    }
  }

  compact(meta: SnapshotMeta): void {
    assert(
      this.#termAt(meta.index) === meta.term,
      'the base names the entry that is there',
      meta.index,
      meta.term,
      this.#termAt(meta.index),
    );
    if (meta.index <= this.#lastKept) {
      this.#setBase(meta, this.#oldRecordAt(meta.index).hash);
    } else {
      // The new base is an entry of this batch and will never be written, so it has no checksum.
      // The hash chain starts again after it.
      this.#entries = this.#entries.slice(meta.index - this.#firstNew + 1);
      this.#setBase(meta, hashMeta(meta));
    }
  }

  #setBase(meta: SnapshotMeta, hash: number): void {
    this.changed = true;
    this.base = meta;
    this.#baseHash = hash;
  }

  plan(
    hardState: HardState,
    snapshot: SnapshotMeta | null,
    applied: SnapshotMeta,
    includeState: boolean,
  ): WritePlan {
    const { base, lastIndex } = this;
    const firstNew = this.#firstNew;
    const beforeNew = firstNew - 1;
    return {
      hardState,
      base,
      baseHash: this.#baseHash,
      entries: this.#entries,
      hashBeforeNew: beforeNew === base.index ? this.#baseHash : this.#oldRecordAt(beforeNew).hash,
      lastIndex: logIndex(lastIndex),
      lastTerm: this.#termAt(lastIndex) as Term,
      deleteFrom: firstNew + this.#entries.length,
      deleteTo: this.#head.lastIndex + 1,
      sweepFrom: this.#head.base.index + 1,
      sweepTo: Math.min(base.index, this.#head.lastIndex) + 1,
      snapshot,
      applied,
      includeState,
    };
  }
}

const sameHardState = (a: HardState, b: HardState): boolean =>
  a.term === b.term &&
  a.vote === b.vote &&
  a.commit === b.commit &&
  a.repair?.index === b.repair?.index &&
  a.repair?.term === b.repair?.term;

const sameMeta = (a: SnapshotMeta, b: SnapshotMeta): boolean =>
  a === b ||
  (a.index === b.index && a.term === b.term && sameConfiguration(a.configuration, b.configuration));

/** Throws if the caller has broken a rule of the storage port. Nobody catches this error. */
export function assert(
  condition: boolean,
  rule: string,
  ...numbers: readonly (number | undefined)[]
): void {
  if (!condition) throw new Error(`storage: ${rule} (${numbers.join(', ')})`);
}

import type { Entry, SnapshotMeta } from './entry.ts';
import { type LogIndex, NO_TERM, plus, type Term } from './ids.ts';
import { invariant } from './invariant.ts';

/** Every limit on bytes counts an entry as the size of its data plus this overhead. */
export const ENTRY_OVERHEAD = 64;
export const entryCost = (entry: Entry): number => entry.data.length + ENTRY_OVERHEAD;

/**
 * The Raft log (paper section 5.3). It consists of three ranges of indexes:
 *
 *     1 .. base            compacted into a snapshot
 *     base+1 .. first-1    in storage only; read by `fetch`
 *     first .. last        in memory (the tail); empty if first = last + 1
 *
 * All uncommitted entries are in memory, and the term at the commit index is known. The only
 * exception is the time right after a start (see `gapFetch` in state.ts).
 */
export class RaftLog {
  baseIndex: LogIndex;
  baseTerm: Term;
  first: LogIndex;
  last: LogIndex;
  lastTerm: Term;
  /** The term at first - 1, or null if unknown. */
  beforeTerm: Term | null;
  /** The sum of entryCost over the tail. */
  bytes: number;
  #tail: Entry[];
  /**
   * The offset of the first entry in #tail. PERF: the unused slots before it are removed only when
   * they make up half of the array.
   */
  #head: number;

  constructor(
    baseIndex: LogIndex,
    baseTerm: Term,
    last: LogIndex,
    lastTerm: Term,
    tail: readonly Entry[],
  ) {
    this.baseIndex = baseIndex;
    this.baseTerm = baseTerm;
    this.first = plus(last, 1 - tail.length);
    this.last = last;
    this.lastTerm = lastTerm;

    if (this.first - 1 === baseIndex) this.beforeTerm = baseTerm;
    else if (tail.length === 0) this.beforeTerm = lastTerm;
    else this.beforeTerm = null;

    this.bytes = 0;
    this.#tail = tail.length === 0 ? [] : tail.slice();
    this.#head = 0;
    for (let i = 0; i < tail.length; i += 1) this.bytes += entryCost(tail[i] as Entry);
  }

  /** The term of an entry, or null if it is not in memory or not in the log. */
  termAt(index: LogIndex): Term | null {
    if (index === this.last) return this.lastTerm;
    if (index > this.last) return null;
    if (index >= this.first) return this.entryAt(index).term;
    if (index === this.first - 1) return this.beforeTerm;
    return index === this.baseIndex ? this.baseTerm : null;
  }

  /** Returns an entry from memory. The index must satisfy first <= index <= last. */
  entryAt(index: LogIndex): Entry {
    const entry = this.#tail[this.#head + index - this.first];
    invariant(
      entry !== undefined && entry.index === index,
      'the requested entry is in the tail: index, first, last',
      index,
      this.first,
      this.last,
    );
    return entry;
  }

  /** Returns the entries with from <= index <= to, up to `maxBytes`, but at least one entry. */
  slice(from: LogIndex, to: LogIndex, maxBytes: number): Entry[] {
    const start = this.#head + from - this.first;
    const end = this.#head + to - this.first + 1;

    let stop = start;
    let bytes = 0;
    while (stop < end) {
      bytes += entryCost(this.#tail[stop] as Entry);
      if (bytes > maxBytes && stop > start) break;
      stop += 1;
    }
    return this.#tail.slice(start, stop);
  }

  append(entry: Entry): void {
    invariant(
      entry.index === this.last + 1,
      'entries have no gap: index, last',
      entry.index,
      this.last,
    );
    invariant(
      entry.term >= this.lastTerm,
      'terms never decrease along the log: term, last term',
      entry.term,
      this.lastTerm,
    );
    this.#tail.push(entry);
    this.bytes += entryCost(entry);
    this.last = entry.index;
    this.lastTerm = entry.term;
  }

  /** Deletes `from` and all later entries. None of them may be committed. */
  truncate(from: LogIndex): void {
    invariant(
      from >= this.first && from <= this.last,
      'only the tail is truncated: from, first, last',
      from,
      this.first,
      this.last,
    );
    const before = this.termAt(plus(from, -1));
    invariant(before !== null, 'the term before a truncation is known: from', from);

    for (let index = from; index <= this.last; index = plus(index, 1))
      this.bytes -= entryCost(this.entryAt(index));
    this.#tail.length = this.#head + from - this.first;
    this.last = plus(from, -1);
    this.lastTerm = before;
  }

  /** Called when storage has deleted the entries up to `meta.index`, which this log contains. */
  compact(meta: SnapshotMeta): void {
    this.baseIndex = meta.index;
    this.baseTerm = meta.term;
    if (meta.index >= this.first) this.#dropBefore(plus(meta.index, 1));
    if (meta.index === this.first - 1) this.beforeTerm = meta.term;
  }

  /** Discards all entries, so that the log is empty and begins after the snapshot `meta`. */
  reset(meta: SnapshotMeta): void {
    this.baseIndex = meta.index;
    this.baseTerm = meta.term;
    this.first = plus(meta.index, 1);
    this.last = meta.index;
    this.lastTerm = meta.term;
    this.beforeTerm = meta.term;
    this.bytes = 0;
    this.#tail = [];
    this.#head = 0;
  }

  /**
   * Drops entries up to `upTo` from memory until the tail fits in `maxBytes`. Those entries must be
   * durable, and must have been delivered to the shell.
   */
  trim(upTo: LogIndex, maxBytes: number): void {
    if (this.bytes <= maxBytes) return;
    let bytes = this.bytes;
    let first = this.first;
    while (bytes > maxBytes && first <= upTo && first <= this.last) {
      bytes -= entryCost(this.entryAt(first));
      first = plus(first, 1);
    }
    if (first > this.first) this.#dropBefore(first);
  }

  /** Adds fetched entries that end right before the tail. */
  prepend(entries: readonly Entry[]): void {
    const head = entries[0];
    invariant(
      head !== undefined && head.index + entries.length === this.first,
      'prepended entries end where the tail begins: first',
      this.first,
    );

    for (const entry of entries) this.bytes += entryCost(entry);
    this.#tail = entries.concat(this.#head === 0 ? this.#tail : this.#tail.slice(this.#head));
    this.#head = 0;
    this.first = head.index;
    this.beforeTerm = this.first - 1 === this.baseIndex ? this.baseTerm : null;
  }

  /**
   * Returns the highest index <= `index` whose entry may have a term <= `term` (end of paper
   * section 5.3).
   */
  lastPossibleMatch(index: LogIndex, term: Term): LogIndex {
    let i = index < this.last ? index : this.last;
    while (i >= this.first && this.entryAt(i).term > term) i = plus(i, -1);
    return i;
  }

  /** Removes the entries before `first` from memory. */
  #dropBefore(first: LogIndex): void {
    const before = first === this.last + 1 ? this.lastTerm : this.entryAt(plus(first, -1)).term;
    for (let index = this.first; index < first; index = plus(index, 1))
      this.bytes -= entryCost(this.entryAt(index));

    this.#head += first - this.first;
    this.first = first;
    this.beforeTerm = before;

    if (this.#head * 2 > this.#tail.length) {
      this.#tail = this.#tail.slice(this.#head);
      this.#head = 0;
    }
  }
}

export const NO_DATA = new Uint8Array(0);

/** Whether the entries directly follow (index, term), with non-decreasing terms <= `maxTerm`. */
export function areConsecutive(
  entries: readonly Entry[],
  index: LogIndex,
  term: Term,
  maxTerm: Term,
): boolean {
  let last: number = index;
  let lastTerm: number = term === NO_TERM ? 1 : term;
  for (const entry of entries) {
    if (entry.index !== last + 1 || entry.term < lastTerm) return false;
    last = entry.index;
    lastTerm = entry.term;
  }
  return entries.length === 0 || lastTerm <= maxTerm;
}

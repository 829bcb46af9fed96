import { ChangeReader, headOfChanges } from '../codec/event-reader.js';
import { ChangeWriter } from '../codec/event-writer.js';
import { type ChangeLogNumbers, changesKey } from '../codec/records.js';
import type { ClusterTime } from '../../model/time.js';
import type { Event, EventPosition } from '../../model/event.js';
import { invariant } from '../../model/invariant.js';
import type { FinishedLookup } from './finished.js';

/** Limits of a log. The oldest packs are deleted when one is exceeded. */
export interface Retention {
  readonly ageMs: number;
  readonly bytesMax: number;
}

/**
 * A pack ends with the revision in which it reaches this size. PERF: large, because a pack holds
 * the id of a task only once.
 */
const PACK_BYTES = 128 << 10;
/**
 * The open pack is closed at the next take if it has this size. A smaller one is written again with
 * each take that adds to it.
 */
const SMALL_BYTES = 4 << 10;

/** The changes of a pack, decoded once for all readers. */
interface SharedPack {
  readonly pack: number;
  readonly reader: ChangeReader;
  readonly changes: Event[];
}

interface Unread {
  readonly bytes: Uint8Array;
  /** The take that wrote it; 0 if none has. */
  mark: number;
}

/**
 * A log of changes, stored in numbered packs. Managers may differ in where a pack ends
 * and in how much they keep, because no outcome of a command depends on the log.
 */
export class ChangeLog {
  readonly writer = new ChangeWriter();
  readonly #prefix: string;
  readonly #retention: Retention;
  #first = 1;
  /** The number of the pack that is being written. */
  #open = 1;
  /** The size of all closed packs. */
  #bytes = 0;
  #begin: EventPosition = { revision: 0, index: 0 };
  /** The position after the last change in a closed pack. */
  #end: EventPosition = { revision: 0, index: 0 };
  /** How much of the open pack the last take wrote. */
  #takenBytes = 0;
  /** Closed packs that may not be readable on disk yet. */
  readonly #unread = new Map<number, Unread>();
  #dropped: number[] = [];
  /** The open pack and the one before it; null if nobody has read them while they were open. */
  #openShared: SharedPack | null = null;
  #previousShared: SharedPack | null = null;
  /** A pack was closed since the last call of forget(). */
  #checkRetention = true;

  constructor(prefix: string, kept: Retention) {
    this.#prefix = prefix;
    this.#retention = kept;
  }

  /** Continues the stored log. */
  restore({ first, next, bytes, begin, end }: ChangeLogNumbers): void {
    this.#first = first;
    this.#open = next;
    this.#bytes = bytes;
    this.#begin = begin;
    this.#end = end;
  }

  /** Starts an empty log at this position. */
  beginAt(begin: EventPosition): void {
    this.#begin = begin;
    this.#end = begin;
  }

  /** Changes before this position are not in the log. */
  get begin(): EventPosition {
    return this.#begin;
  }

  /** The position after the last change. */
  get end(): EventPosition {
    return this.writer.length > 0 ? this.writer.end : this.#end;
  }

  /** The number of the oldest pack. */
  get first(): number {
    return this.#first;
  }

  /** The number of the open pack, which may be empty. */
  get last(): number {
    return this.#open;
  }

  /** The size of all packs. */
  get bytes(): number {
    return this.#bytes + this.writer.length;
  }

  /**
   * Sets the position of the next change. `nextSeq` is the queuedSeq that the next submitted task
   * gets.
   */
  position(revision: number, atMs: ClusterTime, place: number, nextSeq: number): void {
    const { writer } = this;
    if (writer.length === 0) writer.begin(this.#end, nextSeq);
    else if (writer.length >= PACK_BYTES && revision !== writer.revision) {
      this.#close();
      writer.begin(this.#end, nextSeq);
    }
    writer.position(revision, atMs, place);
  }

  /**
   * The bytes of a pack, or null if it was deleted or is empty. For the open pack it is a view,
   * valid until the next change.
   */
  pack(number: number, lookup: FinishedLookup): Uint8Array | null {
    if (number === this.#open) return this.writer.length === 0 ? null : this.writer.written;
    if (number < this.#first || number > this.#open) return null;
    const record = this.#unread.get(number)?.bytes ?? lookup(changesKey(this.#prefix, number));
    invariant(
      record !== undefined,
      'a pack of changes that is not forgotten has a record',
      this.#prefix,
      number,
    );
    return record;
  }

  /**
   * The changes of the open pack, or of the one before it if somebody read that while it was open;
   * else null. PERF: all readers get the same objects, so they can cache what they derive from
   * them.
   */
  shared(number: number): readonly Event[] | null {
    if (number !== this.#open)
      return this.#previousShared?.pack === number ? this.#previousShared.changes : null;
    this.#openShared ??= { pack: number, reader: new ChangeReader(), changes: [] };
    this.#readNew(this.#openShared);
    return this.#openShared.changes;
  }

  #readNew({ reader, changes }: SharedPack): void {
    if (this.writer.length > 0)
      for (const change of reader.read(this.writer.written)) changes.push(change);
  }

  /**
   * Deletes the oldest packs beyond the limits. PERF: reads records only if a pack was closed since
   * the last call.
   */
  forget(nowMs: ClusterTime, lookup: FinishedLookup): void {
    if (!this.#checkRetention) return;
    this.#checkRetention = false;
    // The oldest pack ends where the next one begins.
    while (this.#first + 1 < this.#open) {
      const next = headOfChanges(this.pack(this.#first + 1, lookup) as Uint8Array);
      if (this.#bytes <= this.#retention.bytesMax && next.at + this.#retention.ageMs > nowMs)
        return;
      this.#bytes -= (this.pack(this.#first, lookup) as Uint8Array).length;
      this.#begin = next.end;
      this.#unread.delete(this.#first);
      this.#dropped.push(this.#first++);
    }
  }

  /**
   * The records to write or, with a null value, to delete. `mark` identifies the take for
   * durable().
   */
  take(mark: number): { readonly key: string; readonly value: Uint8Array | null }[] {
    const taken: { readonly key: string; readonly value: Uint8Array | null }[] = [];
    for (const number of this.#dropped)
      taken.push({ key: changesKey(this.#prefix, number), value: null });
    this.#dropped = [];
    const { writer } = this;
    if (writer.length >= SMALL_BYTES) this.#close();
    for (const [number, pack] of this.#unread) {
      if (pack.mark !== 0) continue;
      pack.mark = mark;
      taken.push({ key: changesKey(this.#prefix, number), value: pack.bytes });
    }
    if (writer.length > this.#takenBytes)
      taken.push({
        key: changesKey(this.#prefix, this.#open),
        value: new Uint8Array(writer.written),
      });
    this.#takenBytes = writer.length;
    return taken;
  }

  /** The bounds as of the last take. */
  get numbers(): ChangeLogNumbers {
    const next = this.#takenBytes > 0 ? this.#open + 1 : this.#open;
    return {
      first: this.#first,
      next,
      bytes: this.#bytes + this.#takenBytes,
      begin: this.#begin,
      end: this.end,
    };
  }

  /** Called when the take with this mark and all before it can be read on disk. */
  durable(mark: number): void {
    for (const [number, pack] of this.#unread) {
      if (pack.mark === 0 || pack.mark > mark) return;
      this.#unread.delete(number);
    }
  }

  #close(): void {
    if (this.#openShared !== null) this.#readNew(this.#openShared);
    this.#previousShared = this.#openShared;
    this.#openShared = null;
    const bytes = new Uint8Array(this.writer.written);
    this.#unread.set(this.#open++, { bytes, mark: 0 });
    this.#bytes += bytes.length;
    this.#end = this.writer.end;
    this.#takenBytes = 0;
    this.#checkRetention = true;
    this.writer.clear();
  }
}

/*
 * Stores events in numbered records, called *packs*. A pack goes through these states:
 *
 * 1. Open: New events are appended to the pack. Only the last pack is open.
 * 2. Unflushed: The pack is closed, but stays in memory until it can be read from disk.
 * 3. Stored: The pack is read from disk when somebody asks for its events.
 * 4. Dropped: The log has become too old or too large, so the next write deletes the pack.
 *
 * The manager writes its state to disk from time to time, and `writeSeq` numbers those writes.
 */

import type { Event, EventPosition } from '../../../model/event.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { invariant } from '../../../model/util/invariant.ts';
import { EventReader, readEventPackHeader } from '../../codec/event-reader.ts';
import { EventWriter } from '../../codec/event-writer.ts';
import { type EventLogBounds, eventPackKey, type RecordChange } from '../../codec/records.ts';
import type { RecordLookup } from '../tasks/finished.ts';

/** Limits of a log. The oldest packs are deleted when one is exceeded. */
export interface Retention {
  readonly ageMs: number;
  readonly maxBytes: number;
}

/**
 * A pack that reaches this size is closed at the end of the current revision. PERF: packs are
 * large, because a pack stores each task id only once.
 */
const PACK_BYTES = 128 << 10;
/** A write closes the open pack once it has this size. A smaller pack is rewritten as it grows. */
const SMALL_BYTES = 4 << 10;

/** The events of a pack, decoded once for all readers. */
interface SharedPack {
  readonly pack: number;
  readonly reader: EventReader;
  readonly events: Event[];
}

interface UnflushedPack {
  readonly bytes: Uint8Array;
  /** The number of the write that has taken this pack, or NOT_TAKEN. */
  writeSeq: number;
}
const NOT_TAKEN = 0;

/**
 * No outcome of a command depends on this log, so each manager may split and trim it differently.
 */
export class EventLog {
  readonly writer = new EventWriter();
  readonly #prefix: string;
  readonly #retention: Retention;
  #firstPack = 1;
  /** The number of the pack that is being written. */
  #openPack = 1;
  /** The size of all closed packs. */
  #closedBytes = 0;
  #begin: EventPosition = { revision: 0, index: 0 };
  /** The position after the last event in a closed pack. */
  #end: EventPosition = { revision: 0, index: 0 };
  /** How much of the open pack the last write wrote. */
  #takenBytes = 0;
  /** Closed packs that may not be readable on disk yet. */
  readonly #unflushed = new Map<number, UnflushedPack>();
  /** The numbers of the packs that the next write deletes. */
  #dropped: number[] = [];
  /** The open pack and the one before it; null if nobody has read them while they were open. */
  #openShared: SharedPack | null = null;
  #previousShared: SharedPack | null = null;
  /** A pack was closed since the last call of purge(). */
  #isPurgeDue = true;

  constructor(prefix: string, retention: Retention) {
    this.#prefix = prefix;
    this.#retention = retention;
  }

  /** Continues the stored log. */
  restore({ first, next, bytes, begin, end }: EventLogBounds): void {
    this.#firstPack = first;
    this.#openPack = next;
    this.#closedBytes = bytes;
    this.#begin = begin;
    this.#end = end;
  }

  /** Starts an empty log at this position. */
  beginAt(begin: EventPosition): void {
    this.#begin = begin;
    this.#end = begin;
  }

  /** Events before this position are not in the log. */
  get begin(): EventPosition {
    return this.#begin;
  }

  /** The position after the last event. */
  get end(): EventPosition {
    return this.writer.length > 0 ? this.writer.end : this.#end;
  }

  /** The number of the oldest pack. */
  get first(): number {
    return this.#firstPack;
  }

  /** The number of the open pack, which may be empty. */
  get last(): number {
    return this.#openPack;
  }

  /** The size of all packs. */
  get bytes(): number {
    return this.#closedBytes + this.writer.length;
  }

  /**
   * Must be called before each event is written. Sets the event's position, and begins a new pack
   * if the open pack is full. `nextSeq` is the number that the next submitted task will get.
   */
  position(revision: number, at: ClusterTime, index: number, nextSeq: number): void {
    const { writer } = this;
    if (writer.length === 0) writer.begin(this.#end, nextSeq);
    else if (writer.length >= PACK_BYTES && revision !== writer.revision) {
      this.#close();
      writer.begin(this.#end, nextSeq);
    }
    writer.position(revision, at, index);
  }

  /**
   * Returns the bytes of a pack, or null if the pack is deleted or empty. The bytes of the open
   * pack are valid only until the next event.
   */
  pack(number: number, lookup: RecordLookup): Uint8Array | null {
    if (number === this.#openPack) return this.writer.length === 0 ? null : this.writer.written;
    if (number < this.#firstPack || number > this.#openPack) return null;
    const record = this.#unflushed.get(number)?.bytes ?? lookup(eventPackKey(this.#prefix, number));
    invariant(
      record !== undefined,
      'a pack of events that is not purged has a record',
      this.#prefix,
      number,
    );
    return record;
  }

  /**
   * The decoded events of the open pack, or of the previous pack if somebody read that pack while
   * it was open. Returns null for any other pack. PERF: all readers get the same objects, so they
   * can cache what they derive from the events.
   */
  shared(number: number): readonly Event[] | null {
    if (number !== this.#openPack)
      return this.#previousShared?.pack === number ? this.#previousShared.events : null;
    this.#openShared ??= { pack: number, reader: new EventReader(), events: [] };
    this.#readNew(this.#openShared);
    return this.#openShared.events;
  }

  #readNew({ reader, events }: SharedPack): void {
    if (this.writer.length > 0) {
      for (const event of reader.read(this.writer.written)) events.push(event);
    }
  }

  /** Deletes the oldest packs beyond the limits. PERF: reads only after a pack was closed. */
  purge(nowMs: ClusterTime, lookup: RecordLookup): void {
    if (!this.#isPurgeDue) return;
    this.#isPurgeDue = false;

    // The oldest pack ends where the next one begins.
    while (this.#firstPack + 1 < this.#openPack) {
      const next = readEventPackHeader(this.pack(this.#firstPack + 1, lookup) as Uint8Array);
      const isSmallEnough = this.#closedBytes <= this.#retention.maxBytes;
      const isRecent = next.at + this.#retention.ageMs > nowMs;
      if (isSmallEnough && isRecent) return;

      this.#closedBytes -= (this.pack(this.#firstPack, lookup) as Uint8Array).length;
      // The `end` in a pack's header is the end of the pack before it.
      this.#begin = next.end;
      this.#unflushed.delete(this.#firstPack);
      this.#dropped.push(this.#firstPack);
      this.#firstPack++;
    }
  }

  /** The records to write or, with null, to delete. Pass `writeSeq` to markDurable later. */
  take(writeSeq: number): RecordChange[] {
    const taken: RecordChange[] = [];
    for (const number of this.#dropped)
      taken.push({ key: eventPackKey(this.#prefix, number), value: null });
    this.#dropped = [];

    const { writer } = this;
    if (writer.length >= SMALL_BYTES) this.#close();
    for (const [number, pack] of this.#unflushed) {
      if (pack.writeSeq !== NOT_TAKEN) continue;
      pack.writeSeq = writeSeq;
      taken.push({ key: eventPackKey(this.#prefix, number), value: pack.bytes });
    }

    if (writer.length > this.#takenBytes)
      taken.push({
        key: eventPackKey(this.#prefix, this.#openPack),
        value: new Uint8Array(writer.written),
      });
    this.#takenBytes = writer.length;
    return taken;
  }

  /** The bounds to store with the records that `take` has just returned. */
  get bounds(): EventLogBounds {
    // A restart never appends to a stored pack, so a written open pack counts as closed.
    const next = this.#takenBytes > 0 ? this.#openPack + 1 : this.#openPack;
    return {
      first: this.#firstPack,
      next,
      bytes: this.#closedBytes + this.#takenBytes,
      begin: this.#begin,
      end: this.end,
    };
  }

  /** Called when the write with this writeSeq and all before it can be read on disk. */
  markDurable(writeSeq: number): void {
    for (const [number, pack] of this.#unflushed) {
      if (pack.writeSeq === NOT_TAKEN || pack.writeSeq > writeSeq) return;
      this.#unflushed.delete(number);
    }
  }

  #close(): void {
    if (this.#openShared !== null) this.#readNew(this.#openShared);
    this.#previousShared = this.#openShared;
    this.#openShared = null;

    const bytes = new Uint8Array(this.writer.written);
    this.#unflushed.set(this.#openPack, { bytes, writeSeq: NOT_TAKEN });
    this.#openPack++;
    this.#closedBytes += bytes.length;
    this.#end = this.writer.end;
    this.#takenBytes = 0;
    this.#isPurgeDue = true;
    this.writer.clear();
  }
}

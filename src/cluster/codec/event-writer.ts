import { type EventPosition, TASK_STATE_CODES } from '../../model/event.js';
import type { TaskState } from '../../model/model.js';
import type { ClusterTime } from '../../model/time.js';

/*
 * A pack of events is a version byte, the position at which the pack before it ended (revision,
 * index), and a list of operations. The first operation is a position. Numbers are LEB128 varints.
 * A text that repeats is interned: a pack holds it once, and refers to it by its number afterwards.
 * A task that was queued within the pack is named by its ordinal among those, any other by its id.
 * Its queue is null if it has the name of the handler. For a workflow, the queue is a list of
 * names.
 *
 *   operation              lead byte                     then
 *   a task was queued      0 | before << 3 | after       kind, id, handler, queue
 *   a task changed         0x40 | before << 3 | after    its ordinal, node
 *   the same, by its id    0x80 | before << 3 | after    kind, id, handler, queue, node
 *   a position             0xc0                          revision and time as deltas, index
 *   the author             0xc1                          actor, action
 *   another entity changed 0xc2                          kind, id, queue, before, after
 *   the same, on a node    0xc3                          the same, node
 */
export const EVENTS_VERSION = 2;
export const SUBMITTED = 0;
export const TASK_BY_ORDINAL = 0x40;
export const TASK_BY_ID = 0x80;
export const POSITION = 0xc0;
export const ACTOR = 0xc1;
export const OTHER = 0xc2;
export const OTHER_ON_NODE = 0xc3;

/** Stands between the names of a list of queues. */
export const QUEUE_SEPARATOR = ' ';

/** A value of `actor`: the worker of the node that the event names. */
export const WORKER_OF_NODE = '*';

const INITIAL_BYTES = 32 << 10;

/** Writes one pack. PERF: a task causes four events; a usual one takes 4 bytes, no allocation. */
export class EventWriter {
  #bytes = Buffer.allocUnsafeSlow(INITIAL_BYTES);
  #offset = 0;
  readonly #strings = new Map<string, number>();
  #revision = 0;
  #at: ClusterTime = 0;
  #index = 0;
  #actor: string | null = '';
  #action = '';
  /** Tasks with #first <= queuedSeq < #next were submitted in this pack. */
  #first = 0;
  #next = 0;

  /** Starts a pack. `end` is where the previous one ended; `nextSeq` is the next queuedSeq. */
  begin(end: EventPosition, nextSeq: number): void {
    this.#offset = 0;
    this.#strings.clear();
    this.#revision = 0;
    this.#at = 0;
    this.#index = 0;
    this.#actor = '';
    this.#action = '';
    this.#first = nextSeq;
    this.#next = nextSeq;

    this.#bytes[this.#offset++] = EVENTS_VERSION;
    this.#varint(end.revision);
    this.#varint(end.index);
  }

  /** In bytes; 0 before begin() and after clear(). */
  get length(): number {
    return this.#offset;
  }

  clear(): void {
    this.#offset = 0;
  }

  /** The position after the last event. */
  get end(): EventPosition {
    return { revision: this.#revision, index: this.#index };
  }

  /** The revision of the last event. */
  get revision(): number {
    return this.#revision;
  }

  /** A view, valid until the next event is written. */
  get written(): Uint8Array {
    return this.#bytes.subarray(0, this.#offset);
  }

  /** Sets the position of the next event. Neither revision nor time may decrease. */
  position(revision: number, at: ClusterTime, index: number): void {
    if (revision === this.#revision && index === this.#index) return;

    this.#reserve(1 + 3 * NUMBER_BYTES);
    this.#bytes[this.#offset++] = POSITION;
    this.#varint(revision - this.#revision);
    this.#varint(at - this.#at);
    this.#varint(index);

    this.#revision = revision;
    this.#at = at;
    this.#index = index;
  }

  actor(actor: string | null, action: string): void {
    if (action === this.#action && actor === this.#actor) return;
    this.#reserve(1);
    this.#bytes[this.#offset++] = ACTOR;
    this.#internedString(actor);
    this.#internedString(action);
    this.#actor = actor;
    this.#action = action;
  }

  /** `node` is where the task runs or last ran. */
  task(
    kind: string,
    id: string,
    queuedSeq: number,
    handler: string | null,
    queue: string,
    node: string | null,
    before: TaskState | null,
    after: TaskState,
  ): void {
    this.#index++;
    const states = (before === null ? 0 : TASK_STATE_CODES[before] << 3) | TASK_STATE_CODES[after];
    this.#reserve(1 + NUMBER_BYTES);

    if (node === null && queuedSeq === this.#next) {
      this.#next++;
      this.#bytes[this.#offset++] = SUBMITTED | states;
      this.#internedString(kind);
      this.#text(id);
      this.#internedString(handler);
      this.#internedString(queue === handler ? null : queue);
    } else if (queuedSeq >= this.#first && queuedSeq < this.#next) {
      this.#bytes[this.#offset++] = TASK_BY_ORDINAL | states;
      this.#varint(queuedSeq - this.#first);
      this.#internedString(node);
    } else {
      this.#bytes[this.#offset++] = TASK_BY_ID | states;
      this.#internedString(kind);
      this.#text(id);
      this.#internedString(handler);
      this.#internedString(queue === handler ? null : queue);
      this.#internedString(node);
    }
  }

  other(
    kind: string,
    id: string,
    queue: string | null,
    before: string | null,
    after: string | null,
    node: string | null = null,
  ): void {
    this.#index++;
    this.#reserve(1);
    this.#bytes[this.#offset++] = node === null ? OTHER : OTHER_ON_NODE;
    this.#internedString(kind);
    this.#text(id);
    this.#internedString(queue);
    this.#internedString(before);
    this.#internedString(after);
    if (node !== null) this.#internedString(node);
  }

  #internedString(text: string | null): void {
    this.#reserve(NUMBER_BYTES);
    if (text === null) {
      this.#bytes[this.#offset++] = 0;
      return;
    }

    const interned = this.#strings.get(text);
    if (interned !== undefined) {
      this.#varint(interned);
      return;
    }

    const number = this.#strings.size + 1;
    this.#strings.set(text, number);
    this.#varint(number);
    this.#text(text);
  }

  #text(text: string): void {
    const { length } = text;
    this.#reserve(NUMBER_BYTES + 3 * length);
    const from = this.#offset;
    const bytes = this.#bytes;

    if (length < 0x80) {
      let offset = from;
      bytes[offset++] = length;
      let index = 0;
      for (; index < length; index++) {
        const unit = text.charCodeAt(index);
        if (unit > 0x7f) break;
        bytes[offset++] = unit;
      }
      if (index === length) {
        this.#offset = offset;
        return;
      }
    }

    this.#varint(Buffer.byteLength(text));
    this.#offset += bytes.write(text, this.#offset);
  }

  /** Writes a varint, clamped to 2^53 - 1. The caller must have reserved the space. */
  #varint(value: number): void {
    const bytes = this.#bytes;
    let rest = value <= Number.MAX_SAFE_INTEGER ? value : Number.MAX_SAFE_INTEGER;
    while (rest > 0x7fff_ffff) {
      bytes[this.#offset++] = (rest % 0x80) | 0x80;
      rest = Math.floor(rest / 0x80);
    }
    while (rest > 0x7f) {
      bytes[this.#offset++] = (rest & 0x7f) | 0x80;
      rest >>>= 7;
    }
    bytes[this.#offset++] = rest;
  }

  #reserve(bytes: number): void {
    if (this.#offset + bytes <= this.#bytes.length) return;
    const larger = Buffer.allocUnsafeSlow(Math.max(this.#offset + bytes, this.#bytes.length * 2));
    this.#bytes.copy(larger, 0, 0, this.#offset);
    this.#bytes = larger;
  }
}

const NUMBER_BYTES = 8;
